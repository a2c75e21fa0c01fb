//! Maps member ids to names, which users know better than ids.

use std::collections::BTreeMap;

use mainstay_consensus::Status;

/// The names of the current members.
#[derive(Debug, Clone)]
pub struct MemberNames(BTreeMap<u64, String>);

impl MemberNames {
    /// The names of the members in `status`.
    pub fn of(status: &Status) -> Self {
        status.members.values().map(|member| (member.id, member.record.name.as_str())).collect()
    }

    /// The name of a member; `None` if the node is not a member.
    pub fn name(&self, id: u64) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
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
        let by_id = || word.parse().ok().filter(|id| self.0.contains_key(id));
        self.all_of(word).first().copied().or_else(by_id)
    }

    /// All members with this name: there are two while one replaces the other.
    pub fn all_of(&self, name: &str) -> Vec<u64> {
        self.0.iter().filter(|(_id, known)| *known == name).map(|(id, _name)| *id).collect()
    }

    /// Whether there are no members, because the node is not in a cluster yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All names, for error messages that list the choices.
    pub fn all(&self) -> String {
        let mut names: Vec<_> = self.0.values().map(String::as_str).collect();
        names.sort_unstable();
        names.join(", ")
    }
}

impl<'a> FromIterator<(u64, &'a str)> for MemberNames {
    fn from_iter<T: IntoIterator<Item = (u64, &'a str)>>(members: T) -> Self {
        Self(members.into_iter().map(|(id, name)| (id, name.to_owned())).collect())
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
