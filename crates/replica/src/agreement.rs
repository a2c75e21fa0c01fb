//! What the comparison of state hashes has established, for everything that depends on it.
//!
//! `mainstay_repair` writes it. Proposals, snapshots, the archive and the status read it.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use mainstay_storage::Marker;
use mainstay_world::{self as world, Disk, Instant};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tracing::debug;

use crate::damage::{Damage, DamageReports};

/// The least time for which confirmations must stand still before the voters count as not responding.
const PROGRESS_WAIT_MIN: Duration = Duration::from_secs(2);

/// What a member reports about its own state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIntegrity {
    /// Its most serious unrepaired damage, as a clause.
    pub damage: Option<String>,
    /// Whether its store serves nothing because of that.
    pub is_store_damaged: bool,
    /// Whether it sees voters that differ, and no majority that agrees.
    pub is_disputed: bool,
}

/// The newest state of this node that a majority of voters has, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// The store's sequence.
    pub sequence: u64,
    /// When the hashes were compared, in milliseconds since 1970.
    pub wall_ms: u64,
}

/// Why this node's state must not be passed on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedState {
    /// The store is wrong.
    #[error("this node's store is not used: {0}")]
    Damaged(Damage),
    /// The store may be wrong.
    #[error("the voters' stores differ, and no majority confirms that of this node")]
    Disputed,
}

/// The results of the comparison.
#[derive(Debug, Clone, Default)]
pub struct AgreementState {
    /// The newest state that a majority has confirmed.
    pub confirmed: Option<Confirmation>,
    /// The newest log index at which another voter had the same hash.
    pub matching_index: Option<u64>,
    /// When the last round began, if it found no voter that could confirm anything.
    pub no_confirmer_at: Option<Instant>,
    /// Whether this node compares its hash with other voters at all. A sole voter does not.
    pub has_voters_to_compare: bool,
    /// Whether there are such voters, but none of them could confirm anything in the last round.
    pub awaits_confirmation: bool,
    /// Whether voters differ without a majority, if only for a moment.
    pub is_contested: bool,
    /// The sequence at which they have done so for long enough that writes are refused.
    pub disputed_sequence: Option<u64>,
    /// What the other members last reported.
    pub members: BTreeMap<u64, MemberIntegrity>,
    /// How long a voter may take to apply an entry and to confirm it, by the measured times.
    pub confirmation_time: Duration,
}

/// The results of the comparison; clones share them.
#[derive(Debug, Clone, Default)]
pub struct Agreement {
    /// The results, to read, change and wait for.
    pub state: watch::Sender<AgreementState>,
    /// Asks for a round without the usual delay.
    pub hurry: Arc<Notify>,
    /// Whether this node's state is only a copy of another member's.
    pub copy: Arc<CopyMark>,
}

impl Agreement {
    /// Whether writes are refused because no majority agrees.
    pub fn is_disputed(&self) -> bool {
        self.state.borrow().disputed_sequence.is_some()
    }

    /// Whether the newest state is unconfirmed, and the voters that could confirm it do not respond.
    pub fn awaits_confirmation(&self) -> bool {
        self.state.borrow().awaits_confirmation
    }

    /// Whether there are voters to compare with, and none has confirmed the state after the entry
    /// `index` or a later one.
    pub fn lacks_confirmation(&self, index: u64) -> bool {
        let state = self.state.borrow();
        state.has_voters_to_compare && state.matching_index < Some(index)
    }

    /// Whether another member has reported a dispute.
    pub fn is_disputed_at(&self, member: u64) -> bool {
        self.state.borrow().members.get(&member).is_some_and(|member| member.is_disputed)
    }

    /// Whether another member has reported that its store is damaged.
    pub fn is_damaged_at(&self, member: u64) -> bool {
        self.state.borrow().members.get(&member).is_some_and(|member| member.is_store_damaged)
    }

    /// Records what another member reports.
    pub fn note_member(&self, member: u64, integrity: MemberIntegrity) {
        // Nobody waits for this.
        self.state.send_if_modified(|state| {
            state.members.insert(member, integrity);
            false
        });
    }

    /// What this node reports to the others.
    pub fn own_integrity(&self, damage: &DamageReports) -> MemberIntegrity {
        let worst = damage.of_store().or_else(|| damage.all().into_iter().next());
        MemberIntegrity {
            is_store_damaged: worst.as_ref().is_some_and(Damage::affects_store),
            damage: worst.as_ref().map(Damage::to_string),
            is_disputed: self.is_disputed(),
        }
    }

    /// Returns when the state after the entry `index` may be passed on or replace a snapshot:
    /// another voter has confirmed it or a later one, or none that could responds.
    pub async fn confirm(&self, index: u64, damage: &DamageReports) -> Result<(), UntrustedState> {
        let mut changes = self.state.subscribe();
        let begun = Instant::now();
        let (mut progress, mut advanced_at) = (None, begun);
        loop {
            if let Some(damage) = damage.of_store() {
                return Err(UntrustedState::Damaged(damage));
            }
            let deadline = {
                let state = changes.borrow_and_update();
                if std::mem::replace(&mut progress, state.matching_index) != state.matching_index {
                    advanced_at = Instant::now();
                }
                let deadline = advanced_at + PROGRESS_WAIT_MIN.max(state.confirmation_time);
                let is_over = Instant::now() >= deadline;
                if state.disputed_sequence.is_some() || state.is_contested && is_over {
                    return Err(UntrustedState::Disputed);
                }
                let lacks_confirmer = is_over || state.no_confirmer_at >= Some(begun);
                if !state.is_contested && (state.matching_index >= Some(index) || lacks_confirmer) {
                    return Ok(());
                }
                deadline
            };
            self.hurry.notify_one();
            let _either = world::timeout(deadline.since(Instant::now()), changes.changed()).await;
        }
    }
}

/// The text of the file of a [`CopyMark`].
const EXPLANATION: &str =
    "this node has loaded another member's snapshot, which no independent voter has confirmed yet";

/// Whether this node's state is only a copy of another member's.
///
/// A member that has loaded a snapshot has the sender's state, right or wrong, so its hash is no second
/// opinion on that state. It counts again once voters that are no copies have confirmed it. The mark is a
/// file, so that it outlasts a restart.
#[derive(Default)]
pub struct CopyMark {
    disk: OnceLock<Arc<dyn Disk>>,
    /// While the state is a copy: the log index from which on a confirmation is about that copy.
    from_index: Mutex<Option<u64>>,
    /// Held while the file is changed.
    file: tokio::sync::Mutex<()>,
}

impl CopyMark {
    /// Marks the data directory of a node that is not running, before it gets another member's snapshot.
    ///
    /// # Errors
    /// The error of the disk.
    pub async fn set_in(disk: &Arc<dyn Disk>) -> io::Result<()> {
        Marker::Copied.set(disk, EXPLANATION).await
    }

    /// Reads the mark from the data directory, in which it is kept from now on.
    pub async fn open(&self, disk: &Arc<dyn Disk>) {
        let is_copy = Marker::Copied.is_set(disk).await.unwrap_or(true);
        *self.from_index.lock() = is_copy.then_some(0);
        let _first = self.disk.set(Arc::clone(disk));
    }

    /// Whether the state is an unconfirmed copy, or is about to be replaced by one.
    pub fn is_set(&self) -> bool {
        self.unconfirmed_since().is_some()
    }

    /// While the mark is set: the first log index at which a confirmation removes it.
    pub fn unconfirmed_since(&self) -> Option<u64> {
        *self.from_index.lock()
    }

    /// Sets the mark, before a snapshot up to the entry `index` is received.
    ///
    /// # Errors
    /// The error of the disk; the snapshot must not be installed then.
    pub async fn set(&self, index: u64) -> io::Result<()> {
        let _file = self.file.lock().await;
        if let Some(disk) = self.disk.get().filter(|_disk| !self.is_set()) {
            Self::set_in(disk).await?;
        }
        let mut from_index = self.from_index.lock();
        *from_index = from_index.max(Some(index));
        Ok(())
    }

    /// Notes that independent voters have confirmed the state after the entry `index`.
    pub async fn confirm(&self, index: u64) {
        let _file = self.file.lock().await;
        let was_set = self.from_index.lock().take_if(|from| *from <= index).is_some();
        if let Some(disk) = self.disk.get().filter(|_disk| was_set)
            && let Err(error) = Marker::Copied.clear(disk).await
        {
            debug!(%error, "the state is confirmed again after the next start");
        }
    }
}

impl std::fmt::Debug for CopyMark {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("CopyMark").field(&self.is_set()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_state_is_passed_on_after_its_confirmation_and_never_while_it_is_in_doubt() {
        let (agreement, damage) = (Agreement::default(), DamageReports::default());
        let at_once = |index| agreement.confirm(index, &damage).now_or_never();
        agreement.state.send_modify(|state| state.matching_index = Some(7));
        assert_eq!((at_once(7), at_once(8)), (Some(Ok(())), None));
        agreement.state.send_modify(|state| state.is_contested = true);
        assert_eq!(agreement.confirm(7, &damage).await, Err(UntrustedState::Disputed));
        damage.report(Damage::Diverged { sequence: 9 });
        assert_matches!(at_once(7), Some(Err(UntrustedState::Damaged(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_voters_get_their_measured_time_before_a_state_is_passed_on_unconfirmed() {
        for (measured, expected) in [(1, 2), (7, 7)] {
            let (agreement, damage) = (Agreement::default(), DamageReports::default());
            agreement.state.send_modify(|it| it.confirmation_time = Duration::from_secs(measured));
            let began = Instant::now();
            assert_eq!(agreement.confirm(7, &damage).await, Ok(()));
            assert_eq!(began.elapsed().as_secs(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_new_round_shows_that_no_voter_can_confirm() {
        let (agreement, damage) = (Agreement::default(), DamageReports::default());
        let round = || agreement.state.send_modify(|it| it.no_confirmer_at = Some(Instant::now()));
        round();
        world::sleep(Duration::from_secs(1)).await;
        let mut confirming = std::pin::pin!(agreement.confirm(7, &damage));
        assert_eq!(confirming.as_mut().now_or_never(), None);
        round();
        assert_eq!(confirming.now_or_never(), Some(Ok(())));
    }
}
