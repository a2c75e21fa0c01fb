//! Where the nodes are: zones, the distances between them, and the roles of two sites.

use std::{cmp::Reverse, fmt, ops::RangeInclusive};

use mainstay_client::diagnosis::text::count;
use serde::{Deserialize, Serialize};

use crate::scenario::{
    reader::{Field, Parsed, Table, unknown},
    units::{quoted_time, quoted_times, quoted_words},
};

/// The number of the witness among the clusters; the sites are 0 and 1.
pub const WITNESS: u32 = 2;

/// Selects nodes when a step begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The leader; the step waits until there is one.
    Leader,
    /// A running node beside the leader that is not selected yet.
    Follower,
    /// A running node that is not selected yet.
    Random,
    /// The nodes of the previous fault.
    Same,
    /// All nodes.
    All,
    /// All nodes in the leader's zone.
    ZoneOfLeader,
    /// All nodes in the zone of the site that takes writes.
    Primary,
    /// All nodes in the zone of the other site.
    Standby,
    /// All nodes of the witness.
    Witness,
    /// All nodes in this zone.
    Zone(String),
    /// The node with this name.
    Node(String),
}

/// The words that a step's `on` has besides the names of zones and nodes.
pub(crate) const ROLES: [(&str, Target); 9] = [
    ("leader", Target::Leader),
    ("follower", Target::Follower),
    ("random", Target::Random),
    ("same", Target::Same),
    ("all", Target::All),
    ("zone of leader", Target::ZoneOfLeader),
    ("primary", Target::Primary),
    ("standby", Target::Standby),
    ("witness", Target::Witness),
];

const NODES_MAX: u32 = 9;
const ROUND_TRIP_MS_MAX: u64 = 5_000;
const SITE_KEYS: [&str; 3] = ["primary", "standby", "witness"];

/// The section `[topology]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// The nodes of the cluster, or of each site.
    pub nodes: u32,
    /// The zones and the number of their nodes. With two sites: those of primary, standby and
    /// witness.
    pub zones: Vec<(String, u32)>,
    /// Whether there are two sites.
    pub has_sites: bool,
    /// The round trip between two zones in milliseconds.
    pub round_trips_ms: Vec<(String, String, u64)>,
    /// What any message takes besides the distance, in milliseconds.
    pub latency_ms: RangeInclusive<u64>,
    /// What a call to the object store takes, in milliseconds.
    pub store_latency_ms: RangeInclusive<u64>,
    /// The names of the nodes or zones that may lead first; all may if there are none.
    pub first_leaders: Vec<String>,
    /// Whether the nodes are numbered as [`Self::nodes_by_zone`] sorts them. They keep their names. No
    /// file sets this.
    pub is_numbered_by_zone: bool,
}

/// Where a node is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// Its name, in files and in `mainstay dev`.
    pub name: String,
    /// Its zone; empty if there are none.
    pub zone: String,
    /// Its cluster: 0, or with two sites 1 or [`WITNESS`].
    pub cluster: u32,
}

impl Default for Topology {
    fn default() -> Self {
        Self {
            nodes: 3,
            zones: Vec::new(),
            has_sites: false,
            round_trips_ms: Vec::new(),
            latency_ms: 0..=2,
            store_latency_ms: 0..=0,
            first_leaders: Vec::new(),
            is_numbered_by_zone: false,
        }
    }
}

impl Topology {
    /// The longest round trip between two zones in milliseconds; 0 if the file gives none.
    #[must_use]
    pub fn longest_round_trip_ms(&self) -> u64 {
        self.round_trips_ms.iter().map(|(_one, _other, ms)| *ms).max().unwrap_or(0)
    }

    /// `founders` is the number of nodes that the options of a node list.
    pub(crate) fn read(file: &Table<'_>, founders: Option<u32>) -> Parsed<Self> {
        let keys =
            ["nodes", "zones", "sites", "round_trips", "latency", "store_latency", "first_leader"];
        let (table, default) = (file.section("topology", &keys)?, Self::default());
        let times = |key| table.read(key, |field| field.times(0..=ROUND_TRIP_MS_MAX));
        let nodes = table.read("nodes", |it| it.count(1..=NODES_MAX))?;
        let mut topology = Self {
            nodes: nodes.or(founders.filter(|it| *it <= NODES_MAX)).unwrap_or(default.nodes),
            latency_ms: times("latency")?.unwrap_or(default.latency_ms),
            store_latency_ms: times("store_latency")?.unwrap_or(default.store_latency_ms),
            ..default
        };
        match (table.get("zones"), table.get("sites").or_else(|| table.get("nodes"))) {
            (Some(_zones), Some(other)) => {
                return Err(other.error(format!("give zones or {}, not both", other.key)));
            }
            (Some(zones), None) => topology.read_zones(zones)?,
            (None, Some(sites)) if sites.key == "sites" => topology.read_sites(sites)?,
            (None, _nodes) => {}
        }
        table.read("round_trips", |field| topology.read_round_trips(field))?;
        table.read("first_leader", |field| topology.read_first_leaders(field))?;
        Ok(topology)
    }

    fn read_first_leaders(&mut self, field: Field<'_>) -> Parsed<()> {
        let zones = self.zones.iter().map(|(name, _nodes)| name.clone());
        let valid: Vec<_> =
            zones.chain(self.places().into_iter().map(|place| place.name)).collect();
        for item in field.items()? {
            let name = item.text()?.to_owned();
            if !valid.contains(&name) {
                return Err(item.error(unknown("zone or node", &name, &valid)));
            }
            self.first_leaders.push(name);
        }
        Ok(())
    }

    fn read_zones(&mut self, zones: Field<'_>) -> Parsed<()> {
        for zone in zones.table()?.fields {
            self.add_zone(zone, zone.key, zone.count(1..=NODES_MAX)?)?;
        }
        self.nodes = self.zones.iter().map(|(_name, nodes)| nodes).sum();
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(zones.error(format!("the zones must have 1 to {NODES_MAX} nodes together")));
        }
        Ok(())
    }

    fn read_sites(&mut self, sites: Field<'_>) -> Parsed<()> {
        let table = sites.table()?.only(&SITE_KEYS)?;
        for key in SITE_KEYS {
            let missing = || sites.error(format!("sites must name the zone of the {key}"));
            let site = table.get(key).ok_or_else(missing)?;
            self.add_zone(site, site.text()?, self.nodes)?;
        }
        self.has_sites = true;
        if ![1, 3].contains(&self.nodes) {
            return Err(sites.error("with sites, nodes must be 1 or 3"));
        }
        Ok(())
    }

    fn add_zone(&mut self, field: Field<'_>, name: &str, nodes: u32) -> Parsed<()> {
        if ROLES.iter().any(|(role, _target)| *role == name) || self.has_zone(name) {
            return Err(field.error(format!("the name {name:?} is taken; give the zone another")));
        }
        mainstay_node::check_name("zone", name).map_err(|error| field.error(error.to_string()))?;
        self.zones.push((name.to_owned(), nodes));
        Ok(())
    }

    /// Every pair needs its time, because a forgotten one would be taken for no distance.
    fn read_round_trips(&mut self, field: Field<'_>) -> Parsed<()> {
        let names: Vec<_> = self.zones.iter().map(|(name, _nodes)| name.clone()).collect();
        let mut pairs = Vec::new();
        for (at, one) in names.iter().enumerate() {
            pairs.extend(names[at + 1..].iter().map(|other| (one, other)));
        }
        if pairs.is_empty() {
            return Err(field.error("round_trips needs sites, or two zones or more"));
        }
        let table = if field.is_table() { Some(field.table()?) } else { None };
        let keys = |(one, other): &(&String, &String)| {
            [format!("{one}-{other}"), format!("{other}-{one}")]
        };
        let valid: Vec<_> = pairs.iter().flat_map(keys).collect();
        let mut given = table.iter().flat_map(|table| &table.fields);
        if let Some(wrong) = given.find(|given| !valid.iter().any(|key| key == given.key)) {
            return Err(wrong.error(unknown("pair of zones", wrong.key, &valid)));
        }
        for pair in &pairs {
            let [key, reversed] = keys(pair);
            let time = match table.as_ref().map(|table| (table.get(&key), table.get(&reversed))) {
                None => field,
                Some((Some(time), None) | (None, Some(time))) => time,
                Some((None, None)) => return Err(field.error(format!("{key} has no round trip"))),
                Some((_, Some(twice))) => return Err(twice.error(format!("{key} is given twice"))),
            };
            let ms = time.time(0..=ROUND_TRIP_MS_MAX)?;
            self.round_trips_ms.push((pair.0.clone(), pair.1.clone(), ms));
        }
        Ok(())
    }

    pub(crate) fn has_zone(&self, name: &str) -> bool {
        self.zones.iter().any(|(zone, _nodes)| zone == name)
    }

    /// The nodes by their numbers. The witness is as large as a site; one of three has a node in
    /// each zone.
    #[must_use]
    pub fn places(&self) -> Vec<Place> {
        let nodes_in = |(zone, nodes): &(String, u32)| vec![zone.clone(); *nodes as usize];
        let mut zones: Vec<_> = self.zones.iter().flat_map(nodes_in).collect();
        if !self.has_sites {
            zones.resize(self.nodes as usize, String::new());
            let place = |(number, zone)| Place { name: format!("n{number}"), zone, cluster: 0 };
            let places: Vec<_> = (1..).zip(zones).map(place).collect();
            if !self.is_numbered_by_zone {
                return places;
            }
            return sorted_by_zone(&places)
                .iter()
                .map(|node| places[*node as usize].clone())
                .collect();
        }
        let (mut of_sites, mut of_witness) = (Vec::new(), Vec::new());
        for ((cluster, letter), (zone, nodes)) in (0..).zip(['a', 'b', 'c']).zip(&self.zones) {
            let place = |name, cluster| Place { name, zone: zone.clone(), cluster };
            if cluster != WITNESS {
                of_sites.extend((1..=*nodes).map(|it| place(format!("{letter}{it}"), cluster)));
            }
            if cluster == WITNESS || *nodes > 1 {
                of_witness.push(place(format!("w{letter}"), WITNESS));
            }
        }
        [of_sites, of_witness].concat()
    }

    /// The numbers of all nodes, sorted by cluster, then by the size and the name of their zone. Unlike
    /// the numbers themselves, this order does not depend on the order of the zones in the file.
    #[must_use]
    pub fn nodes_by_zone(&self) -> Vec<u32> {
        sorted_by_zone(&self.places())
    }

    /// The nodes and their zones, as a line for people.
    #[must_use]
    pub fn layout(&self) -> String {
        let places = self.places();
        let describe = |group: &[Place]| {
            let names: Vec<_> = group.iter().map(|place| place.name.as_str()).collect();
            let role = SITE_KEYS[group[0].cluster as usize];
            let role = if self.has_sites { format!("{role} ") } else { String::new() };
            let zone = Some(&group[0].zone).filter(|zone| !zone.is_empty());
            format!(
                "{role}{}{}",
                names.join(", "),
                zone.map_or(String::new(), |it| format!(" in {it}"))
            )
        };
        let groups =
            places.chunk_by(|one, next| (one.cluster, &one.zone) == (next.cluster, &next.zone));
        let groups: Vec<_> = groups.map(describe).collect();
        format!("{}: {}", count(places.len(), "node"), groups.join("; "))
    }

    /// What the distance adds to a message between two places, in milliseconds.
    #[must_use]
    pub fn one_way_ms(&self, from: &Place, to: &Place) -> u64 {
        let pairs = self.round_trips_ms.iter();
        let mut pairs = pairs.filter(|(one, other, _ms)| {
            (one, other) == (&from.zone, &to.zone) || (other, one) == (&from.zone, &to.zone)
        });
        pairs.next().map_or(0, |(_one, _other, ms)| ms.div_ceil(2))
    }
}

fn sorted_by_zone(places: &[Place]) -> Vec<u32> {
    let mut nodes: Vec<u32> = (0..).take(places.len()).collect();
    nodes.sort_by_key(|node| {
        let Place { zone, cluster, .. } = &places[*node as usize];
        let size = places.iter().filter(|place| place.zone == *zone).count();
        (*cluster, Reverse(size), zone)
    });
    nodes
}

impl fmt::Display for Topology {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inline = |entries: Vec<String>| format!("{{ {} }}", entries.join(", "));
        writeln!(out, "\n[topology]")?;
        if self.has_sites {
            let sites = SITE_KEYS.iter().zip(&self.zones);
            let sites = sites.map(|(key, (zone, _nodes))| format!("{key} = {zone:?}"));
            writeln!(out, "sites = {}", inline(sites.collect()))?;
        }
        if self.has_sites || self.zones.is_empty() {
            writeln!(out, "nodes = {}", self.nodes)?;
        } else {
            let zones = self.zones.iter().map(|(zone, nodes)| format!("{zone:?} = {nodes}"));
            writeln!(out, "zones = {}", inline(zones.collect()))?;
        }
        if !self.round_trips_ms.is_empty() {
            let pairs = self.round_trips_ms.iter();
            let pairs = pairs.map(|(a, b, ms)| format!("\"{a}-{b}\" = {}", quoted_time(*ms)));
            writeln!(out, "round_trips = {}", inline(pairs.collect()))?;
        }
        let default = Self::default();
        if self.latency_ms != default.latency_ms {
            writeln!(out, "latency = {}", quoted_times(&self.latency_ms))?;
        }
        if self.store_latency_ms != default.store_latency_ms {
            writeln!(out, "store_latency = {}", quoted_times(&self.store_latency_ms))?;
        }
        if !self.first_leaders.is_empty() {
            writeln!(out, "first_leader = {}", quoted_words(&self.first_leaders))?;
        }
        Ok(())
    }
}
