//! The planted bugs of the archive, which show that a simulation detects them. In production, they
//! change nothing.

use mainstay_world::{Buggify, Instant};

/// `archive-uncommitted`: a segment ends with the last entry that was read, even if that is not
/// applied yet.
pub(crate) fn archives_uncommitted(buggify: &Buggify) -> bool {
    buggify.is_planted("archive-uncommitted")
}

/// `archive-exists-is-success`: a segment whose number is taken counts as written.
pub(crate) fn trusts_taken_number(buggify: &Buggify) -> bool {
    buggify.is_planted("archive-exists-is-success")
}

/// `archive-delete-needed-base`: the oldest base is deleted whatever its age.
pub(crate) fn deletes_needed_base(buggify: &Buggify) -> bool {
    buggify.is_planted("archive-delete-needed-base")
}

/// `permit-from-response`: the permit counts from the response to a renewal, not from when it was
/// `sent`.
pub(crate) fn permit_begins(buggify: &Buggify, sent: Instant) -> Instant {
    if buggify.is_planted("permit-from-answer") { Instant::now() } else { sent }
}

/// `permit-without-quorum`: a node renews the permit although its site cannot write.
pub(crate) fn has_quorum(buggify: &Buggify, has_quorum: bool) -> bool {
    has_quorum || buggify.is_planted("permit-without-quorum")
}

/// `failover-without-end`: the standby opens and leaves the old chain open.
pub(crate) fn skips_end(buggify: &Buggify) -> bool {
    buggify.is_planted("failover-without-end")
}

/// `failover-without-jump`: the standby goes on with the next revision.
pub(crate) fn jumps(buggify: &Buggify) -> bool {
    !buggify.is_planted("failover-without-jump")
}

/// `failover-not-resumed`: a failover that was interrupted after its END stays unfinished.
pub(crate) fn forgets_own_end(buggify: &Buggify) -> bool {
    buggify.is_planted("failover-not-resumed")
}

/// `trust-listing`: the last listed segment counts as the end of the chain.
pub(crate) fn trusts_listing(buggify: &Buggify) -> bool {
    buggify.is_planted("trust-listing")
}

/// `trust-conflict`: an object counts as written when the store reports a conflict.
pub(crate) fn trusts_conflict(buggify: &Buggify) -> bool {
    buggify.is_planted("trust-conflict")
}

/// `restore-assumes-end`: a base without segments counts as the newest point.
pub(crate) fn assumes_the_end(buggify: &Buggify) -> bool {
    buggify.is_planted("restore-assumes-end")
}

/// `wait-for-hanging-call`: a call to the store is not made again before its deadline.
pub(crate) fn waits_for_hanging_call(buggify: &Buggify) -> bool {
    buggify.is_planted("wait-for-hanging-call")
}

/// `audit-once`: objects that were there once count as being there.
pub(crate) fn audits_once(buggify: &Buggify) -> bool {
    buggify.is_planted("audit-once")
}

/// `adopt-fork`: every segment of the chain counts as one of this cluster's log.
pub(crate) fn adopts_fork(buggify: &Buggify) -> bool {
    buggify.is_planted("adopt-fork")
}

/// `store-change-unreported`: a leader uses another store without telling the witness.
pub(crate) fn hides_store_change(buggify: &Buggify) -> bool {
    buggify.is_planted("store-change-unreported")
}

/// `takeover-unproven`: a standby takes over without knowing that it reads the primary's store.
pub(crate) fn skips_proofs(buggify: &Buggify) -> bool {
    buggify.is_planted("takeover-unproven")
}

/// `second-primary`: a new cluster does not check whether its site's name is taken.
pub(crate) fn ignores_taken_name(buggify: &Buggify) -> bool {
    buggify.is_planted("second-primary")
}

/// `forget-higher-epoch`: a primary that has seen its successor at the witness does not close.
pub(crate) fn forgets_higher_epoch(buggify: &Buggify) -> bool {
    buggify.is_planted("forget-higher-epoch")
}

/// `keep-permit`: a site keeps the permit although it cannot use the store and the other one can.
pub(crate) fn keeps_permit(buggify: &Buggify) -> bool {
    buggify.is_planted("keep-permit")
}
