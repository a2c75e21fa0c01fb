//! The values of options that are one of a few words.

use std::str::FromStr;

/// A value that is not among the choices of its option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("it is one of {}", choices.join(", "))]
pub struct UnknownChoice {
    /// The choices of the option.
    pub choices: &'static [&'static str],
}

/// Normalizes the spelling of a choice: `LAN` becomes `lan`, and `multi-thread` `multi_thread`.
pub(super) fn normalize(text: &str) -> String {
    text.trim().to_ascii_lowercase().replace('-', "_")
}

/// Gives each variant of an enum its word, and further spellings after `|`.
macro_rules! choices {
    ($type:ident: $($variant:ident = $word:literal $(| $alias:literal)*),+) => {
        impl $type {
            /// The valid values.
            pub const CHOICES: [&'static str; [$($word),+].len()] = [$($word),+];
        }

        impl FromStr for $type {
            type Err = UnknownChoice;

            fn from_str(text: &str) -> Result<Self, UnknownChoice> {
                match normalize(text).as_str() {
                    $($word $(| $alias)* => Ok(Self::$variant),)+
                    _ => Err(UnknownChoice { choices: &Self::CHOICES }),
                }
            }
        }
    };
}

/// The network distance between the nodes; it determines the initial timings of a new cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Profile {
    /// One site: heartbeats every 50 ms, a leader lease of 300 ms.
    #[default]
    Lan,
    /// Several sites: heartbeats every 250 ms, a leader lease of 1,500 ms.
    Wan,
}

choices!(Profile: Lan = "lan", Wan = "wan");

/// What a node does with a data directory of etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EtcdData {
    /// It does not start.
    #[default]
    Refuse,
    /// It converts the data, and takes the place of that member.
    Convert,
}

choices!(EtcdData: Refuse = "refuse", Convert = "convert");

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For human readers.
    #[default]
    Text,
    /// One JSON object for each line, for log collectors.
    Json,
}

choices!(LogFormat: Text = "text", Json = "json");

/// What the audit log contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AuditDetail {
    /// Logins, changes of permissions, administration, and everything that was refused.
    #[default]
    Administration,
    /// These, and all writes with their keys.
    Writes,
}

choices!(AuditDetail: Administration = "administration", Writes = "writes");

/// The tokio scheduler that runs a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RuntimeKind {
    /// One thread for everything except disk I/O. Best on small machines, because requests that
    /// wait at the same time are processed in one batch.
    #[default]
    CurrentThread,
    /// One worker thread for each core, with tokio's LIFO slot disabled: the slot would wake
    /// consensus for each request separately, which halves throughput.
    MultiThread,
}

choices!(RuntimeKind: CurrentThread = "current_thread", MultiThread = "multi_thread");

/// Who may read the metrics once authentication is enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MetricsAccess {
    /// Everybody, as Prometheus usually has no user.
    #[default]
    All,
    /// Every user.
    Users,
}

choices!(MetricsAccess: All = "all", Users = "users");

/// Which connections a port accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsMode {
    /// Plain text only.
    Off,
    /// Plain text and TLS, told apart by the first byte: for the time of a migration.
    Allow,
    /// TLS only.
    Require,
}

choices!(TlsMode: Off = "off", Allow = "allow", Require = "require");

/// Whether the other end has to present a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertAuth {
    /// It is not asked for one.
    False,
    /// One that it presents must be valid.
    Optional,
    /// It must present a valid one.
    True,
}

choices!(CertAuth:
    True = "true" | "yes" | "on" | "1", False = "false" | "no" | "off" | "0", Optional = "optional"
);
