//! The flags of `mainstay serve` for TLS, tokens and browsers.

use std::path::PathBuf;

use clap::Args;
use mainstay_node::{CertAuth, MetricsAccess, SecurityOptions, TlsMode, TlsOptions};

#[derive(Debug, Args)]
#[command(next_help_heading = "Security")]
pub(super) struct SecurityArguments {
    /// Further names under which browsers may use this node, and whose web pages may write to it
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    allowed_hosts: Option<Vec<String>>,
    /// Who may read the metrics once authentication is enabled: all, or users [default: all]
    #[arg(long, value_name = "WHO")]
    metrics_access: Option<MetricsAccess>,
    /// Also serve probes and metrics here, in plain text; a port alone is one of 127.0.0.1
    #[arg(long, value_name = "[HOST:]PORT")]
    metrics_addr: Option<String>,
    /// Who may call etcd's MemberList once authentication is enabled: users, or all [default: users]
    #[arg(long, value_name = "WHO")]
    member_list_access: Option<String>,
    /// What the web console may do: read, or administer [default: read]
    #[arg(long, value_name = "WHAT")]
    console_access: Option<String>,
    /// The tokens for logins: simple, or jwt,priv-key=FILE; either may be followed by ,ttl=10m
    /// [default: simple,ttl=24h]
    #[arg(long, value_name = "KIND,...")]
    auth_token: Option<String>,
    /// Speak TLS with clients: off, allow (plain text, too) or require [default: require if there
    /// is a certificate]
    #[arg(long, value_name = "MODE")]
    tls_mode: Option<TlsMode>,
    /// The certificate for clients, with its chain
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// The private key of --cert-file
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The authorities of client certificates
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Whether clients must present a certificate: true, false or optional [default: true if
    /// --trusted-ca-file is given]
    #[arg(long, value_name = "WHETHER", num_args = 0..=1)]
    #[arg(default_missing_value = "true")]
    client_cert_auth: Option<CertAuth>,
    /// Client certificates that were revoked
    #[arg(long, value_name = "FILE")]
    client_crl_file: Option<PathBuf>,
    /// Speak TLS with peers: off, allow or require [default: require if there is a certificate]
    #[arg(long, value_name = "MODE")]
    peer_tls_mode: Option<TlsMode>,
    /// The certificate for peers, with its chain
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// The private key of --peer-cert-file
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// The authorities of the peers' certificates
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Whether peers must present a certificate [default: true]
    #[arg(long, value_name = "WHETHER", num_args = 0..=1)]
    #[arg(default_missing_value = "true")]
    peer_client_cert_auth: Option<CertAuth>,
    /// Peers' certificates that were revoked
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<PathBuf>,
    /// The certificate with which peers are dialled [default: --peer-cert-file]
    #[arg(long, value_name = "FILE")]
    peer_client_cert_file: Option<PathBuf>,
    /// The private key of --peer-client-cert-file
    #[arg(long, value_name = "FILE")]
    peer_client_key_file: Option<PathBuf>,
    /// Accept only peers whose certificate has one of these common names
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    peer_cert_allowed_cn: Option<Vec<String>>,
    /// Accept only peers whose certificate is for one of these hosts
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    peer_cert_allowed_hostname: Option<Vec<String>>,
}

impl SecurityArguments {
    pub(super) fn into_options(self) -> SecurityOptions {
        SecurityOptions {
            allowed_hosts: self.allowed_hosts,
            metrics_access: self.metrics_access,
            metrics_addr: self.metrics_addr,
            member_list_access: self.member_list_access,
            console_access: self.console_access,
            auth_token: self.auth_token,
            client: TlsOptions {
                mode: self.tls_mode,
                cert_file: self.cert_file,
                key_file: self.key_file,
                trusted_ca_file: self.trusted_ca_file,
                cert_auth: self.client_cert_auth,
                crl_file: self.client_crl_file,
            },
            peer: TlsOptions {
                mode: self.peer_tls_mode,
                cert_file: self.peer_cert_file,
                key_file: self.peer_key_file,
                trusted_ca_file: self.peer_trusted_ca_file,
                cert_auth: self.peer_client_cert_auth,
                crl_file: self.peer_crl_file,
            },
            peer_client_cert_file: self.peer_client_cert_file,
            peer_client_key_file: self.peer_client_key_file,
            peer_cert_allowed_cn: self.peer_cert_allowed_cn,
            peer_cert_allowed_hostname: self.peer_cert_allowed_hostname,
        }
    }
}
