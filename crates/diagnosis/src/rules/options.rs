//! The rule about options that differ from what is in force.

use std::collections::BTreeMap;

use mainstay_api::OptionDifference;

use crate::{
    condition::Condition,
    deployment::Site,
    state::{Severity, State},
    text::{agree, list},
};

/// One condition for the members that cannot lead, or else for those whose options only differ.
pub(super) fn conditions(site: &Site) -> Option<Condition> {
    let mut by_member: BTreeMap<&str, &[OptionDifference]> = BTreeMap::new();
    for member in &site.members {
        let differences = site.warnings.get(&member.id).map(|warnings| &warnings.options[..]);
        by_member.extend(differences.filter(|it| !it.is_empty()).map(|it| (&*member.name, it)));
    }
    let all = || by_member.iter().flat_map(|(name, all)| all.iter().map(move |it| (*name, it)));
    let (_name, first) = all().find(|(_name, it)| it.prevents_leading).or_else(|| all().next())?;
    let is_named = |all: &[OptionDifference]| {
        !first.prevents_leading || all.iter().any(|it| it.prevents_leading)
    };
    let names: Vec<&str> =
        by_member.iter().filter(|(_name, all)| is_named(all)).map(|(name, _all)| *name).collect();
    let (who, its) = (list(names.iter().copied()), agree(names.len(), "its", "their"));
    let leader = site.leader.and_then(|id| site.member(id));
    let leads = leader.is_some_and(|leader| names.contains(&leader.name.as_str()));
    let (severity, headline, effect) = if !first.prevents_leading {
        (Severity::Notice, format!("Options of {who} differ from the cluster's"), None)
    } else if leads && site.read_only.is_some() {
        let headline = format!("No voter can use the archive: the options of {who} do not suffice");
        (Severity::Critical, headline, Some("Nothing is archived, and writes are refused."))
    } else {
        let effect = "Such a node leads only if no other can, and archives nothing.";
        (
            Severity::Warning,
            format!("{who} cannot use the archive with {its} options"),
            Some(effect),
        )
    };
    let condition = Condition::new(State::OptionsDiffer, severity, headline)
        .at(site)
        .with_all(all().map(|(name, difference)| sentence(name, difference)))
        .with_all(effect.map(str::to_owned));
    let advice = format!("Start {who} with the values in force. {}", first.remedy);
    Some(condition.advise(advice, "", "reference/options.md"))
}

fn sentence(
    name: &str,
    OptionDifference { option, own, in_force, .. }: &OptionDifference,
) -> String {
    let own = own.as_ref().map_or(format!("no {option}"), |own| format!("{option} = {own}"));
    format!("{name} has {own}; in force is {}.", in_force.as_deref().unwrap_or("none"))
}
