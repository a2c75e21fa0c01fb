//! Maps member ids to names, which users know better than ids.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_consensus::Status;

/// The names of the current members.
#[derive(Debug, Clone)]
pub struct MemberNames {
    names: BTreeMap<u64, String>,
    learners: BTreeSet<u64>,
}

impl MemberNames {
    /// The names of the members in `status`.
    pub fn of(status: &Status) -> Self {
        let members = || status.members.values();
        let names: Self = members().map(|it| (it.id, it.record.name.as_str())).collect();
        names.with_learners(members().filter(|member| !member.voter).map(|member| member.id))
    }

    /// Sets the members that have no vote.
    #[must_use]
    pub fn with_learners(self, learners: impl IntoIterator<Item = u64>) -> Self {
        Self { learners: learners.into_iter().collect(), ..self }
    }

    /// Whether this member has no vote.
    pub fn is_learner(&self, id: u64) -> bool {
        self.learners.contains(&id)
    }

    /// The name of a member; `None` if the node is not a member.
    pub fn name(&self, id: u64) -> Option<&str> {
        self.names.get(&id).map(String::as_str)
    }

    /// The same for a response of the API.
    pub fn owned(&self, id: impl Into<Option<u64>>) -> Option<String> {
        self.name(id.into()?).map(str::to_owned)
    }

    /// The name of a node for use in a sentence.
    pub fn display_name(&self, id: u64) -> String {
        self.name(id).map_or_else(|| format!("node {id}, which is no member"), str::to_owned)
    }

    /// Finds a member by its name, or else by its id.
    pub fn find(&self, word: &str) -> Option<u64> {
        let by_id = || word.parse().ok().filter(|id| self.names.contains_key(id));
        self.all_of(word).first().copied().or_else(by_id)
    }

    /// All members with this name: there are two while one replaces the other.
    pub fn all_of(&self, name: &str) -> Vec<u64> {
        self.names.iter().filter(|(_id, known)| *known == name).map(|(id, _name)| *id).collect()
    }

    /// Whether there are no members, because the node is not in a cluster yet.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// All names, for error messages that list the choices.
    pub fn all(&self) -> String {
        let mut names: Vec<_> = self.names.values().map(String::as_str).collect();
        names.sort_unstable();
        names.join(", ")
    }
}

impl<'a> FromIterator<(u64, &'a str)> for MemberNames {
    fn from_iter<T: IntoIterator<Item = (u64, &'a str)>>(members: T) -> Self {
        let names = members.into_iter().map(|(id, name)| (id, name.to_owned())).collect();
        Self { names, learners: BTreeSet::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_takes_precedence_over_an_identical_id() {
        let names = MemberNames::from_iter([(11, "n1"), (12, "n2"), (13, "11")]);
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
        assert_eq!(names.display_name(14), "node 14, which is no member");
    }
}
