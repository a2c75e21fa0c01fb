//! The names by which people know the nodes of a run.
//!
//! The checkers number the nodes from 0, and the simulated hosts are called `n1`, `n2` and so on, in an
//! order of their own. Every text is translated exactly once before a person sees it, so that a node has
//! one name: the one that it has in scenario files and in `mainstay dev`.

use mainstay_tools::scenario::Place;
use serde::{Deserialize, Serialize};

use crate::simulated::addresses::{host_name, node_named};

/// A higher number after the word "node" is a member's id.
const HOSTS_MAX: u32 = 100;

/// The names and places of the nodes. Without places, the nodes have the names of their hosts.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct NodeNames {
    places: Vec<Place>,
}

impl NodeNames {
    pub(crate) const fn new(places: Vec<Place>) -> Self {
        Self { places }
    }

    pub(crate) fn places(&self) -> &[Place] {
        &self.places
    }

    pub(crate) fn name(&self, node: u32) -> String {
        self.places.get(node as usize).map_or_else(|| host_name(node), |place| place.name.clone())
    }

    /// The node's position when the nodes are listed by their names, cluster by cluster.
    pub(crate) fn lane(&self, node: usize) -> usize {
        let key = |place: &Place| (place.cluster, place.name.len(), place.name.clone());
        let Some(own) = self.places.get(node).map(key) else { return node };
        self.places.iter().filter(|other| key(other) < own).count()
    }

    /// The names of several nodes, separated by commas.
    pub(crate) fn list(&self, nodes: &[u32]) -> String {
        self.sorted_names(nodes).join(", ")
    }

    pub(crate) fn sorted_names(&self, nodes: &[u32]) -> Vec<String> {
        let mut nodes = nodes.to_vec();
        nodes.sort_by_key(|node| self.lane(*node as usize));
        nodes.into_iter().map(|node| self.name(node)).collect()
    }

    /// The text with the nodes' names in place of "node 0" and of the names of hosts, and with the zones
    /// of sites in place of their numbers.
    pub(crate) fn translate(&self, text: impl ToString) -> String {
        let (text, mut translated) = (text.to_string(), String::new());
        let is_separator = |character: char| !character.is_ascii_alphanumeric();
        for piece in text.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let number = word.parse::<u32>().ok().filter(|number| *number < HOSTS_MAX);
            let is_after_site = translated.ends_with("site ") || translated.ends_with("site-");
            if let Some(node) = number.filter(|_node| translated.ends_with("node ")) {
                translated.truncate(translated.len() - "node ".len());
                translated.push_str(&self.name(node));
            } else if let Some(zone) =
                number.filter(|_site| is_after_site).and_then(|site| self.zone_of(site))
            {
                translated.push_str(zone);
            } else {
                translated.push_str(
                    &node_named(word).map_or_else(|| word.to_owned(), |node| self.name(node)),
                );
            }
            translated.push_str(&piece[word.len()..]);
        }
        translated
    }

    fn zone_of(&self, site: u32) -> Option<&str> {
        let place = self.places.iter().find(|place| place.cluster == site)?;
        (!place.zone.is_empty()).then_some(&place.zone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_nodes_become_names_and_ids_stay() {
        assert_eq!(
            NodeNames::default().translate("node 0 → node 11's id is node 8127364, on n3; 2 nodes"),
            "n1 → n12's id is node 8127364, on n3; 2 nodes"
        );
    }

    #[test]
    fn at_two_sites_hosts_and_sites_get_the_names_of_the_file() {
        let place = |(name, zone, cluster): (&str, &str, u32)| Place {
            name: name.to_owned(),
            zone: zone.to_owned(),
            cluster,
        };
        let names = NodeNames::new([("a1", "fra", 0), ("b1", "ams", 1)].map(place).to_vec());
        assert_eq!(
            names.translate("site 1 opened; node 0 says that n2 of site-1 is down"),
            "site ams opened; a1 says that b1 of site-ams is down"
        );
    }
}
