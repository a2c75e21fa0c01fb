//! What the unit tests of the data directory share.

pub(super) mod fixture;
