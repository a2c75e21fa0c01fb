//! Applies the actions of a scenario's player to real processes.

use std::time::Duration;

use mainstay_node::fault_injection::InjectedFault;
use mainstay_tools::{
    process::Signal,
    scenario::{
        Action, ClusterView, Fault, FaultPeriod, Injection, MissedStep, Player, ScenarioFile,
    },
};
use mainstay_world::{Instant, whole_ms};

use super::observer::Observer;
use crate::{
    commands::dev::local_cluster::{
        faults, layout::DevClusterLayout, node_process::NodeProcess, since, with_log,
        write_dev_json,
    },
    output::stdio::note,
};

/// How often the player is asked.
pub(super) const POLL: Duration = Duration::from_millis(10);

/// The steps of one run.
pub(super) struct Steps<'a> {
    file: &'a ScenarioFile,
    player: Player<'a>,
    cluster: Cluster<'a>,
    layout: &'a DevClusterLayout,
    played: Vec<PlayedFault>,
    failures: Vec<String>,
}

/// A fault that has begun.
pub(super) struct PlayedFault {
    pub(super) injection: Injection,
    pub(super) description: String,
    /// When it began, for people.
    pub(super) at: String,
    pub(super) began: Instant,
    pub(super) ended: Option<Instant>,
}

impl PlayedFault {
    pub(super) fn period(&self, observer: &Observer) -> FaultPeriod {
        let until_us = self.ended.map_or(u64::MAX, |ended| observer.time_us(ended));
        FaultPeriod {
            fault: Some(self.injection.fault),
            from_us: observer.time_us(self.began),
            until_us,
        }
    }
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
        file: &'a ScenarioFile,
        player: Player<'a>,
        layout: &'a DevClusterLayout,
        nodes: &'a mut [NodeProcess],
        observer: &'a Observer,
    ) -> Self {
        let cluster = Cluster { nodes, observer, start: Instant::now() };
        Self { file, player, cluster, layout, played: Vec::new(), failures: Vec::new() }
    }

    /// Applies what is due. Returns whether more is to come.
    pub(super) async fn play_due(&mut self) -> anyhow::Result<bool> {
        for node in self.cluster.nodes.iter_mut() {
            let death = node.new_death();
            self.failures.extend(death.map(|death| with_log(node, "ended without a step", &death)));
        }
        while let Some(action) = self.player.poll(&self.cluster) {
            match action {
                Action::Begin(injection) => self.begin(injection).await?,
                Action::End(injection) => self.end(&injection).await?,
                Action::NoEffect(missed) => self.note_missed(&missed),
                Action::NoWrites(what) => self.failures.push(what),
            }
        }
        Ok(!self.player.is_over(self.cluster.now_ms()))
    }

    pub(super) fn has_faults_left(&self) -> bool {
        self.player.has_faults_left()
    }

    /// What has failed, and the faults.
    pub(super) fn finish(self) -> (Vec<String>, Vec<PlayedFault>) {
        (self.failures, self.played)
    }

    fn note_missed(&mut self, missed: &MissedStep) {
        if self.file.needs_effect(missed.step) {
            self.failures.push(missed.to_string());
        } else {
            note(&format!("with this seed, {missed}"));
        }
    }

    async fn begin(&mut self, injection: Injection) -> anyhow::Result<()> {
        let names: Vec<_> = self.cluster.nodes.iter().map(|node| node.name().to_owned()).collect();
        let group: Vec<_> =
            injection.nodes.iter().map(|node| names[*node as usize].clone()).collect();
        // A bridge divides the nodes in this order, which must not be that of the file's zones.
        let all = self.file.topology.nodes_by_zone().into_iter();
        let all: Vec<_> = all.map(|node| names[node as usize].clone()).collect();
        let injected = match faults::injected(injection.fault, &group, &all, injection.amount()) {
            Ok(injected) => InjectedFault { id: injection.id, ..injected },
            Err(why) => {
                injection
                    .missed(&why.to_string())
                    .iter()
                    .for_each(|missed| self.note_missed(missed));
                return Ok(());
            }
        };
        let (description, at) = (injected.description.clone(), since(self.cluster.start));
        note(&format!("[{at}] {description}"));
        faults::change(&self.layout.directory, |faults| faults.push(injected))?;
        self.played.push(PlayedFault {
            injection: injection.clone(),
            description,
            at,
            began: Instant::now(),
            ended: None,
        });
        self.apply_to_processes(&injection).await
    }

    async fn end(&mut self, injection: &Injection) -> anyhow::Result<()> {
        let Some(played) = self.played.iter_mut().rfind(|it| it.injection.id == injection.id)
        else {
            return Ok(());
        };
        played.ended = Some(Instant::now());
        note(&format!("[{}] ended: {}", since(self.cluster.start), played.description));
        faults::change(&self.layout.directory, |faults| {
            faults.retain(|fault| fault.id != injection.id)
        })?;
        self.apply_to_processes(injection).await
    }

    /// Kills, starts, pauses or resumes the nodes of `changed`, as all active faults demand.
    async fn apply_to_processes(&mut self, changed: &Injection) -> anyhow::Result<()> {
        if !matches!(changed.fault, Fault::Kill | Fault::Pause) {
            return Ok(());
        }
        let has = |node: &u32, fault| {
            let mut active =
                self.played.iter().filter(|it| it.ended.is_none()).map(|it| &it.injection);
            active.any(|it| it.fault == fault && it.nodes.contains(node))
        };
        let killed = changed.nodes.iter().filter(|node| has(node, Fault::Kill));
        killed.for_each(|node| self.cluster.nodes[*node as usize].signal(Signal::Kill));
        for node in &changed.nodes {
            let process = &mut self.cluster.nodes[*node as usize];
            if has(node, Fault::Kill) {
                process.ended().await;
                let _expected = process.new_death();
            } else {
                process.restart_if_dead(self.layout)?;
                process.signal(if has(node, Fault::Pause) {
                    Signal::Stop
                } else {
                    Signal::Continue
                });
            }
        }
        write_dev_json(self.layout, self.cluster.nodes)
    }
}
