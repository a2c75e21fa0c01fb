//! Starts and ends the process of a simulated node: kills, power loss, lost disks.

use super::{CLIENTS, Cluster, at};
use crate::{checkers::NodeEvent, simulated::addresses::host_name, timeline::EventKind};

impl Cluster {
    /// Starts the process of a node that is down.
    pub fn start(&mut self, node: u32) {
        if self.up[at(node)] {
            return;
        }
        self.sim.bounce(host_name(node));
        self.up[at(node)] = true;
        let incarnation = self.seats[at(node)].incarnation();
        self.happened(Some(node), EventKind::Started { incarnation });
    }

    /// Kills the process. Its page cache survives, and its peers see closed connections.
    pub fn kill(&mut self, node: u32) {
        if !self.up[at(node)] {
            return;
        }
        self.seats[at(node)].disk.kill();
        self.end_process(node);
    }

    /// Cuts the power of the machine. Peers see no closed connections, and unsynced data may be
    /// lost.
    pub fn lose_power(&mut self, node: u32) {
        let others: Vec<_> = self.places().filter(|other| *other != node).map(host_name).collect();
        let host = host_name(node);
        // The links are cut first, so that no peer sees the connections close.
        for other in others.iter().map(String::as_str).chain([CLIENTS]) {
            self.sim.partition(host.as_str(), other);
        }
        self.seats[at(node)].disk.lose_power();
        if self.up[at(node)] {
            self.end_process(node);
        }
        self.restore_links();
    }

    /// Replaces the disk by an empty one. The process must be down.
    pub fn lose_disk(&mut self, node: u32) {
        assert!(!self.up[at(node)], "a disk is lost while the machine is down");
        self.seats[at(node)].disk.lose_everything();
        self.lost_ids.extend(self.identity(node));
        self.observations[at(node)].forget_folder();
        let now_us = self.now_us();
        self.record.lock().node_event(now_us, node, NodeEvent::DiskLost);
    }

    fn end_process(&mut self, node: u32) {
        let seat = &self.seats[at(node)];
        seat.saboteur.disarm();
        let notes = seat.saboteur.take_notes();
        let consensus = seat.consensus();
        let observation = &mut self.observations[at(node)];
        let last_words =
            observation.look(seat.incarnation(), consensus.as_ref(), notes, &self.identities);
        drop(consensus);
        let stopped = observation.stopped();
        seat.forget_process();
        self.sim.crash(host_name(node));
        // Notes that tasks write while they are dropped must be ignored.
        drop(seat.saboteur.take_notes());
        self.up[at(node)] = false;
        self.paused[at(node)] = false;
        let now_us = self.now_us();
        let mut record = self.record.lock();
        let last_words = last_words.events.into_iter().map(|(_order, event)| event);
        for event in last_words.chain(stopped) {
            record.node_event(now_us, node, event);
        }
        record.happened(now_us, Some(node), EventKind::Stopped);
    }
}
