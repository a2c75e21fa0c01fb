//! The facts of a node of a release that states none.
//!
//! Such a node reports its alarms and its missing founders as sentences. This is the only place
//! that recognises a sentence; one that it does not know is shown as it is, without specific advice.

use mainstay_api::Fact;

use crate::{alarms, table::FactKind, view::NodeView};

/// How each alarm begins.
const ALARMS: [(&str, FactKind); 11] = [
    (alarms::FORKED, FactKind::Forked),
    (alarms::WITNESS_AWAY, FactKind::WitnessAway),
    (alarms::ROLE_UNPROVEN, FactKind::RoleUnproven),
    (alarms::NO_PERMIT, FactKind::NoPermit),
    (alarms::PRIMARY_YIELDS, FactKind::PrimaryYields),
    (alarms::SEPARATE_ARCHIVES, FactKind::SeparateArchives),
    (alarms::UNARCHIVED_WRITES, FactKind::UnarchivedWrites),
    (alarms::NO_STANDBY, FactKind::NoStandby),
    (alarms::PERMIT_EXPIRED, FactKind::PermitExpired),
    (alarms::STANDBY_BEHIND, FactKind::StandbyBehind),
    (alarms::PRIMARY_UNREPORTED, FactKind::PrimaryUnreported),
];

impl NodeView {
    /// The facts that the node has stated, or those that follow from its sentences.
    #[must_use]
    pub fn stated_facts(&self) -> Vec<Fact> {
        self.facts.clone().unwrap_or_else(|| {
            let alarms = self.site.iter().flat_map(|site| &site.alarms);
            alarms.map(|text| alarm(text)).chain(missing_founders(self)).collect()
        })
    }
}

fn alarm(text: &str) -> Fact {
    let known = ALARMS.iter().find(|(beginning, _kind)| text.starts_with(beginning));
    known.map_or(FactKind::SiteError, |(_beginning, kind)| *kind).fact(text)
}

fn missing_founders(view: &NodeView) -> impl Iterator<Item = Fact> {
    let trouble = view.cluster.node.trouble.as_deref();
    let list = trouble.and_then(|text| text.strip_prefix(alarms::WAITS_FOR_FOUNDERS));
    list.into_iter().flat_map(|list| list.split(", ")).filter_map(|entry| {
        let (name, peer_address) = entry.split_once('=')?;
        Some(FactKind::FounderMissing.fact(peer_address).about(name))
    })
}
