//! Maps member ids to names, which users know better than ids.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_consensus::{MemberStatus, Status};

/// The names of the current members.
#[derive(Debug, Clone)]
pub(crate) struct MemberNames(Arc<BTreeMap<u64, MemberStatus>>);

impl MemberNames {
    pub(crate) fn of(status: &Status) -> Self {
        Self(Arc::clone(&status.members))
    }

    /// The name of a member; `None` if the node is not a member.
    pub(crate) fn name(&self, id: u64) -> Option<&str> {
        self.0.get(&id).map(|member| member.record.name.as_str())
    }

    /// The same for an answer of the API.
    pub(crate) fn owned(&self, id: impl Into<Option<u64>>) -> Option<String> {
        self.name(id.into()?).map(str::to_owned)
    }

    /// The name of a node for use in a sentence.
    pub(crate) fn spoken(&self, id: u64) -> String {
        self.name(id).map_or_else(|| format!("node {id}, which is no member"), str::to_owned)
    }

    /// Finds a member by its name, or else by its id.
    pub(crate) fn find(&self, word: &str) -> Option<u64> {
        let named = self.0.values().find(|member| member.record.name == word);
        let by_id = || word.parse().ok().filter(|id| self.0.contains_key(id));
        named.map(|member| member.id).or_else(by_id)
    }

    /// All members with this name: there are two while one replaces the other.
    pub(crate) fn all_of(&self, name: &str) -> Vec<u64> {
        let named = self.0.values().filter(|member| member.record.name == name);
        named.map(|member| member.id).collect()
    }

    /// Whether there are no members, because the node is not in a cluster yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All names, for error messages that list the choices.
    pub(crate) fn all(&self) -> String {
        let mut names: Vec<_> = self.0.values().map(|member| member.record.name.as_str()).collect();
        names.sort_unstable();
        names.join(", ")
    }
}

#[cfg(test)]
impl MemberNames {
    /// Members with these ids and names.
    pub(crate) fn for_tests(members: &[(u64, &str)]) -> Self {
        let member = |(id, name): &(u64, &str)| {
            let record = mainstay_consensus::MemberRecord {
                name: (*name).to_owned(),
                folder_id: *id,
                ..Default::default()
            };
            (*id, MemberStatus { id: *id, record, voter: true, healthy: true })
        };
        Self(Arc::new(members.iter().map(member).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_takes_precedence_over_an_identical_id() {
        let names = MemberNames::for_tests(&[(11, "n1"), (12, "n2"), (13, "11")]);
        for (word, id) in [
            ("n2", Some(12)),
            ("12", Some(12)),
            ("11", Some(13)),
            ("14", None),
            ("", None),
            ("N1", None),
        ] {
            assert_eq!(names.find(word), id, "{word:?}");
        }
        assert_eq!(names.all(), "11, n1, n2");
        assert_eq!(names.spoken(14), "node 14, which is no member");
    }
}
