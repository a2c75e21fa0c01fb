//! The sentences in which a node reports the alarms of its site.
//!
//! They are for people, and may change. The diagnosis decides by the facts that they are details of.

/// The primary has neither a permit nor its archive.
pub const ROLE_UNPROVEN: &str =
    "this site cannot prove that it is still the primary, and refuses writes";

/// The primary works without a permit.
pub const NO_PERMIT: &str =
    "this site has no permit, so writes and linearizable reads wait for the archive";

/// The primary gives its role up.
pub const PRIMARY_YIELDS: &str =
    "only the standby can use the archive, so the primary lets its permit expire";

/// The sites use different stores.
pub const SEPARATE_ARCHIVES: &str = "the primary cannot read what the standby writes to the \
    archive, so the standby will not take over; give both sites the same archive, and check its \
    mount or bucket";

/// The loss of a failover has no bound.
pub const UNARCHIVED_WRITES: &str =
    "the primary has writes that it could not archive, so the standby will not take over";

/// The witness is new, was moved or was put back, and the primary has not reported there since.
pub const PRIMARY_UNREPORTED: &str = "the witness has no current report of the primary, so the \
    loss of a failover is unknown and the standby will not take over";

/// The witness has no recent report of a standby.
pub const NO_STANDBY: &str = "no standby follows this site";

/// The standby may take over.
pub const PERMIT_EXPIRED: &str =
    "the primary's permit has expired; see mainstay dr failover --dry-run";

/// The state of the standby is old although the primary reports.
pub const STANDBY_BEHIND: &str = "this standby falls behind";
