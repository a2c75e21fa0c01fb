//! Applies the actions of a scenario's player to real processes.

use std::{collections::BTreeMap, time::Duration};

use mainstay_process::Signal;
use mainstay_scenario::{Action, ClusterView, Fault, Injection, Player};
use mainstay_world::{Instant, whole_ms};

use super::observer::Observer;
use crate::{
    commands::dev::local_cluster::{
        faults::{self, NoEffect},
        layout::DevClusterLayout,
        node_process::NodeProcess,
        since, with_log, write_dev_json,
    },
    output::stdio::note,
};

/// How often the player is asked.
pub(super) const POLL: Duration = Duration::from_millis(10);

/// The steps of one run.
pub(super) struct Steps<'a> {
    player: Player<'a>,
    cluster: Cluster<'a>,
    layout: &'a DevClusterLayout,
    /// The active faults by their ids.
    active: BTreeMap<u64, ActiveFault>,
    /// The beginning and the end of each fault, in the observer's time.
    periods_us: Vec<(u64, u64)>,
    failures: Vec<String>,
}

struct ActiveFault {
    description: String,
    /// The nodes on which it has had an effect.
    nodes: Vec<usize>,
    began_us: u64,
}

struct Cluster<'a> {
    nodes: &'a mut [NodeProcess],
    observer: &'a Observer,
    start: Instant,
}

impl ClusterView for Cluster<'_> {
    fn now_ms(&self) -> u64 {
        whole_ms(self.start.elapsed())
    }

    fn primary(&self) -> u32 {
        self.observer.primary()
    }

    fn leader(&self) -> Option<u32> {
        self.observer.leader().filter(|node| self.is_up(*node))
    }

    fn is_up(&self, node: u32) -> bool {
        self.nodes[node as usize].is_running()
    }

    fn acknowledged(&self) -> u64 {
        self.observer.acknowledged()
    }
}

impl<'a> Steps<'a> {
    /// The time of the steps begins now.
    pub(super) fn new(
        player: Player<'a>,
        layout: &'a DevClusterLayout,
        nodes: &'a mut [NodeProcess],
        observer: &'a Observer,
    ) -> Self {
        let cluster = Cluster { nodes, observer, start: Instant::now() };
        Self {
            player,
            cluster,
            layout,
            active: BTreeMap::new(),
            periods_us: Vec::new(),
            failures: Vec::new(),
        }
    }

    /// Applies what is due. Returns whether more is to come.
    pub(super) async fn play_due(&mut self) -> anyhow::Result<bool> {
        for node in self.cluster.nodes.iter_mut() {
            let death = node.new_death();
            self.failures.extend(death.map(|death| with_log(node, "ended without a step", &death)));
        }
        while let Some(action) = self.player.poll(&self.cluster) {
            match action {
                Action::Begin(injection) => self.begin(&injection).await?,
                Action::End(injection) => self.end(&injection)?,
                Action::NoEffect(what) | Action::NoWrites(what) => self.failures.push(what),
            }
        }
        Ok(!self.player.is_over(self.cluster.now_ms()))
    }

    pub(super) fn has_faults_left(&self) -> bool {
        self.player.has_faults_left()
    }

    /// What has failed, and the periods of the faults.
    pub(super) fn finish(self) -> (Vec<String>, Vec<(u64, u64)>) {
        (self.failures, self.periods_us)
    }

    async fn begin(&mut self, injection: &Injection) -> anyhow::Result<()> {
        let (all, fault) = (&mut *self.cluster.nodes, injection.fault);
        let needs_process = matches!(fault, Fault::Kill | Fault::Pause);
        let nodes = injection.nodes.iter().map(|node| *node as usize);
        let nodes: Vec<_> =
            nodes.filter(|node| !needs_process || all[*node].is_running()).collect();
        let names: Vec<_> = all.iter().map(|node| node.name().to_owned()).collect();
        let group: Vec<_> = nodes.iter().map(|node| names[*node].clone()).collect();
        let began_us = self.cluster.observer.now_us();
        let description = match faults::injected(fault, &group, &names, injection.by_ms()) {
            Ok(_) | Err(NoEffect::TooFewNodes) if fault == Fault::Kill => {
                nodes.iter().for_each(|node| all[*node].signal(Signal::Kill));
                for node in &nodes {
                    all[*node].ended().await;
                    let _expected = all[*node].new_death();
                    faults::forget_pause(&self.layout.directory, &names[*node])?;
                }
                format!("{fault} of {}", group.join(", "))
            }
            Ok(mut injected) => {
                injected.id = injection.id;
                let description = injected.description.clone();
                faults::change(&self.layout.directory, |faults| faults.push(injected))?;
                let paused = nodes.iter().filter(|_node| fault == Fault::Pause);
                paused.for_each(|node| all[*node].signal(Signal::Stop));
                description
            }
            Err(why) => {
                self.failures.extend(injection.without_effect(&why.to_string()));
                return Ok(());
            }
        };
        note(&format!("[{}] {description}", since(self.cluster.start)));
        self.active.insert(injection.id, ActiveFault { description, nodes, began_us });
        Ok(())
    }

    fn end(&mut self, injection: &Injection) -> anyhow::Result<()> {
        let Some(fault) = self.active.remove(&injection.id) else { return Ok(()) };
        let still_paused = faults::change(&self.layout.directory, |faults| {
            faults.retain(|fault| fault.id != injection.id);
            faults.iter().flat_map(|fault| fault.paused.clone()).collect::<Vec<_>>()
        })?;
        for node in &fault.nodes {
            let node = &mut self.cluster.nodes[*node];
            if injection.fault == Fault::Kill {
                node.restart_if_dead(self.layout)?;
            } else if !still_paused.iter().any(|name| name == node.name()) {
                node.signal(Signal::Continue);
            }
        }
        write_dev_json(self.layout, self.cluster.nodes)?;
        self.periods_us.push((fault.began_us, self.cluster.observer.now_us()));
        note(&format!("[{}] ended: {}", since(self.cluster.start), fault.description));
        Ok(())
    }
}
