//! Lets a running node serve a peer whose log, snapshot or cold value is damaged.

use mainstay_peer::{
    connection::frame::{FrameReader, FrameWriter},
    message::{CopyRequest, CopyResponse, KnownMembers, NodePhase},
    snapshot_stream::{self, SnapshotSendError},
};
use mainstay_replica::damage::{Damage, FileDamage};
use mainstay_storage::SnapshotReadError;
use mainstay_world::with_causes;
use tracing::warn;

use crate::{
    copies::{self, CopyRefusal},
    running::{RunningNode, values},
};

impl RunningNode {
    /// Gives a peer that repairs itself what it asks for: an outline of this node's log, log
    /// entries, a fresh snapshot to fetch, or a single value. The error says why this node
    /// declines.
    pub(super) async fn serve_copy(
        &self,
        request: CopyRequest,
    ) -> Result<CopyResponse, CopyRefusal> {
        match request {
            CopyRequest::Outline { term } => {
                let phase = self.phase_for(term).await;
                let members = KnownMembers::of(&self.peers.membership.borrow());
                let outline = copies::outline(self.peers.node_id, &self.storage, phase, members);
                Ok(CopyResponse::Outline(Box::new(outline)))
            }
            CopyRequest::Entries(wanted) => {
                Ok(copies::entries(&self.storage, self.store.damage(), wanted).await)
            }
            CopyRequest::PrepareSnapshot { index } => {
                self.check_state_is_sound()?;
                let snapshot_index =
                    || self.storage.snapshot().and_then(|info| Some(info.last?.index));
                if snapshot_index() < Some(index) {
                    self.member.take_snapshot().await.map_err(CopyRefusal::Disk)?;
                }
                // A wrong state must not spread, so this waits for another voter to confirm the
                // store's hash, unless no voter can. It fails if the store is damaged or the
                // voters' hashes differ.
                self.store.confirm(snapshot_index().unwrap_or(0)).await?;
                Ok(CopyResponse::SnapshotPrepared)
            }
            CopyRequest::Value { revision, sub_revision } => {
                let value = values::serve(&self.store, (revision, sub_revision)).await;
                value.map(CopyResponse::Value)
            }
        }
    }

    /// Sends the newest snapshot on a connection that a peer has opened for it. If this node has no
    /// snapshot that it trusts, it just closes the connection. Damage that the read meets is
    /// reported.
    pub(super) async fn send_snapshot(&self, reader: FrameReader, writer: FrameWriter) {
        let Ok(()) = self.check_state_is_sound() else { return };
        let Some(vote) = self.storage.vote() else { return };
        let sent = match self.storage.snapshot_reader().await {
            Ok(Some(file)) => {
                snapshot_stream::send((reader, writer), vote.into(), file, || ()).await
            }
            Ok(None) => return,
            Err(error) => Err(SnapshotSendError::Read(error)),
        };
        let Err(error) = sent else { return };
        warn!(error = %with_causes(&error), "a snapshot could not be sent to a peer that starts");
        if let SnapshotSendError::Read(SnapshotReadError::Damaged { file, offset, .. }) = error {
            self.store.damage().report(Damage::Snapshot(FileDamage { file, offset }));
        }
    }

    /// Describes this node to a peer whose own Raft term is `term`: whether it leads, and how far
    /// it has applied the log. A leader also says whether it is *current*, meaning that the peer
    /// cannot have followed a newer leader. That holds if it leads in `term` or a later one, or if
    /// a quorum confirms that it still leads.
    async fn phase_for(&self, term: u64) -> NodePhase {
        let leading_term = self.member.leading_term();
        let applied = *self.store.applied_index().borrow();
        let Some(leading_term) = leading_term else { return NodePhase::Running { applied } };
        let is_current = leading_term >= term || self.member.confirm_leadership().await;
        NodePhase::Leading { applied, is_current }
    }

    /// Fails if this node's store or snapshot is damaged, so that a wrong state does not spread.
    fn check_state_is_sound(&self) -> Result<(), CopyRefusal> {
        let affects_state =
            |damage: &Damage| damage.affects_store() || matches!(damage, Damage::Snapshot(_));
        let damage = self.store.damage().all().into_iter().find(affects_state);
        damage.map_or(Ok(()), |damage| Err(CopyRefusal::Damaged(damage)))
    }
}
