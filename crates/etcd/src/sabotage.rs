//! The planted bugs of this crate.
//!
//! A simulation plants one of them to show that its checkers detect it; `chaos/src/planted_bugs.rs`
//! lists them. The code that a bug breaks calls a function here, which returns the value that it is
//! given unless that bug is planted. In production none is.

use mainstay_world::Buggify;

/// `renew-revoked`: the renewal of a lease that does not exist is reported as successful. `ttl` is
/// the time to live in the response for such a lease.
pub(crate) fn ttl_of_missing_lease(buggify: &Buggify, ttl: i64) -> i64 {
    if buggify.is_planted("renew-revoked") { 1 } else { ttl }
}

/// `progress-ahead`: a watch stream reports that it is up to date before it has sent everything.
/// `sent` is the revision up to which it has, if that is known.
pub(crate) fn sent_revision(
    buggify: &Buggify,
    sent: Option<u64>,
    present: impl FnOnce() -> u64,
) -> Option<u64> {
    if buggify.is_planted("progress-ahead") { Some(present()) } else { sent }
}
