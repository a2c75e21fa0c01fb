//! Accepts proposals on any node.
//!
//! On the leader they go to `propose::batcher`, elsewhere to `propose::forwarding`. While a
//! proposal has certainly not been appended anywhere, it waits for a leader and is retried; after
//! that it is only waited for, and may end with an unknown outcome. A proposal with a session or an
//! idempotency key is then sent once more, because the store applies it at most once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use mainstay_codec::EncodeError;
use mainstay_kv::{Command, ENVELOPE_BYTES_MAX, Origin, Proposal, Refusal, outcome::Applied};
use mainstay_peer::message::ProposalFailure;
use mainstay_world::{self as world, Instant, NodeEvent, with_causes};

use crate::{
    error::{ProposeError, RequestRejection},
    node::{
        log::Log,
        signals::{PAUSE, pause_before_retry},
    },
    propose::priority_lanes::ProposeOptions,
    status::ReadOnlyReason,
    write_trace::WriteRecorder,
};

/// Extra time for the outcome of a proposal that was sent just before its deadline: a definite
/// response is worth a short wait.
const DEADLINE_GRACE: Duration = Duration::from_millis(100);

const NO_OUTCOME_IN_TIME: ProposeError =
    ProposeError::OutcomeUnknown { why: "no outcome came within the deadline" };

/// Room that the envelope's header and attribution take beside the largest command.
const PROPOSAL_BYTES_MAX: usize = ENVELOPE_BYTES_MAX - 4096;

/// The part of that room for what a standby wraps around an envelope of its primary.
const WRAPPING_BYTES_MAX: usize = 1024;

/// A longer proposal takes more than a quarter of a millisecond, and is compressed on another thread.
const INLINE_COMPRESSION_BYTES_MAX: usize = 64 * 1024;

impl Log {
    /// Commits and applies `proposal`, through the leader if that is another node, and returns the
    /// outcome from the leader's store.
    ///
    /// While there is no leader it waits for one, as long as nothing has been appended anywhere.
    ///
    /// # Errors
    /// [`ProposeError::RequestRejection`] if it certainly changed nothing,
    /// [`ProposeError::OutcomeUnknown`] if it may have.
    pub async fn propose(
        &self,
        proposal: &Proposal,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        self.propose_as(proposal, &ProposeOptions::default(), deadline).await
    }

    /// Like [`Self::propose`], with `handling` to give the proposal priority or to time its stages.
    /// If the leader is lost and the outcome is unknown, a proposal that the store deduplicates is
    /// retried once.
    ///
    /// If a standby site may take over, it can lack the latest writes. A write that may acquire a
    /// lock therefore succeeds only after a [barrier](Self::barrier) has shown that a failover
    /// would keep it. Otherwise the other site could give the lock to a second holder.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub async fn propose_as(
        &self,
        proposal: &Proposal,
        handling: &ProposeOptions,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let _pending = PendingProposalGuard::count(&self.core.counters.pending);
        // A lock is a key with a lease. The failover settings say whether locks need a barrier.
        let needs_barrier =
            self.replica.gate().rules().guards_locks() && proposal.command.attaches_lease();
        // Every takeover raises the epoch. It is read before the write, so that the barrier fails
        // if there was one in between.
        let lock_epoch = needs_barrier.then(|| self.replica.primary_epoch()).transpose()?;
        let mut outcome = self.try_propose(proposal, handling, deadline).await;
        // The store recognises a retry by its number in a session, or by its idempotency key.
        let is_applied_at_most_once = proposal.origin != Origin::Unnumbered;
        let is_outcome_unknown =
            outcome.as_ref().is_err_and(|error| *error == ProposalFailure::Unknown.into());
        if is_applied_at_most_once && is_outcome_unknown {
            // The retry is rare, and boxing it keeps the future of every write small. If it gives
            // no outcome, the first error stays.
            if let Some(applied) = Box::pin(self.retry(proposal, handling, deadline)).await {
                outcome = Ok(applied);
            }
        }
        if let Some(epoch) = lock_epoch
            && matches!(outcome, Ok(Applied { result: Ok(_), .. }))
            && self.barrier(epoch, deadline).await.is_err()
        {
            // The write is applied, but a failover may lose it, so its outcome is unknown.
            outcome = Err(ProposeError::UNARCHIVED);
        }
        match &outcome {
            Ok(_applied) => self.core.counters.committed.fetch_add(1, Relaxed),
            Err(_error) => self.core.counters.failed.fetch_add(1, Relaxed),
        };
        outcome
    }

    /// Retries a proposal whose leader was lost; `None` if its outcome stays unknown. It waits no
    /// longer than an election takes, since its client may be better off at another node.
    async fn retry(
        &self,
        proposal: &Proposal,
        handling: &ProposeOptions,
        deadline: Instant,
    ) -> Option<Applied> {
        let deadline =
            deadline.min(Instant::now() + self.core.running()?.peers.timeouts().election());
        let applied = self.try_propose(proposal, handling, deadline).await.ok()?;
        // `repeated` means that the store returned the saved outcome of the first attempt. If the
        // store rejected the retry instead, the first attempt may still have had an effect.
        (applied.repeated || applied.result.is_ok()).then_some(applied)
    }

    /// Whether this node is the sole voter and has cold values. An entry that needs a damaged one
    /// could never be applied then, so check a command with
    /// [`Replica::check_values`](crate::Replica::check_values) before proposing it.
    #[must_use]
    pub fn is_alone_with_cold_values(&self) -> bool {
        let is_alone = self.core.signals.leadership.borrow().alone;
        is_alone && self.core.store.read(|store| store.cold_value_bytes() > 0)
    }

    /// The recorder that times the stages of writes.
    #[must_use]
    pub fn recorder(&self) -> &Arc<WriteRecorder> {
        &self.core.signals.recorder
    }

    /// The shortest time that ordinary proposals have waited behind others on this node since the
    /// last call; `None` if none has left a queue.
    #[must_use]
    pub fn take_queue_delay(&self) -> Option<Duration> {
        let running = self.core.running()?;
        running.proposals.delay.take().max(running.forwarding.delay.take())
    }

    /// Submits `proposal` to the leader and waits for its outcome. It is submitted again only while
    /// it is certain that no leader has appended it.
    pub(super) async fn try_propose(
        &self,
        proposal: &Proposal,
        handling: &ProposeOptions,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        let running = self.core.running_by(deadline).await.ok_or(RequestRejection::NotReady)?;
        let body = self.encode(proposal).await?;
        let mut leadership = self.core.signals.leadership.subscribe();
        loop {
            self.check_accepts_proposals()?;
            let seen = *leadership.borrow_and_update();
            let submitted = match seen.leader {
                Some(_) if seen.leads => {
                    running.proposals.submit_as(body.clone(), handling.clone())
                }
                // The leader might append it under the old format, so it waits as for a leader.
                Some(_) if self.core.awaits_newer_format(seen) => Err(ProposalFailure::NotLeader),
                Some(_) => {
                    self.core.world.buggify.note(|| NodeEvent::ProposalForwarded);
                    running.forwarding.submit(body.clone(), handling.clone())
                }
                None => Err(ProposalFailure::NotLeader),
            };
            let outcome = match submitted {
                Ok(submitted) => {
                    let left = deadline.since(Instant::now());
                    let mut outcome = submitted.outcome;
                    match world::timeout(left, &mut outcome).await {
                        Ok(outcome) => outcome.unwrap_or(Err(ProposalFailure::Unknown)),
                        // The proposal was still queued and is now withdrawn, so it had no effect.
                        Err(_elapsed) if submitted.cancel_token.revoke() => {
                            return Err(self.queue_timeout_cause().into());
                        }
                        // It was sent at the last moment: a short wait may still bring a definite
                        // outcome.
                        Err(_elapsed) => match world::timeout(DEADLINE_GRACE, outcome).await {
                            Ok(outcome) => outcome.unwrap_or(Err(ProposalFailure::Unknown)),
                            Err(_elapsed) => return Err(NO_OUTCOME_IN_TIME),
                        },
                    }
                }
                Err(failure) => Err(failure),
            };
            match outcome {
                // The entry was committed but had no effect, because this cluster is not the
                // primary site, the one that takes writes.
                Ok(Applied { result: Err(Refusal::NotPrimary), .. }) => {
                    return Err(RequestRejection::SITE_CLOSED.into());
                }
                Ok(applied) => return Ok(applied),
                Err(ProposalFailure::NotLeader) => {
                    if !pause_before_retry(&mut leadership, deadline).await {
                        return Err(self.no_leader_cause().into());
                    }
                }
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    /// The bytes of `proposal`, with its large values compressed if that is allowed and makes
    /// it shorter.
    async fn encode(&self, proposal: &Proposal) -> Result<Bytes, RequestRejection> {
        // A standby site proposes each entry of the primary site inside a `Replicated` command,
        // which may exceed the size limit by that wrapping.
        let is_wrapped = matches!(proposal.command, Command::Replicated { .. });
        let len = check_len(mainstay_codec::encoded_len(proposal), is_wrapped)?;
        if let Some(compressed) = self.compressed(proposal, len).await {
            return Ok(compressed);
        }
        let mut plain = Vec::with_capacity(len);
        mainstay_codec::encode_into(proposal, &mut plain).map_err(|error| unencodable(&error))?;
        Ok(plain.into())
    }

    /// The bytes of `proposal` with compressed values. `None` if compression is off, the proposal
    /// is too short, or compression gains nothing. A large proposal is compressed on another
    /// thread.
    async fn compressed(&self, proposal: &Proposal, plain_len: usize) -> Option<Bytes> {
        let len_min = self.core.options.storage.values.compress_len_min?;
        if plain_len < len_min {
            return None;
        }
        let proposal = proposal.clone();
        let compress = move || proposal.into_compressed_bytes(len_min);
        if plain_len <= INLINE_COMPRESSION_BYTES_MAX {
            compress()
        } else {
            world::offload(compress).await
        }
    }

    /// Checks that this node accepts proposals: it is not stopping, its storage works, its store
    /// has no known damage, and the voters do not dispute the store's contents.
    fn check_accepts_proposals(&self) -> Result<(), RequestRejection> {
        if *self.core.signals.stopping.borrow() {
            return Err(RequestRejection::ShuttingDown);
        }
        if self.core.is_storage_failed() {
            return Err(RequestRejection::ReadOnly { reason: ReadOnlyReason::StorageFailed });
        }
        self.replica.check_store()?;
        // The voters' stores differ, and no majority has the same one.
        if self.core.is_disputed() {
            return Err(RequestRejection::ReadOnly { reason: ReadOnlyReason::Disputed });
        }
        Ok(())
    }

    /// Why a proposal was still in the queue at its deadline.
    fn queue_timeout_cause(&self) -> RequestRejection {
        match self.read_only_reason() {
            Some(reason) => RequestRejection::ReadOnly { reason },
            None => RequestRejection::Overloaded { retry_after: PAUSE },
        }
    }

    /// Why no leader was found before the deadline: a slow election, or a lasting problem.
    fn no_leader_cause(&self) -> RequestRejection {
        let reason = self.read_only_reason();
        reason.map_or(RequestRejection::NoLeader, |reason| RequestRejection::ReadOnly { reason })
    }
}

/// Counts a proposal as pending until it is served or its client goes away.
struct PendingProposalGuard<'a>(&'a AtomicU64);

impl<'a> PendingProposalGuard<'a> {
    fn count(pending: &'a AtomicU64) -> Self {
        pending.fetch_add(1, Relaxed);
        Self(pending)
    }
}

impl Drop for PendingProposalGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Returns `len`, the uncompressed length of a proposal, if the proposal can be encoded and fits
/// into a log entry. `is_wrapped` marks a proposal in which a standby site wraps an entry of the
/// primary site. Such a proposal may be slightly longer.
fn check_len(len: Result<usize, EncodeError>, is_wrapped: bool) -> Result<usize, RequestRejection> {
    let len = len.map_err(|error| unencodable(&error))?;
    let wrapping = if is_wrapped { WRAPPING_BYTES_MAX } else { 0 };
    if len > PROPOSAL_BYTES_MAX + wrapping {
        return Err(RequestRejection::TooLarge { len, limit: PROPOSAL_BYTES_MAX });
    }
    Ok(len)
}

fn unencodable(error: &EncodeError) -> RequestRejection {
    RequestRejection::Unencodable { cause: with_causes(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_encoding_is_reported_with_its_cause() {
        // No proposal fails to encode, but a borrowed cell does.
        let cell = std::cell::RefCell::new(0_u8);
        let _borrowed = cell.borrow_mut();
        let error = check_len(mainstay_codec::encoded_len(&cell), false);
        let is_reported = matches!(&error, Err(RequestRejection::Unencodable { cause }) if cause.contains("RefCell"));
        assert!(is_reported, "{error:?}");
    }
}
