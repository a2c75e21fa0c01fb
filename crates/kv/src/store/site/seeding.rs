//! Replacing the state of a standby by a base of the primary.
//!
//! The base arrives through the standby's own log and is restored beside the present state, which
//! stays readable until the new one is complete and has the right hash. A fill is no part of
//! snapshots, so the owner of the store must take none while one runs.

use std::sync::Arc;

use crate::{
    outcome::Refusal,
    site::{PrimaryBaseSnapshot, SiteRole},
    store::{
        Store,
        snapshot::restore::{RestoreError, StoreRestorer},
    },
};

/// A partially received base.
#[derive(Debug)]
pub(crate) struct IncomingBaseSnapshot {
    base: PrimaryBaseSnapshot,
    offset: u64,
    /// The beginning of the next chunk.
    pending: Vec<u8>,
    pub(crate) restore: StoreRestorer,
}

impl IncomingBaseSnapshot {
    fn push(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.offset += bytes.len() as u64;
        self.pending.extend_from_slice(bytes);
        let mut rest = &self.pending[..];
        while let Some((len, behind)) = rest.split_first_chunk()
            && let Some((chunk, behind)) =
                behind.split_at_checked(u32::from_le_bytes(*len) as usize)
        {
            self.restore.push(chunk)?;
            rest = behind;
        }
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        Ok(())
    }
}

impl Store {
    /// The base that is being received, and the number of bytes received so far.
    #[must_use]
    pub fn fill_progress(&self) -> Option<(PrimaryBaseSnapshot, u64)> {
        self.fill.as_ref().map(|fill| (fill.base, fill.offset))
    }

    /// The state that the last entry replaced by a base, if it did, to be [freed](Self::into_deferred_drop).
    pub fn take_replaced(&mut self) -> Option<Box<Self>> {
        self.replaced.take()
    }

    pub(super) fn fill_with(
        &mut self,
        base: PrimaryBaseSnapshot,
        offset: u64,
        bytes: &[u8],
    ) -> Result<(), Refusal> {
        let mut fill = match self.fill.take_if(|fill| (fill.base, fill.offset) == (base, offset)) {
            Some(fill) => fill,
            None if offset == 0 => {
                self.fill = None;
                Box::new(IncomingBaseSnapshot {
                    base,
                    offset,
                    pending: Vec::new(),
                    restore: StoreRestorer::new(),
                })
            }
            None => return Err(Refusal::SiteChanged),
        };
        fill.push(bytes).map_err(|_damaged| Refusal::Diverged)?;
        if !fill.restore.is_complete() {
            self.fill = Some(fill);
            return Ok(());
        }
        let mut filled = fill.restore.finish().map_err(|_damaged| Refusal::Diverged)?;
        let primary = std::mem::replace(&mut filled.site, Arc::clone(&self.site));
        let site = Arc::make_mut(&mut filled.site);
        site.changes += 1;
        site.role = SiteRole::Standby;
        site.next_segment = base.next_segment;
        site.base = Some(base);
        site.chain.home = if primary.chain.id == 0 { site.chain.id } else { primary.chain.home };
        site.earlier_chains.clone_from(&primary.earlier_chains);
        self.replaced = None;
        self.replaced = Some(Box::new(std::mem::replace(self, filled)));
        Ok(())
    }
}
