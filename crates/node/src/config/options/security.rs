//! The options for TLS, tokens and browsers. Those of TLS exist twice, for clients and for peers,
//! and have the names of etcd's flags.

use std::path::PathBuf;

use crate::config::{CertAuth, MetricsAccess, TlsMode, option_group::option_group};

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Security")]
    pub struct SecurityOptions {
        /// Further names under which this node may be used, and whose pages may write to it
        ///
        /// Each with a port or without; `*` for all. See docs/guides/security.md#web-pages.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        pub allowed_hosts: Option<Vec<String>>,
        /// The only hosts that requests in plain text may name, except gRPC [default: every host]
        ///
        /// Without ports. See docs/guides/security.md#web-pages.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        pub host_whitelist: Option<Vec<String>>,
        /// The origins whose pages may use the JSON gateway, probes and metrics (CORS)
        ///
        /// Each as `https://ui.example:8443`. See docs/guides/security.md#web-pages.
        #[arg(long, value_name = "ORIGIN,...", value_delimiter = ',')]
        pub cors_origins: Option<Vec<String>>,
        /// Who may read `/metrics` once authentication is enabled: `all` or `users` [default: all]
        #[arg(long, value_name = "WHO")]
        pub metrics_access: Option<MetricsAccess>,
        /// Also serve probes and metrics here, in plain text; a port alone is one of 127.0.0.1
        ///
        /// See docs/guides/operations.md#a-port-for-probes-and-metrics.
        #[arg(long, value_name = "[HOST:]PORT")]
        pub metrics_addr: Option<String>,
        /// Who may call etcd's `MemberList` once authentication is enabled: `users` or `all`
        /// [default: users]
        ///
        /// Some clients call it before they log in. See docs/guides/security.md#who-may-call-what.
        #[arg(long, value_name = "WHO")]
        pub member_list_access: Option<String>,
        /// What the web console may do: `read` or `administer` [default: read]
        ///
        /// With `read`, it shows only the dry run of a command. See docs/guides/console.md#administration.
        #[arg(long, value_name = "WHAT")]
        pub console_access: Option<String>,
        /// The tokens for logins: `simple` or `jwt,priv-key=FILE`, and their time to live
        /// [default: simple,ttl=24h]
        ///
        /// See docs/guides/security.md#tokens.
        #[arg(long, value_name = "KIND,...")]
        pub auth_token: Option<String>,
        /// Serve nobody without a user, and enable authentication with the user `root` [default: false]
        ///
        /// See docs/reference/permissions.md#users-from-the-first-request.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub require_users: Option<bool>,
        /// On a witness with `require_users`: the sites' `witness_user_file`, whose user is added with
        /// `root`
        #[arg(long, value_name = "FILE")]
        pub sites_user_file: Option<PathBuf>,
        /// Let a node join without a user, under the name in its peer certificate [default: false]
        ///
        /// Only for peers that have an authority of their own. See docs/reference/tls.md#joining-by-certificate.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub join_by_peer_cert: Option<bool>,
        /// Whether a client's certificate logs in the user that it names [default: true]
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub client_cert_login: Option<bool>,
        /// The certificate with which peers are dialled [default: that of peer_cert_file]
        #[arg(long, value_name = "FILE")]
        pub peer_client_cert_file: Option<PathBuf>,
        /// The private key of `peer_client_cert_file`
        #[arg(long, value_name = "FILE")]
        pub peer_client_key_file: Option<PathBuf>,
        /// Accept only peers whose certificate has one of these common names
        ///
        /// See docs/guides/security.md#restricting-peers-by-name.
        #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
        pub peer_cert_allowed_cn: Option<Vec<String>>,
        /// Accept only peers whose certificate is for one of these hosts
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        pub peer_cert_allowed_hostname: Option<Vec<String>>,
        /// The lowest version of TLS with clients and peers: `TLS1.2` or `TLS1.3` [default: TLS1.2]
        #[arg(long, value_name = "VERSION")]
        pub tls_min_version: Option<String>,
        /// The highest version of TLS [default: TLS1.3]
        #[arg(long, value_name = "VERSION")]
        pub tls_max_version: Option<String>,
        /// The cipher suites, by the names of IANA and Go [default: all that are supported]
        ///
        /// See docs/guides/security.md#versions-and-cipher-suites.
        #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
        pub cipher_suites: Option<Vec<String>>,
        /// For clients.
        #[command(flatten)]
        pub client: TlsOptions,
        /// For peers. Its flags are in [`OptionFlags`](crate::OptionFlags), because clap can
        /// flatten a type only once.
        #[arg(skip)]
        pub peer: TlsOptions,
    }
}

option_group! {
    /// The options of one listener. The flags are those of the listener for clients.
    #[command(next_help_heading = "TLS for clients")]
    pub struct TlsOptions {
        /// Whether to speak TLS with clients: `off`, `allow` (plain text, too) or `require`
        /// [default: require if there is a certificate]
        ///
        /// See docs/guides/security.md#options-of-a-node.
        #[arg(id = "tls_mode", long = "tls-mode", value_name = "MODE")]
        pub mode: Option<TlsMode>,
        /// The certificate for clients, with its chain
        #[arg(long, value_name = "FILE")]
        pub cert_file: Option<PathBuf>,
        /// The private key of `cert_file`
        #[arg(long, value_name = "FILE")]
        pub key_file: Option<PathBuf>,
        /// The authorities of client certificates
        #[arg(long, value_name = "FILE")]
        pub trusted_ca_file: Option<PathBuf>,
        /// Whether clients must present a certificate: `true`, `false` or `optional` [default: true
        /// if there is a trusted_ca_file]
        #[arg(id = "client_cert_auth", long = "client-cert-auth", value_name = "WHETHER")]
        #[arg(num_args = 0..=1, default_missing_value = "true")]
        pub cert_auth: Option<CertAuth>,
        /// The client certificates that were revoked
        #[arg(id = "client_crl_file", long = "client-crl-file", value_name = "FILE")]
        pub crl_file: Option<PathBuf>,
    }
}

/// The flags of [`SecurityOptions::peer`].
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "TLS for peers")]
pub(crate) struct PeerTlsFlags {
    /// Whether to speak TLS with peers: `off`, `allow` or `require` [default: require if there is a
    /// certificate]
    #[arg(long, value_name = "MODE")]
    peer_tls_mode: Option<TlsMode>,
    /// The certificate for peers, with its chain
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// The private key of `peer_cert_file`
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// The authorities of the peers' certificates; required with TLS
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Whether peers must present a certificate: `true`, `false` or `optional` [default: true]
    #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
    peer_client_cert_auth: Option<CertAuth>,
    /// The peers' certificates that were revoked
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<PathBuf>,
}

impl From<PeerTlsFlags> for TlsOptions {
    fn from(flags: PeerTlsFlags) -> Self {
        Self {
            mode: flags.peer_tls_mode,
            cert_file: flags.peer_cert_file,
            key_file: flags.peer_key_file,
            trusted_ca_file: flags.peer_trusted_ca_file,
            cert_auth: flags.peer_client_cert_auth,
            crl_file: flags.peer_crl_file,
        }
    }
}
