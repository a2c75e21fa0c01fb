//! The flags for TLS, and the network that they describe.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use mainstay_client::Endpoint;
use mainstay_tls::{Files, Protocol, TlsNet};
use mainstay_world::{Net, RealNet};

use crate::exit::UsageError;

/// The certificates of a client; the flags have the names of etcdctl's.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct CertificateArguments {
    /// Trust servers whose certificates this authority signed, instead of the machine's authorities
    #[arg(long, env = "MAINSTAY_CACERT", global = true, value_name = "FILE")]
    #[arg(hide_env_values = true, help_heading = "Cluster")]
    pub(crate) cacert: Option<PathBuf>,
    /// Present this certificate to servers
    #[arg(long, env = "MAINSTAY_CERT", global = true, value_name = "FILE")]
    #[arg(hide_env_values = true, help_heading = "Cluster")]
    pub(crate) cert: Option<PathBuf>,
    /// The private key of --cert
    #[arg(id = "private_key", long = "key", env = "MAINSTAY_KEY", global = true)]
    #[arg(value_name = "FILE")]
    #[arg(hide_env_values = true, help_heading = "Cluster")]
    pub(crate) key: Option<PathBuf>,
}

impl CertificateArguments {
    /// Whether any of the flags is given.
    pub(crate) const fn are_given(&self) -> bool {
        self.cacert.is_some() || self.cert.is_some() || self.key.is_some()
    }

    /// A network for `endpoints`, with TLS if one of them or a flag asks for it.
    pub(crate) fn net(
        &self,
        endpoints: &[Endpoint],
        protocol: Protocol,
    ) -> anyhow::Result<Arc<dyn Net>> {
        let plain = Arc::new(RealNet);
        if !self.are_given() && !endpoints.iter().any(Endpoint::is_secured) {
            return Ok(plain);
        }
        Ok(Arc::new(TlsNet::new(plain, self.files(), protocol).map_err(UsageError::of)?))
    }

    /// The files that the flags name.
    pub(crate) fn files(&self) -> Files {
        Files {
            certificate: self.cert.clone(),
            key: self.key.clone(),
            authorities: self.cacert.clone(),
            revoked: None,
        }
    }
}
