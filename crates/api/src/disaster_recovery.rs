//! The archive, its restore drills, and the primary and standby sites.

pub(crate) mod archive_contents;
pub(crate) mod backup;
pub(crate) mod drills;
pub(crate) mod pair;
pub(crate) mod sites;
