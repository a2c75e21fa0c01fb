//! Damage to a node's files, or to the archive, that the nodes are expected to repair.
//!
//! Unlike after the fault `bit-flip`, the node stays an intact member, and the checkers hold it to
//! its vote and to every committed entry that it has acknowledged. So the scenario must leave a
//! sound copy of everything.

use bytes::Bytes;

use crate::{
    checkers::RaftNodeEvent,
    cluster::{Cluster, at},
    simulated::disk::{DiskDamage, DiskImage, FileDamage, FilePlace},
    timeline::FaultKind,
};

impl Cluster {
    /// Damages a random byte that is not zero, or its sector, in the synced files whose names begin
    /// with `prefix`, such as `log-`, `vote-` or `snapshot-`. `None` if there is no such byte.
    pub fn damage_file(
        &mut self,
        node: u32,
        damage: DiskDamage,
        prefix: &str,
    ) -> Option<FilePlace> {
        let place = self.hosts[at(node)].disk.random_place(prefix)?;
        self.damage_at(node, damage, &place);
        Some(place)
    }

    /// Damages this byte, or its sector.
    pub fn damage_at(&mut self, node: u32, damage: DiskDamage, place: &FilePlace) {
        self.hosts[at(node)].disk.damage(damage, place);
        self.record_damage(node, &format!("{damage} in {} at {}", place.file, place.offset));
    }

    /// Damages a whole file. `source` is the disk that an older version, or the file of another
    /// node, comes from. Returns whether that has changed anything.
    pub fn damage_whole_file(
        &mut self,
        node: u32,
        damage: FileDamage,
        name: &str,
        source: &DiskImage,
    ) -> bool {
        let Some(content) = self.snapshot_disk(node).synced_file(name) else { return false };
        let written = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let kept = &content[..self.rng.index(written.max(1))];
        let replacement = match damage {
            FileDamage::Deleted => None,
            FileDamage::Truncated => Some(kept.to_vec()),
            FileDamage::Emptied => Some(Vec::new()),
            FileDamage::ZeroedToEnd => Some([kept, &vec![0; content.len() - kept.len()]].concat()),
            FileDamage::OlderVersion | FileDamage::OfAnotherNode => {
                Some(source.synced_file(name).unwrap_or_else(|| content.clone()).to_vec())
            }
        };
        let is_changed = replacement.as_deref() != Some(&content);
        if is_changed {
            self.hosts[at(node)].disk.replace(name, replacement.as_deref());
            self.record_damage(node, &format!("{name} {damage}"));
        }
        is_changed
    }

    /// Kills the node and puts its whole directory back to `image`, so that it forgets what it has
    /// promised since. Raft's rules do not hold from then on, and are no longer checked.
    pub fn put_back_directory(&mut self, node: u32, image: &DiskImage) {
        self.undo_damage(node, image);
        self.record.lock().raft_checkers.clear();
        self.record_damage(node, "its directory is put back to a copy");
    }

    fn record_damage(&mut self, node: u32, detail: &str) {
        let now_us = self.now_us();
        self.record.lock().node_event(now_us, node, RaftNodeEvent::Damaged);
        self.record_instant_fault(FaultKind::FileDamage, &[node], detail);
    }

    /// Kills the node and puts back an `image` from before the damage, since which it has promised
    /// nothing.
    pub fn undo_damage(&mut self, node: u32, image: &DiskImage) {
        self.kill_process(node);
        self.hosts[at(node)].disk.put_back(image);
    }

    /// The names and the synced content of the node's files whose names begin with `prefix`.
    #[must_use]
    pub fn synced_files(&self, node: u32, prefix: &str) -> Vec<(String, Bytes)> {
        self.hosts[at(node)].disk.synced_files(prefix)
    }
}
