//! Damage to a node's files that the node is expected to repair.
//!
//! Unlike after [`Cluster::flip_bit`], the node stays an intact member, and the checkers hold it to
//! its vote and to every committed entry that it has acknowledged. So the scenario must leave a sound copy of everything.

use bytes::Bytes;

use crate::{
    checkers::RaftNodeEvent,
    cluster::{Cluster, at},
    simulated::disk::{DiskDamage, DiskImage, FilePlace},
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
        let now_us = self.now_us();
        self.record.lock().node_event(now_us, node, RaftNodeEvent::Damaged);
        let detail = format!("{damage} in {} at {}", place.file, place.offset);
        self.record_instant_fault(FaultKind::BitRot, node, &detail);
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
