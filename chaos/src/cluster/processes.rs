//! Starts and ends the process of a simulated node: kills, power loss, lost disks.

use std::io;

use mainstay_tools::scenario::LinkEnd;

use super::{CLIENTS, Cluster, at};
use crate::{checkers::RaftNodeEvent, simulated::addresses::host_name, timeline::EventKind};

impl Cluster {
    /// Starts the process of a node that is down.
    pub fn start(&mut self, node: u32) {
        if self.up[at(node)] {
            return;
        }
        self.sim.bounce(host_name(node));
        self.up[at(node)] = true;
        self.set_port_closed(node, false);
        let incarnation = self.hosts[at(node)].incarnation();
        self.record_event(Some(node), EventKind::Started { incarnation });
    }

    /// Starts a node again whose process has exited by itself, unless it was removed.
    pub(crate) fn restart_if_exited(&mut self, node: u32) {
        if self.up[at(node)] && self.ended(node).is_some() && !self.was_removed(node) {
            self.kill(node);
            self.start(node);
        }
    }

    /// The same, but only if it has exited because its disk was full.
    pub(crate) fn restart_if_out_of_space(&mut self, node: u32) {
        let full = io::Error::from(io::ErrorKind::StorageFull).to_string();
        if self.ended(node).is_some_and(|why| why.contains(&full)) {
            self.restart_if_exited(node);
        }
    }

    /// Kills the process. Its page cache survives, and its peers see closed connections and a closed port.
    pub fn kill(&mut self, node: u32) {
        if !self.up[at(node)] {
            return;
        }
        self.hosts[at(node)].disk.kill();
        self.end_process(node);
        self.set_port_closed(node, true);
    }

    /// Cuts the power of the machine. Peers see no closed connections, and unsynced data may be
    /// lost.
    pub fn lose_power(&mut self, node: u32) {
        let others: Vec<_> =
            self.all_hosts().filter(|other| *other != node).map(host_name).collect();
        let host = host_name(node);
        // The links are cut first, so that no peer sees the connections close.
        for other in others.iter().map(String::as_str).chain([CLIENTS]) {
            self.sim.partition(host.as_str(), other);
        }
        self.hosts[at(node)].disk.lose_power();
        self.set_port_closed(node, false);
        if self.up[at(node)] {
            self.end_process(node);
        }
        let others = self.all_hosts().filter(|other| *other != node).map(LinkEnd::Node);
        others
            .chain([LinkEnd::Clients])
            .for_each(|other| self.apply_link(LinkEnd::Node(node), other));
    }

    /// Replaces the disk by an empty one. The process must be down.
    pub fn lose_disk(&mut self, node: u32) {
        assert!(!self.up[at(node)], "a disk is lost while the machine is down");
        self.hosts[at(node)].disk.lose_everything();
        self.lost_ids.extend(self.identity(node));
        self.observers[at(node)].forget_directory();
        let now_us = self.now_us();
        self.record.lock().node_event(now_us, node, RaftNodeEvent::DiskLost);
    }

    fn end_process(&mut self, node: u32) {
        let host = &self.hosts[at(node)];
        host.hook.clear_crash_point();
        let notes = host.hook.take_notes();
        let consensus = host.consensus();
        let observer = &mut self.observers[at(node)];
        let last_step =
            observer.observe(host.incarnation(), consensus.as_ref(), notes, &self.identities);
        drop(consensus);
        let stopped = observer.stopped();
        host.forget_process();
        self.sim.crash(host_name(node));
        // Notes that tasks write while they are dropped must be ignored.
        drop(host.hook.take_notes());
        self.up[at(node)] = false;
        let now_us = self.now_us();
        let mut record = self.record.lock();
        let last_step = last_step.events.into_iter().map(|(_order, event)| event);
        for event in last_step.chain(stopped) {
            record.node_event(now_us, node, event);
        }
        record.record_event(now_us, Some(node), EventKind::Stopped);
    }
}
