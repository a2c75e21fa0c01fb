//! The three sources of a node's protection settings. A later one overrides an earlier one:
//!
//! 1. the node's configuration,
//! 2. the settings that are stored in the cluster,
//! 3. changes of the running node, which last until its restart or until the cluster stores another
//!    value.

use std::collections::BTreeMap;

use super::protection::{Protection, ProtectionError};

/// Settings as text, by key.
pub(crate) type Entries = BTreeMap<String, String>;

#[derive(Debug, Clone, Default)]
pub(crate) struct ProtectionLayers {
    pub(crate) configured: Protection,
    stored: Entries,
    temporary: Entries,
}

impl ProtectionLayers {
    /// The settings in force.
    pub(crate) fn combined(&self) -> Protection {
        let mut protection = self.configured.clone();
        for (key, value) in self.stored.iter().chain(&self.temporary) {
            // Each was valid where it was set. One that only a later version knows has no effect
            // here.
            let _unknown = protection.set(key, value);
        }
        protection
    }

    /// The keys whose value in force is the stored one.
    pub(crate) fn stored_keys(&self) -> Vec<String> {
        self.stored.keys().filter(|key| !self.temporary.contains_key(*key)).cloned().collect()
    }

    /// Takes the settings that the cluster stores now; returns whether they have changed.
    pub(crate) fn follow(&mut self, stored: Entries) -> bool {
        self.temporary.retain(|key, _value| self.stored.get(key) == stored.get(key));
        std::mem::replace(&mut self.stored, stored) != self.stored
    }

    /// These layers with `changes` of the running node. If those `are_stored`, the node keeps only
    /// what describes its machine, and follows the cluster in the others. The value `default` takes
    /// back only the node's own change.
    pub(crate) fn changed(
        &self,
        changes: &Entries,
        are_stored: bool,
    ) -> Result<Self, ProtectionError> {
        let (mut next, mut checked) = (self.clone(), self.combined());
        for (key, value) in changes {
            checked.set(key, value)?;
            if value == "default" || (are_stored && !Protection::is_of_node(key)) {
                next.temporary.remove(key);
            } else {
                next.temporary.insert(key.clone(), value.clone());
            }
        }
        checked.check().and(next.combined().check()).map(|()| next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::protection::tests::protection;

    fn entries(text: &str) -> Entries {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn rate(layers: &ProtectionLayers) -> String {
        layers.combined().entries()["client_rate"].clone()
    }

    #[test]
    fn the_latest_change_of_a_setting_is_in_force_and_the_configuration_applies_without_one() {
        let mut layers = ProtectionLayers {
            configured: protection("client_rate=1").unwrap(),
            ..Default::default()
        };
        assert!(layers.follow(entries("client_rate=2")));
        assert_eq!((rate(&layers), layers.stored_keys()), ("2".into(), vec!["client_rate".into()]));

        layers = layers.changed(&entries("client_rate=3"), false).unwrap();
        assert!(layers.follow(entries("client_rate=2 user_rate.ann=7")));
        assert_eq!(
            (rate(&layers), layers.stored_keys()),
            ("3".into(), vec!["user_rate.ann".into()])
        );
        assert_eq!(rate(&layers.changed(&entries("client_rate=2"), true).unwrap()), "2");

        assert_eq!(rate(&layers.changed(&entries("client_rate=default"), false).unwrap()), "2");

        layers.follow(entries("client_rate=4"));
        assert_eq!(rate(&layers), "4");
        layers.follow(Entries::new());
        assert_eq!(rate(&layers), "1");
        assert_eq!(rate(&layers.changed(&entries("client_rate=default"), false).unwrap()), "1");
    }
}
