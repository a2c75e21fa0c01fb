//! What a seed chooses where a file leaves the choice open: the first leaders, the clients, and the
//! moment at which the steps begin.
//!
//! Consecutive seeds take the distinct first leaders and the client mixes in turn. Nothing here
//! depends on the order in which a file lists its zones.

use mainstay_world::Rng;

use crate::scenario::{
    file::ScenarioFile,
    measure::Measure,
    topology::{Place, Target, WITNESS},
    workload::{Api, ClientMix, Workload},
};

/// The seeds from 1 to this one choose the faults, nodes and times of steps systematically.
pub const SYSTEMATIC_SEEDS: u64 = 10;

/// The systematic seeds recur after this many. It is a multiple of every possible number of nodes.
pub const SEED_CYCLE: u64 = 2_520;

/// The longest period of a node's periodic tasks in a simulation, in milliseconds. Heartbeats, archive
/// segments at two sites, permit renewals and scrubs all recur within it.
const LONGEST_PERIOD_MS: u64 = 3_000;

/// About the golden ratio's share of that period. Its multiples spread evenly over the period, and over every
/// shorter one.
const DELAY_STEP_MS: u64 = 1_859;

/// The pause of plain writers at two sites. The RPO is measured from write to write, so they write often.
const PLAIN_PAUSE_AT_SITES_MS: std::ops::RangeInclusive<u64> = 10..=40;

/// The choices of one seed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variation {
    /// For each cluster, the node that founds it and therefore leads first.
    pub first_leaders: Vec<u32>,
    /// The simulated clients. Their `mix` is never `None`.
    pub workload: Workload,
    /// How long the cluster runs before the steps begin, in milliseconds.
    pub start_delay_ms: u64,
    /// The moment for which a simulation of two sites then holds back the first fault, if any.
    pub worst_moment: Option<WorstMoment>,
    /// Whether the standby notices an expired permit as late as it can, and every call to the object
    /// store takes its longest time.
    pub has_slow_takeover: bool,
    /// `None` if the steps draw their choices at random.
    pub case: Option<Case>,
}

/// A moment at which the loss of the primary site costs most.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorstMoment {
    /// An archive segment is about to be stored. This gives the worst RPO.
    BeforeUpload,
    /// The permit has just been renewed. This gives the worst RTO.
    AfterRenewal,
}

/// The position of a systematic seed among the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Case {
    /// Which of the distinct first leaders it has.
    pub(crate) leader: u64,
    /// How many earlier seeds had that leader. The first pass tries the worst case of every step.
    pub(crate) pass: u64,
}

impl Variation {
    /// The choices that `seed` makes for `file`.
    #[must_use]
    pub fn new(file: &ScenarioFile, seed: u64) -> Self {
        let position = seed.wrapping_sub(1) % SEED_CYCLE;
        let groups = file.leader_groups();
        let cases = groups.iter().map(Vec::len).max().unwrap_or(1) as u64;
        let case = Case { leader: position % cases, pass: position / cases };
        // Each pass combines the leaders of the clusters differently.
        let first_leader = |(cluster, groups): (u64, &Vec<Vec<u32>>)| {
            let group = in_turn(groups, case.leader + cluster * case.pass);
            *in_turn(group, position / groups.len() as u64)
        };
        let mixes = if file.topology.has_sites {
            [ClientMix::Plain, ClientMix::Default, ClientMix::Varied]
        } else {
            [ClientMix::Default, ClientMix::Plain, ClientMix::Varied]
        };
        // These take turns together with the mixes, so plain writes meet the worst moment for the RPO.
        let moments = [Some(WorstMoment::BeforeUpload), Some(WorstMoment::AfterRenewal), None];
        let turn = case.leader + case.pass;
        let mix = file.workload.mix.unwrap_or(*in_turn(&mixes, turn));
        let moment = in_turn(&moments, turn).filter(|_moment| file.topology.has_sites);
        let aims_at_rto = moment == Some(WorstMoment::AfterRenewal);
        let given_delay_ms = file.simulation.start_delay_ms;
        Self {
            first_leaders: (0..).zip(&groups).map(first_leader).collect(),
            workload: workload(file, mix, seed),
            start_delay_ms: given_delay_ms.unwrap_or(position * DELAY_STEP_MS % LONGEST_PERIOD_MS),
            worst_moment: moment.filter(|_moment| given_delay_ms.is_none()),
            has_slow_takeover: file.simulation.has_slow_takeover.unwrap_or(aims_at_rto),
            case: (position < SYSTEMATIC_SEEDS).then_some(case),
        }
    }
}

impl ScenarioFile {
    /// For each cluster, the nodes that may lead first, in groups of nodes that no step tells apart.
    /// The first groups are in different zones, and the largest zone comes first.
    #[must_use]
    pub fn leader_groups(&self) -> Vec<Vec<Vec<u32>>> {
        let places = self.topology.places();
        let clusters = if self.topology.has_sites { 0..=WITNESS } else { 0..=0 };
        clusters.map(|cluster| self.leader_groups_in(cluster, &places)).collect()
    }

    fn leader_groups_in(&self, cluster: u32, places: &[Place]) -> Vec<Vec<u32>> {
        let place = |node: &u32| &places[*node as usize];
        let mut nodes = self.topology.nodes_by_zone();
        nodes.retain(|node| place(node).cluster == cluster);
        let mut narrow_to = |is_wanted: &dyn Fn(&Place) -> bool| {
            if nodes.iter().map(place).any(is_wanted) {
                nodes.retain(|node| is_wanted(place(node)));
            }
        };
        let given = &self.topology.first_leaders;
        narrow_to(&|place| given.contains(&place.name) || given.contains(&place.zone));
        // Leadership would soon move there anyway.
        narrow_to(&|place| cluster != WITNESS && self.options.is("preferred_zone", &place.zone));

        let is_named = |node: &u32| {
            let name = Target::Node(place(node).name.clone());
            self.steps.iter().any(|step| step.on.contains(&name))
        };
        let mut ranked_groups = Vec::new();
        for zone in nodes.chunk_by(|one, next| place(one).zone == place(next).zone) {
            let (named, others): (Vec<u32>, Vec<u32>) = zone.iter().copied().partition(is_named);
            let groups = named.into_iter().map(|node| vec![node]).chain([others]);
            ranked_groups.extend(groups.filter(|group| !group.is_empty()).enumerate());
        }
        ranked_groups.sort_by_key(|(rank_in_zone, _group)| *rank_in_zone);
        ranked_groups.into_iter().map(|(_rank, group)| group).collect()
    }
}

/// The item whose turn it is, starting again after the last one.
pub(crate) fn in_turn<T>(items: &[T], turn: u64) -> &T {
    &items[usize::try_from(turn % items.len() as u64).unwrap_or(0)]
}

/// The clients of the mix. Every key that the file sets keeps its value.
fn workload(file: &ScenarioFile, mix: ClientMix, seed: u64) -> Workload {
    fn set<T>(given: &Workload, key: &str, field: &mut T, value: T) {
        if !given.given_keys.contains(key) {
            *field = value;
        }
    }
    let given = &file.workload;
    let mut mixed = Workload { mix: Some(mix), ..given.clone() };
    match mix {
        ClientMix::Default => {}
        ClientMix::Plain => {
            set(given, "leases", &mut mixed.leases, 0);
            set(given, "watchers", &mut mixed.watchers, 0);
            set(given, "stale_reads", &mut mixed.stale_percent, 0);
            // A bound on the number of lost writes assumes the usual rate of writes.
            if file.topology.has_sites && file.bounds.get(&Measure::LostWrites) <= Some(&0) {
                set(given, "pause", &mut mixed.pause_ms, PLAIN_PAUSE_AT_SITES_MS);
            }
        }
        ClientMix::Varied => {
            let rng = &mut Rng::derive(seed, "client mix", 0);
            set(given, "api", &mut mixed.api, *rng.pick(&[Api::Native, Api::Both]));
            set(given, "writers", &mut mixed.writers, *rng.pick(&[4, 5, 6]));
            set(given, "keys", &mut mixed.keys, rng.between(2..=8));
            set(given, "stale_reads", &mut mixed.stale_percent, *rng.pick(&[0, 8, 30]));
            set(given, "watchers", &mut mixed.watchers, *rng.pick(&[0, 1, 2]));
            set(given, "leases", &mut mixed.leases, *rng.pick(&[0, 1, 3]));
            set(given, "locks", &mut mixed.locks, *rng.pick(&[0, 2, 3]));
        }
    }
    mixed
}

#[cfg(test)]
mod tests;
