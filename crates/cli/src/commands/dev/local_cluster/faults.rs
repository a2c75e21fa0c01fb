//! The file of faults that the nodes of a development cluster follow, and what each fault puts there.

use std::{
    fs::{self, File},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context as _;
use mainstay_node::fault_injection::{
    InjectedFault, InjectedFaults, LinkEffect, LinkFault, Party, READ_INTERVAL,
};
use mainstay_tools::scenario::{Fault, LinkEnd};

use super::layout::{DevClusterLayout, write_whole};
use crate::output::format::show_ms;

/// The faults that real processes can have.
pub(super) const PLAYABLE: [Fault; 15] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::DropIncoming,
    Fault::DropOutgoing,
    Fault::Bridge,
    Fault::Hold,
    Fault::Delay,
    Fault::Bandwidth,
    Fault::SlowConnect,
    Fault::DropLarge,
    Fault::Undialable,
    Fault::ClientPartition,
    Fault::ClientDelay,
    Fault::StoreOutage,
];

/// The time after which every running node has read a change.
pub(super) const TAKES_EFFECT_WITHIN: Duration = READ_INTERVAL.saturating_mul(3);

const DELAY_MS_MAX: u64 = 60_000;

/// Why a fault would change nothing.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoEffect {
    #[error("none of its nodes runs")]
    NotRunning,
    #[error("it affects no link: too few nodes are beside its own, or a bridge has several")]
    TooFewNodes,
    #[error("a delay is between 1ms and 60s, and a number without a unit means seconds")]
    Delay,
}

pub(super) fn file(directory: &Path) -> PathBuf {
    directory.join("faults.json")
}

/// Writes the file without a fault, before the nodes start.
pub(super) fn reset(layout: &DevClusterLayout, distances: Vec<LinkFault>) -> anyhow::Result<()> {
    let addresses = layout.nodes.iter().flat_map(|node| {
        [&node.client_addr, &node.peer_addr].map(|address| (address.clone(), node.name.clone()))
    });
    let faults = InjectedFaults { addresses: addresses.collect(), distances, faults: Vec::new() };
    write_whole(&file(&layout.directory), &faults)
}

/// Changes the active faults. Commands that run at the same time take turns.
pub(super) fn change<T>(
    directory: &Path,
    change: impl FnOnce(&mut Vec<InjectedFault>) -> T,
) -> anyhow::Result<T> {
    let file = file(directory);
    let read = || format!("read {}", file.display());
    let lock = File::create(file.with_extension("lock")).with_context(read)?;
    lock.lock().with_context(read)?;
    let mut faults: InjectedFaults =
        serde_json::from_slice(&fs::read(&file).with_context(read)?).with_context(read)?;
    let result = change(&mut faults.faults);
    write_whole(&file, &faults)?;
    Ok(result)
}

/// Notes that the process of `name` has ended, and so is no longer paused.
pub(super) fn forget_pause(directory: &Path, name: &str) -> anyhow::Result<()> {
    change(directory, |faults| {
        faults.retain_mut(|fault| {
            let Some(at) = fault.paused.iter().position(|paused| paused == name) else {
                return true;
            };
            fault.paused.remove(at);
            fault.description = format!("pause of {}", fault.paused.join(", "));
            !fault.paused.is_empty()
        });
    })
}

/// The entry for `fault` on the nodes `group`, which are among `all`. If they are all nodes, each is
/// cut off from the others. `by` is the fault's amount, in its unit.
pub(super) fn injected(
    fault: Fault,
    group: &[String],
    all: &[String],
    by: RangeInclusive<u64>,
) -> Result<InjectedFault, NoEffect> {
    let is_delay = matches!(fault, Fault::Delay | Fault::ClientDelay);
    if group.is_empty() {
        return Err(NoEffect::NotRunning);
    }
    if is_delay && !(1..=DELAY_MS_MAX).contains(by.end()) {
        return Err(NoEffect::Delay);
    }
    let mut description = format!("{fault} of {}", group.join(", "));
    let amount = *by.end();
    if is_delay {
        let up_to = if by.start() == by.end() { "" } else { "up to " };
        description.push_str(&format!(" by {up_to}{}", show_ms(amount)));
    } else if let Some(shown) = fault.show_amount(&(amount.cast_signed()..=amount.cast_signed())) {
        description.push_str(&format!(" ({shown})"));
    }
    let effect = match fault {
        Fault::Delay | Fault::ClientDelay => LinkEffect::Delay(by),
        Fault::Bandwidth => LinkEffect::Bandwidth(amount),
        Fault::SlowConnect => LinkEffect::SlowConnect(amount),
        Fault::DropLarge => LinkEffect::DropLarge(amount),
        Fault::Undialable => LinkEffect::Undialable,
        _ => LinkEffect::Cut,
    };
    if matches!(fault, Fault::Kill | Fault::Pause) {
        let paused = if fault == Fault::Pause { group.to_vec() } else { Vec::new() };
        return Ok(InjectedFault { description, paused, ..Default::default() });
    }
    let numbers = |names: &[String]| -> Vec<u32> {
        (0..)
            .zip(all)
            .filter(|(_node, name)| names.contains(name))
            .map(|(node, _name)| node)
            .collect()
    };
    let party = |end| match end {
        LinkEnd::Node(node) => Party::Node(all[node as usize].clone()),
        LinkEnd::Clients => Party::Clients,
        LinkEnd::Store => Party::Store,
    };
    let link = |(from, to)| LinkFault { from: party(from), to: party(to), effect: effect.clone() };
    let links: Vec<_> = fault.links(&numbers(group), &numbers(all)).into_iter().map(link).collect();
    if links.is_empty() {
        return Err(NoEffect::TooFewNodes);
    }
    Ok(InjectedFault { description, links, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The links of a fault among n1 to n3, as "12" for that from n1 to n2.
    fn links(fault: Fault, group: &[&str]) -> String {
        let names =
            |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let injected = injected(fault, &names(group), &names(&["1", "2", "3"]), 5..=5);
        let show = |party: Party| match party {
            Party::Node(name) => name,
            Party::Clients => "c".to_owned(),
            Party::Store => "s".to_owned(),
        };
        let links = injected.expect("has an effect").links.into_iter();
        links.map(|link| show(link.from) + &show(link.to)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_fault_concerns_its_links_once() {
        assert_eq!(links(Fault::Partition, &["1", "2"]), "13 23 31 32");
        assert_eq!(links(Fault::Delay, &["1", "2", "3"]), "12 13 21 23 31 32");
        assert_eq!(links(Fault::DropIncoming, &["1"]), "21 31");
        assert_eq!(links(Fault::DropOutgoing, &["1"]), "12 13");
        assert_eq!(links(Fault::Undialable, &["1"]), "21 31");
        assert_eq!(links(Fault::Bandwidth, &["1"]), "12 13 21 31");
        assert_eq!(links(Fault::Bridge, &["2"]), "13 31");
        assert_eq!(links(Fault::ClientPartition, &["2"]), "2c c2");
        assert_eq!(links(Fault::StoreOutage, &["2"]), "2s");
    }

    #[test]
    fn a_sole_node_cannot_be_partitioned() {
        let sole = ["n1".to_owned()];
        assert_eq!(injected(Fault::Partition, &sole, &sole, 0..=0), Err(NoEffect::TooFewNodes));
    }
}
