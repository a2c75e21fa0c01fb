//! The answer to a failed run: what broke and by how much, which steps caused it, and what would help.
//!
//! A remedy is given only where the run shows why the bound was exceeded.

use std::ops::RangeInclusive;

use mainstay_kv::{ArchiveAck, PairRules};
use mainstay_node::Profile;
use mainstay_tools::scenario::{Measure, ScenarioFile, unmet_bounds};
use mainstay_world::whole_ms;
use serde::{Deserialize, Serialize};

use super::html::counted;
use crate::{
    checkers::{Rule, Violation},
    cluster::{ClusterSpec, SitesSpec},
    record::PlayedStep,
    run::RunReport,
    timeline::SecondsDisplay,
};

/// The most steps that are named as a cause.
const CAUSES_MAX: usize = 4;

/// The shortest permit that a node accepts, in milliseconds.
const PERMIT_MS_MIN: u64 = *PairRules::PERMIT_TTL_MS.start();

/// If an RTO exceeds the permit's time to live by more than this, something else has caused it.
const TAKEOVER_MS_MAX: u64 = 3_000;

/// One thing that broke in a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Answer {
    /// What broke, and by how much.
    pub headline: String,
    /// The steps that caused it.
    pub cause: Option<String>,
    /// The setting or the layout that would help.
    pub remedy: Option<String>,
}

/// The answer for the first violation, or one for each bound if only bounds were not met.
pub(super) fn answers(run: &RunReport) -> Vec<Answer> {
    let (Some(first), bounds) = (run.violations.first(), run.plan.scenario.bounds()) else {
        return Vec::new();
    };
    let Some(scenario) = run.plan.scenario.file().filter(|_file| first.rule == Rule::Expectation)
    else {
        return vec![of_rule(run, first)];
    };
    let spec = run.plan.draw().0;
    let answer = |(measure, sentence)| {
        let bound = bounds[&measure];
        let steps = run.periods_us.get(&measure).map(|period| steps_during(run, period));
        let steps = steps.unwrap_or_default();
        let unmet = UnmetBound { run, file: &scenario.file, spec: &spec, measure, bound, steps };
        Answer {
            headline: unmet.by_how_much().unwrap_or_else(|| format!("{sentence}.")),
            cause: describe(run, &unmet.steps),
            remedy: unmet.remedy(),
        }
    };
    unmet_bounds(&bounds, &run.measurements).into_iter().map(answer).collect()
}

fn of_rule(run: &RunReport, violation: &Violation) -> Answer {
    if violation.rule == Rule::StepEffect {
        let headline = "A step had no effect, so this run did not test what the file describes.";
        let remedy = "Change or remove the step. This is a problem of the scenario file, not of the cluster.";
        return Answer {
            headline: headline.to_owned(),
            cause: None,
            remedy: Some(remedy.to_owned()),
        };
    }
    // The rule may have been broken some time before that was noticed, so the last step counts, too.
    let last = run.played.iter().rfind(|step| step.began_us <= violation.at_us);
    let last_end_us = last.and_then(|step| step.ended_us).unwrap_or(u64::MAX);
    let steps = steps_during(run, &(last_end_us.min(violation.at_us)..=violation.at_us));
    // Only the steps of a file have lines that can be named.
    let described = run.plan.scenario.file().and_then(|_file| describe(run, &steps));
    Answer {
        headline: format!("This rule was broken: {}", violation.rule.sentence()),
        cause: described
            .map(|steps| format!("The cause is not certain; these faults came last. {steps}")),
        remedy: run
            .plan
            .planted
            .map(|bug| format!("The bug {bug} was planted; run without --plant.")),
    }
}

fn steps_during<'a>(run: &'a RunReport, period_us: &RangeInclusive<u64>) -> Vec<&'a PlayedStep> {
    let overlaps = |step: &&PlayedStep| {
        step.began_us <= *period_us.end() && step.ended_us.is_none_or(|us| us >= *period_us.start())
    };
    run.played.iter().filter(|step| step.had_effect).filter(overlaps).collect()
}

fn describe(run: &RunReport, steps: &[&PlayedStep]) -> Option<String> {
    let sentence = |PlayedStep { injection, began_us, ended_us, .. }: &&PlayedStep| {
        let source = if injection.step.is_some() { "The step" } else { "A random fault" };
        let until =
            ended_us.map_or_else(|| "the end".to_owned(), |us| SecondsDisplay(us).to_string());
        format!(
            "{source} in line {}: {} of {}, from {} to {until}.",
            injection.line,
            injection.fault,
            run.timeline.names.list(&injection.nodes),
            SecondsDisplay(*began_us),
        )
    };
    let mut sentences: Vec<_> = steps.iter().take(CAUSES_MAX).map(sentence).collect();
    if steps.len() > CAUSES_MAX {
        sentences
            .push(format!("{} more faults were active in that time.", steps.len() - CAUSES_MAX));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

struct UnmetBound<'a> {
    run: &'a RunReport,
    file: &'a ScenarioFile,
    spec: &'a ClusterSpec,
    measure: Measure,
    bound: u64,
    /// The steps that were active while the value arose.
    steps: Vec<&'a PlayedStep>,
}

impl UnmetBound<'_> {
    /// The value beside its bound; `None` if the value was not measured.
    fn by_how_much(&self) -> Option<String> {
        let Self { measure, bound, .. } = *self;
        let measured = *self.run.measurements.get(&measure)?;
        let [value, excess, bound] =
            [measured, measured - bound, bound].map(|value| measure.show(value));
        let latency =
            |when, call| format!("{when}, the 99th percentile of the {call} latency was {value}");
        let what = match measure {
            Measure::WritePause => format!("Writes paused for {value}"),
            Measure::LostWrites => {
                format!("The run lost {}", counted(measured, "acknowledged write"))
            }
            Measure::Rto => format!("The recovery time (RTO) was {value}"),
            Measure::Rpo => format!("The failover lost the writes of {value} (RPO)"),
            Measure::Elections => format!("The run had {}", counted(measured, "election")),
            Measure::WriteLatency => latency("Without faults", "write"),
            Measure::ReadLatency => latency("Without faults", "read"),
            Measure::WriteLatencyWithFaults => latency("During a fault", "write"),
            Measure::ReadLatencyWithFaults => latency("During a fault", "read"),
        };
        Some(if self.bound == 0 {
            format!("{what}, and the file allows none.")
        } else {
            format!("{what}, which is {excess} more than the bound of {bound}.")
        })
    }

    fn remedy(&self) -> Option<String> {
        let is_measured = self.run.measurements.contains_key(&self.measure);
        match self.measure {
            Measure::WritePause | Measure::Rto if self.spec.sites.is_some() => {
                self.for_a_site_outage()
            }
            Measure::Rpo if !is_measured => self.for_a_site_outage(),
            Measure::WritePause => self.for_a_lost_quorum().or_else(|| self.for_a_slow_election()),
            Measure::Rpo | Measure::LostWrites if is_measured => self.for_lost_writes(),
            Measure::WriteLatency | Measure::ReadLatency if is_measured => self.for_usual_latency(),
            Measure::WriteLatencyWithFaults | Measure::ReadLatencyWithFaults => {
                self.for_a_lost_quorum()
            }
            _ => None,
        }
    }

    /// If the steps took out so many nodes at once that no majority was left.
    fn for_a_lost_quorum(&self) -> Option<String> {
        let topology = Some(&self.file.topology).filter(|topology| !topology.has_sites)?;
        let out_at = |at_us: u64| {
            let steps = steps_during(self.run, &(at_us..=at_us)).into_iter();
            let steps = steps.filter(|step| {
                step.ended_us != Some(at_us) && step.injection.fault.takes_nodes_out()
            });
            let mut nodes: Vec<u32> = steps.flat_map(|step| step.injection.nodes.clone()).collect();
            nodes.sort_unstable();
            nodes.dedup();
            nodes
        };
        let (at_us, out) = self
            .steps
            .iter()
            .map(|step| (step.began_us, out_at(step.began_us)))
            .max_by_key(|(_us, nodes)| nodes.len())?;
        // A partition may leave a majority on the side that it cuts off.
        let faults = self.run.timeline.faults();
        let had_quorum = faults
            .iter()
            .filter(|fault| fault.began_us == at_us)
            .all(|fault| fault.fault.quorum_left);
        let (nodes, lost) = (topology.nodes as usize, out.len());
        if had_quorum || 2 * lost < nodes {
            return None;
        }
        let (needed, places) = (nodes / 2 + 1, self.run.timeline.names.places());
        let zone = &places[out[0] as usize].zone;
        let is_one_zone =
            !zone.is_empty() && out.iter().all(|node| places[*node as usize].zone == *zone);
        let advice = if is_one_zone {
            format!(
                "All of them are in the zone {zone}. Spread the nodes over three or more zones, so that \
                 each zone has fewer than half of them, or add a standby site."
            )
        } else if lost < nodes {
            format!("A cluster needs {} nodes to tolerate the loss of {lost}.", 2 * lost + 1)
        } else {
            "Only a standby site can take writes while a whole cluster is out.".to_owned()
        };
        Some(format!(
            "The cluster lost its quorum: a write needs {needed} of the {nodes} nodes, and the faults \
             took out {lost}. {advice}"
        ))
    }

    fn for_a_slow_election(&self) -> Option<String> {
        let had_election = self.run.measurements.get(&Measure::Elections) > Some(&0);
        (had_election && self.spec.profile == Profile::Wan).then(|| {
            "With profile = \"wan\", the nodes wait longer before they replace a leader. Try profile = \
             \"lan\" in [options]; its timeouts grow by themselves on slow links."
                .to_owned()
        })
    }

    /// If a step took out the majority of a site.
    fn for_a_site_outage(&self) -> Option<String> {
        let SitesSpec { nodes_each, permit_ms, .. } = self.spec.sites?;
        let ends_a_site = |PlayedStep { injection, .. }: &&PlayedStep| {
            let sites = injection.nodes.iter().map(|node| self.spec.topology().cluster_of(*node));
            let struck_at = |site| sites.clone().filter(|struck| *struck == site).count();
            injection.fault.takes_nodes_out()
                && 2 * struck_at(0).max(struck_at(1)) > nodes_each as usize
        };
        self.steps.iter().copied().find(ends_a_site)?;
        if !self.file.options.is("failover", "on") {
            return Some(
                "The standby takes over by itself only with failover = \"on\" in [options]."
                    .to_owned(),
            );
        }
        let rto_ms = self.run.measurements.get(&Measure::Rto);
        let is_short = |step: &&PlayedStep| {
            step.ended_us.is_some_and(|us| us - step.began_us <= 1_000 * permit_ms)
        };
        if rto_ms.is_none() && self.steps.iter().all(is_short) {
            return Some(format!(
                "The fault ended before the primary's permit of {} expired, so the standby did not take \
                 over. Make the fault last longer, or lower permit_ttl_ms in [options].",
                Measure::Rto.show(permit_ms)
            ));
        }
        let is_due_to_permit = rto_ms.is_some_and(|ms| *ms <= permit_ms + TAKEOVER_MS_MAX);
        (is_due_to_permit && permit_ms > PERMIT_MS_MIN).then(|| {
            format!(
                "The standby takes over only after the primary's permit has expired, which takes up to \
                 {}. Lower permit_ttl_ms in [options]; the minimum is {PERMIT_MS_MIN}.",
                self.measure.show(permit_ms)
            )
        })
    }

    fn for_lost_writes(&self) -> Option<String> {
        self.spec.sites.filter(|sites| sites.ack != ArchiveAck::After)?;
        let mut remedy = "The primary acknowledged these writes before they were in the archive. With \
            archive_ack = \"after\" in [options], a failover loses none, but every write waits for the \
            object store."
            .to_owned();
        let interval_ms = whole_ms(self.spec.options.as_ref()?.archive.as_ref()?.interval);
        if self.measure == Measure::Rpo && (1..=interval_ms).contains(&self.bound) {
            remedy.push_str(&format!(
                " To lose less, lower archive_interval_ms, which is {interval_ms} now."
            ));
        }
        Some(remedy)
    }

    fn for_usual_latency(&self) -> Option<String> {
        let waits_for_archive = self.spec.sites.is_some_and(|sites| sites.ack == ArchiveAck::After);
        if waits_for_archive && self.measure == Measure::WriteLatency {
            let remedy = "With archive_ack = \"after\", every write waits for the object store. Use a closer \
                store, or archive_ack = \"bounded\", with which a failover may lose writes.";
            return Some(remedy.to_owned());
        }
        let round_trips = self.file.topology.round_trips_ms.iter();
        let (one, other, ms) = round_trips.max_by_key(|(_one, _other, ms)| *ms)?;
        let has_preferred_zone =
            self.spec.options.as_ref().is_some_and(|options| !options.preferred_zone.is_empty());
        let alternative = if has_preferred_zone {
            ""
        } else {
            ", or keep the leader in the most central one with preferred_zone in [options]"
        };
        (self.spec.sites.is_none() && 2 * ms > self.bound).then(|| {
            format!(
                "A call travels to the leader, and from there to a majority. The round trip between \
                 {one} and {other} takes {ms} ms. Move the zones closer together{alternative}."
            )
        })
    }
}
