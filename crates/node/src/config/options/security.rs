//! The options for TLS, tokens and browsers. Those of TLS exist twice, for clients and for peers,
//! and have the names of etcd's flags.

use std::path::PathBuf;

use crate::config::{CertAuth, MetricsAccess, TlsMode, option_group::option_group};

option_group! {
    /// The options from one source. `None` means that the source does not set the option.
    #[command(next_help_heading = "Security")]
    pub struct SecurityOptions {
        /// Host names, besides its own, by which browsers may reach this node
        ///
        /// Each with a port or without; `*` for all. Pages of these hosts may also write. See
        /// docs/operate/security.md#web-pages.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        pub allowed_hosts: Option<Vec<String>>,
        /// The only host names that HTTP requests without TLS may use [default: every host]
        ///
        /// Without ports. As in etcd, gRPC is not checked.
        #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
        pub host_whitelist: Option<Vec<String>>,
        /// The origins whose pages may use the JSON gateway, probes and metrics (CORS)
        ///
        /// Each as `https://ui.example:8443`. See docs/operate/security.md#web-pages.
        #[arg(long, value_name = "ORIGIN,...", value_delimiter = ',')]
        pub cors_origins: Option<Vec<String>>,
        /// Who may read `/metrics` once authentication is enabled: `all` or `users` [default: all]
        #[arg(long, value_name = "WHO")]
        pub metrics_access: Option<MetricsAccess>,
        /// A second address that serves only probes and metrics, without TLS
        ///
        /// A port alone means that port of 127.0.0.1. It accepts no login, so with `metrics_access
        /// = users` it serves no metrics. See docs/operate/monitoring.md#probes.
        #[arg(long, value_name = "[HOST:]PORT")]
        pub metrics_addr: Option<String>,
        /// Who may call etcd's `MemberList` once authentication is enabled: `users` or `all`
        /// [default: users]
        ///
        /// Some clients, such as Patroni up to 4.1.0, call it before they log in.
        #[arg(long, value_name = "WHO")]
        pub member_list_access: Option<String>,
        /// What the web console may do: `read` or `administer` [default: read]
        ///
        /// With `read`, it shows only the dry run of a command. The option does not restrict the
        /// API. See docs/operate/monitoring.md#the-console.
        #[arg(long, value_name = "WHAT")]
        pub console_access: Option<String>,
        /// The kind of login tokens, `simple` or `jwt,priv-key=FILE`, and their time to live
        /// [default: simple,ttl=24h]
        ///
        /// A JWT's private key is in PEM, and the same on all nodes; `sign-method` chooses among
        /// EdDSA, ES256, ES384, and the RS and PS methods. Its claims are `username`, `revision`,
        /// `exp` and `jti`. See docs/operate/security.md#passwords-and-tokens.
        #[arg(long, value_name = "KIND,...")]
        pub auth_token: Option<String>,
        /// Whether the node serves only clients that log in, from its first request on [default:
        /// false]
        ///
        /// As the leader, it adds the user `root` and enables authentication, also after a restore.
        /// `root` logs in by certificate, or with the password in `join_user_file`. The node
        /// refuses `auth disable`.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub require_users: Option<bool>,
        /// On a witness with `require_users`: a file with the `NAME:PASSWORD` that both sites log
        /// in with
        ///
        /// The witness adds that user. The sites have the same file as `witness_user_file`.
        #[arg(long, value_name = "FILE")]
        pub sites_user_file: Option<PathBuf>,
        /// Let a node join without a user, under the name in its peer certificate [default: false]
        ///
        /// Peers must require TLS, and have an authority that signs for no client and for no other
        /// cluster. To keep a machine out, revoke its peer certificate.
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub join_by_peer_cert: Option<bool>,
        /// Whether a client's certificate logs in the user that it names [default: true]
        #[arg(long, value_name = "WHETHER", num_args = 0..=1, default_missing_value = "true")]
        pub client_cert_login: Option<bool>,
        /// The certificate that this node presents when it connects to a peer [default: that of
        /// peer_cert_file]
        #[arg(long, value_name = "FILE")]
        pub peer_client_cert_file: Option<PathBuf>,
        /// The private key of `peer_client_cert_file`
        #[arg(long, value_name = "FILE")]
        pub peer_client_key_file: Option<PathBuf>,
        /// Accept only peers whose certificate has one of these common names
        ///
        /// Both ends check, so list the names of all nodes.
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
        /// The allowed cipher suites, by their IANA names [default: all that are supported]
        ///
        /// Suites with CBC or without ECDHE are not supported. TLS 1.3 is restricted only if the
        /// list has one of its suites.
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
        /// While it is `allow`, an attacker on the network can keep connections unencrypted. See
        /// docs/operate/security.md#options-of-a-node.
        #[arg(id = "tls_mode", long = "tls-mode", value_name = "MODE")]
        pub mode: Option<TlsMode>,
        /// The certificate that this node presents to clients, with its chain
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
        /// A file with the lists of revoked client certificates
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
    /// The certificate that this node presents to peers, with its chain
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
    /// A file with the lists of revoked peer certificates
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
