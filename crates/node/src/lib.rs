//! The Mainstay process: configuration, life cycle, and the wiring of the crates.
//!
//! [`run`] runs a node from start to end: it locks the data directory, binds its sockets, starts
//! consensus, opens the service (`mainstay_service`) and serves it over HTTP until the node is told
//! to stop. Everything runs inside one scope of `world`, and all I/O goes through a
//! [`World`](mainstay_world::World), so [`run_in`] runs the same node in a simulation.
//!
//! This crate makes no decision about the store or the cluster. Requests do not pass through it.
//! It does not set up logging or exit the process; the binary does.
//!
//! ```text
//! config         flags, variables and the file, merged and validated
//! lifecycle      the order of start and shutdown, and restarts within the process
//! join           joins a running cluster, and removes members that were scaled away
//! listeners      binds the sockets; `tls` secures them
//! wiring         starts archiver, site, drills and the conversion of etcd's data
//! ticker         what the node does once a second
//! default_quota  the quota of a new cluster
//! enforced_settings  proposes the settings that options ask for
//! removed_node   sets the files of a removed node aside
//! sole_member    a cluster of one, by default or by force
//! systemd        notifies it of start and stop
//! ```
//!
//! Start reading at [`run`] and [`Config`].

mod check;
mod config;
mod default_quota;
mod enforced_settings;
mod etcd_readiness;
mod first_users;
mod join;
mod lifecycle;
mod listeners;

pub mod fault_injection;
mod removed_node;
mod run_error;
mod sole_member;
mod systemd;
mod ticker;
mod tls;
mod wiring;

pub use check::{check, was_removed};
pub use config::{
    ArchiveConfig, AuditDetail, AuditLog, CertAuth, Config, ConfigError, EtcdData,
    JOIN_TIMEOUT_DEFAULT, ListenConfig, ListenOptions, ListenUrl, LogFormat, MetricsAccess,
    OptionFlags, Options, Percent, Profile, ReliabilityConfig, ReliabilityOptions, RuntimeKind,
    Security, SecurityOptions, SitesConfig, StoreOptions, TlsMode, TlsOptions, UnknownChoice,
    WATCH_PROGRESS_INTERVAL_DEFAULT, check_name, parse_duration, parse_size, read_text_within,
};
pub use join::JoinError;
pub use lifecycle::{
    entry::{NodeFuture, run, run_in, run_observed, runtime},
    exit::ExitReason,
    start::StartedNode,
};
pub use listeners::Listeners;
pub use mainstay_monitoring::{ReceiverError, WebhookFormat};
pub use mainstay_repair::{RepairMode, ScrubOptions};
pub use mainstay_service::{AUDIT_TARGET, FIXED_MEMORY_PERCENT, Protection};
pub use mainstay_storage::{LogPosition, StorageOptions, ValueOptions};
pub use run_error::RunError;
pub use sole_member::is_loopback;
