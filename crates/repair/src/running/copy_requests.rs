//! Serves a peer whose log, snapshot or cold value is damaged, on a node that runs.

use mainstay_peer::{
    frame::{FrameReader, FrameWriter},
    message::{CopyRequest, CopyResponse, KnownMembers, NodePhase},
    snapshot_stream::{self, SnapshotSendError},
};
use mainstay_replica::damage::{Damage, FileDamage};
use mainstay_storage::SnapshotReadError;
use mainstay_world::with_causes;
use tracing::warn;

use crate::{
    copies::{self, CopyRefusal},
    running::{RunningNode, value_copies},
};

impl RunningNode {
    /// The response to `request`; an error is the reason of a refusal.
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
                let covered = || self.storage.snapshot().and_then(|info| Some(info.last?.index));
                if covered() < Some(index) {
                    self.member.take_snapshot().await.map_err(CopyRefusal::Disk)?;
                }
                self.store.confirm(covered().unwrap_or(0)).await?;
                Ok(CopyResponse::SnapshotPrepared)
            }
            CopyRequest::Value { revision, sub_revision } => {
                let value = value_copies::serve(&self.store, (revision, sub_revision)).await;
                value.map(CopyResponse::Value)
            }
        }
    }

    /// Sends the newest snapshot on a connection that a peer has opened for it.
    pub(super) async fn send_snapshot(&self, reader: FrameReader, writer: FrameWriter) {
        let (Ok(()), Some(own)) = (self.check_state_is_sound(), self.storage.vote()) else {
            return;
        };
        let sent = match self.storage.snapshot_reader().await {
            Ok(Some(file)) => {
                snapshot_stream::send((reader, writer), own.into(), file, || ()).await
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

    /// What this node does, for a peer whose vote is in `term`. That peer has followed no later
    /// leader if this one's term is as high, or if a quorum still follows this one.
    async fn phase_for(&self, term: u64) -> NodePhase {
        let leading_term = self.member.leading_term();
        let applied = *self.store.applied_index().borrow();
        let Some(leading_term) = leading_term else { return NodePhase::Running { applied } };
        let is_current = leading_term >= term || self.member.confirm_leadership().await;
        NodePhase::Leading { applied, is_current }
    }

    /// Refuses to spread a state that may be wrong.
    fn check_state_is_sound(&self) -> Result<(), CopyRefusal> {
        let reports = self.store.damage().all();
        let affects =
            |damage: &Damage| damage.affects_store() || matches!(damage, Damage::Snapshot(_));
        reports.into_iter().find(affects).map_or(Ok(()), |damage| Err(CopyRefusal::Damaged(damage)))
    }
}
