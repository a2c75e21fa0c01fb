//! The flags that all client commands share: endpoints, credentials, timeout and format.

use std::{
    io::{IsTerminal as _, stdin},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use anyhow::bail;
use clap::Args;
use mainstay_client::{
    Client, ClientOptions, Credentials, Endpoint, EndpointError,
    doctor::{CertificateReport, ExaminationScope},
};
use mainstay_node::is_loopback;
use mainstay_tls::Protocol;
use mainstay_world::{Net, whole_ms};

use crate::{
    exit::UsageError,
    flags::{credentials::UserArgument, tls::CertificateArguments},
    output::{Output, format::parse_duration},
};

/// The cluster to connect to, and the output format.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClusterArguments {
    /// Nodes to connect to, separated by commas; if one cannot be reached, the next is tried
    #[arg(long, env = "MAINSTAY_ENDPOINTS", global = true, default_value = "127.0.0.1:2379")]
    #[arg(hide_env_values = true, value_name = "URL,...", help_heading = "Cluster")]
    endpoints: Vec<EndpointList>,
    /// Output format; on a terminal, lists and reports are tables by default
    #[arg(long, short, env = "MAINSTAY_OUTPUT", global = true, value_enum)]
    #[arg(default_value_t, hide_env_values = true, value_name = "FORM", help_heading = "Cluster")]
    pub(crate) output: Output,
    /// Time limit of a command, including retries
    #[arg(long, env = "MAINSTAY_TIMEOUT", global = true, value_parser = parse_timeout)]
    #[arg(default_value = "5s", hide_env_values = true, value_name = "TIME")]
    #[arg(help_heading = "Cluster")]
    pub(crate) timeout: Duration,
    /// The user to log in as; asks for the password unless it is given
    #[arg(long, env = "MAINSTAY_USER", global = true, hide_env_values = true)]
    #[arg(value_name = "NAME[:PASSWORD]", help_heading = "Cluster")]
    pub(crate) user: Option<UserArgument>,
    #[command(flatten)]
    pub(crate) certificates: CertificateArguments,
}

impl ClusterArguments {
    /// The nodes to talk to.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.endpoints.iter().flat_map(|list| list.endpoints(&self.certificates)).collect()
    }

    /// The network of the cluster, with TLS if it is needed.
    pub(crate) fn net(&self) -> anyhow::Result<Arc<dyn Net>> {
        self.certificates.net(&self.endpoints(), Protocol::Http1)
    }

    /// The whole deployment, and the certificate of `--cert`.
    pub(crate) fn examination_scope(&self) -> ExaminationScope {
        let mut scope = ExaminationScope::default();
        scope.own_certificate =
            self.certificates.files().own_certificate().map(|own| CertificateReport {
                listener: "client".to_owned(),
                name: own.name.map(|name| name.to_string()),
                expires_at_ms: whole_ms(own.not_after),
            });
        scope
    }

    /// The user to log in as; asks for the password if it was not given.
    pub(crate) fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        self.user.as_ref().map(UserArgument::credentials).transpose()
    }

    /// A client of the cluster.
    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(self.client_without_user()?.with_credentials(self.credentials()?))
    }

    /// For a command that reads data from standard input: fails if the first line was taken for a password
    /// that the cluster does not check, because it may have been a part of the data.
    pub(crate) async fn check_piped_password(&self, client: &Client) -> anyhow::Result<()> {
        let is_piped =
            self.user.as_ref().is_some_and(|user| !user.has_password()) && !stdin().is_terminal();
        if is_piped && !client.auth_status().await?.value.enabled {
            bail!(UsageError(
                "the first line of standard input would be dropped as the password of --user, which this \
                 cluster does not need, so nothing was done; leave the user out, or write NAME:PASSWORD"
                    .to_owned()
            ));
        }
        Ok(())
    }

    /// A client of the cluster that ignores `--user`.
    pub(crate) fn client_without_user(&self) -> anyhow::Result<Client> {
        let is_exposed = |endpoint: &Endpoint| {
            !endpoint.is_secured() && !endpoint.is_unix_socket() && !is_loopback(endpoint.address())
        };
        if self.user.is_some()
            && self.certificates.are_given()
            && let Some(endpoint) = self.endpoints().into_iter().find(is_exposed)
        {
            bail!(UsageError(format!(
                "certificates are given, but {endpoint} would get the password in plain text, so nothing \
                 was sent; write https://, or leave the certificates out"
            )));
        }
        let options =
            ClientOptions { timeout: self.timeout, ..ClientOptions::new(self.endpoints()) };
        Ok(Client::new(self.net()?, options).with_batches(false))
    }
}

/// A list of endpoints, separated by commas; a comma at the end is allowed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EndpointList(Vec<ListedEndpoint>);

impl EndpointList {
    /// The endpoints. As in etcdctl, one without a scheme speaks TLS if certificates are given.
    pub(crate) fn endpoints(
        &self,
        certificates: &CertificateArguments,
    ) -> impl Iterator<Item = Endpoint> {
        let with_tls = certificates.are_given();
        self.0.iter().cloned().map(move |listed| {
            let ListedEndpoint { endpoint, has_scheme } = listed;
            if with_tls && !has_scheme { endpoint.with_tls() } else { endpoint }
        })
    }
}

impl FromStr for EndpointList {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let parse = |part: &str| {
            Ok(ListedEndpoint { endpoint: part.parse()?, has_scheme: part.contains("://") })
        };
        let endpoints = parts.map(parse).collect::<Result<Vec<_>, EndpointError>>()?;
        if endpoints.is_empty() {
            return Err(EndpointError::Malformed { text: text.to_owned() });
        }
        Ok(Self(endpoints))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ListedEndpoint {
    endpoint: Endpoint,
    has_scheme: bool,
}

/// Parses a timeout: between 1 ms and 1 h.
fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    if !(Duration::from_millis(1)..=Duration::from_secs(3_600)).contains(&timeout) {
        return Err("it is between 1ms and 1h".to_owned());
    }
    Ok(timeout)
}
