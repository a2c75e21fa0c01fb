//! The checks of measurements against their [`thresholds`].
//!
//! Each check yields a condition for each of its subjects, which has [`Severity::Ok`] if it passes.

use std::collections::BTreeSet;

use mainstay_api::{
    Backup, CertificateReport, Election, ElectionCause, FormatReport, NodeReport, PeerReport,
};

use super::Observation;
use crate::{
    condition::{Condition, DoctorCheck},
    deployment::{Deployment, MemberState, Site},
    state::Severity,
    text::count,
    thresholds,
};

const FULL_DISK: &str = "runbook/full-disk.md";
const ROLLING_UPGRADE: &str = "operate/members.md#restarts-and-upgrades";
const SLOW_DISK: &str = "runbook/slow-disk.md";

/// The subject of a check of a whole cluster: its label if there are several, or else nothing.
pub(super) fn subject(deployment: &Deployment, site: &Site) -> String {
    let clusters = deployment.responding_sites().count();
    if clusters > 1 { site.label() } else { String::new() }
}

/// The results of all checks.
pub(super) fn conditions(nodes: &[&Observation], deployment: &Deployment) -> Vec<Condition> {
    if nodes.is_empty() {
        return Vec::new();
    }
    let mut conditions = vec![versions(nodes), clocks(nodes)];
    for site in deployment.responding_sites() {
        let mut nodes = nodes.to_vec();
        nodes.retain(|observed| observed.view.cluster.cluster_id == site.cluster_id);
        let of_cluster = [formats(&nodes), Some(elections(&nodes, deployment.now_ms)), lag(&nodes)];
        let subject = subject(deployment, site);
        conditions.extend(of_cluster.into_iter().flatten().map(|result| result.about(&subject)));
        for observed in nodes {
            let links = observed.node.peers.iter().filter_map(|peer| link(observed, peer, site));
            conditions.extend(links.map(|result| result.about(&observed.name())));
        }
    }
    for observed in nodes {
        let of_node = [sync(observed), space(observed), quota(observed), scheduling(observed)];
        let of_node = of_node.into_iter().chain(certificates(&observed.node));
        conditions.extend(of_node.map(|result| result.about(&observed.name())));
    }
    let backups = || nodes.iter().map(|node| (node.name(), &node.view.backup));
    // All nodes share the archive, so its worst result stands for the others.
    let archives = backups()
        .filter_map(|(name, backup)| Some((archive(backup)?.about(&name), backup.archives)));
    let worst = archives.max_by_key(|(result, writes)| (result.severity, *writes));
    conditions.extend(worst.map(|(result, _writes)| result));
    conditions.extend(encryption(backups()));
    conditions
}

fn versions(nodes: &[&Observation]) -> Condition {
    let versions: BTreeSet<&str> =
        nodes.iter().map(|observed| observed.node.version.as_str()).collect();
    let versions = versions.into_iter().collect::<Vec<_>>();
    if let [version] = versions[..] {
        return DoctorCheck::Version.result(Severity::Ok, format!("all run {version}"));
    }
    let found = format!("versions {} run together", versions.join(" and "));
    let result = DoctorCheck::Version.result(Severity::Warning, found);
    result.advise("finish the upgrade", "", ROLLING_UPGRADE)
}

/// Whether every node supports the format in force, and which nodes prevent a newer one.
fn formats(nodes: &[&Observation]) -> Option<Condition> {
    let known: Vec<(&Observation, &FormatReport)> =
        nodes.iter().map(|observed| (*observed, &observed.node.formats)).collect();
    let in_force = known.iter().map(|(_observed, formats)| formats.in_force).max()?;
    let newest = known.iter().map(|(_observed, formats)| formats.newest).max()?;
    let behind: Vec<String> = known
        .iter()
        .filter(|(_observed, formats)| !(formats.oldest..=formats.newest).contains(&in_force))
        .map(|(observed, _formats)| observed.name())
        .collect();
    let held_up = known.iter().find_map(|(_observed, formats)| formats.held_up.as_ref());
    let result = |severity, detail: &str| {
        DoctorCheck::Format.result(severity, format!("format {in_force} is in force{detail}"))
    };
    Some(if !behind.is_empty() {
        let detail = format!(", and {} cannot follow it", behind.join(", "));
        let advice = "start these nodes with the version that the others run";
        result(Severity::Critical, &detail).advise(advice, "", ROLLING_UPGRADE)
    } else if let Some(held) = held_up {
        let detail = format!(
            "; {} holds format {} up, for {} min under this leader",
            held.by.join(", "),
            held.newest,
            (held.for_ms / 60_000.0).floor(),
        );
        let advice = "finish the upgrade, or remove members that do not come back";
        result(Severity::Warning, &detail).advise(advice, "", ROLLING_UPGRADE)
    } else if newest > in_force {
        let detail = format!(", and not all nodes know {newest}");
        result(Severity::Warning, &detail).advise("finish the upgrade", "", ROLLING_UPGRADE)
    } else {
        result(Severity::Ok, ", which is the newest")
    })
}

/// The minimum difference between the wall clocks of the nodes, given the error of each
/// measurement.
fn clocks(nodes: &[&Observation]) -> Condition {
    let mut apart_ms = 0;
    let mut found = "no two wall clocks are measurably apart".to_owned();
    for one in nodes {
        for other in nodes {
            let between = one.clock.offset_ms.saturating_sub(other.clock.offset_ms);
            let doubt = one.clock.uncertainty_ms.saturating_add(other.clock.uncertainty_ms);
            let at_least = u64::try_from(between).unwrap_or(0).saturating_sub(doubt);
            if at_least > apart_ms {
                apart_ms = at_least;
                found =
                    format!("{} is at least {apart_ms} ms ahead of {}", one.name(), other.name());
            }
        }
    }
    let advice = "synchronise the clocks (NTP): nothing in the store depends on them, but log lines \
                  and backups are told apart by them";
    let severity = thresholds::CLOCK_DIFFERENCE_MS.judge(apart_ms);
    DoctorCheck::Clock.result(severity, found).advise(advice, "", "")
}

/// Whether a failure caused this change of leader. The first election of a cluster changes none.
pub(super) fn is_unplanned(election: &Election) -> bool {
    match election.cause() {
        ElectionCause::NoLeader => election.previous.is_some(),
        ElectionCause::Operator | ElectionCause::Shutdown | ElectionCause::PreferredZone => false,
        _ => true,
    }
}

/// The unplanned changes of leader in the last 15 minutes.
fn elections(nodes: &[&Observation], now_ms: u64) -> Condition {
    let counts = |election: &&Election| {
        let age_ms = now_ms.saturating_sub(election.at_ms);
        age_ms < thresholds::ELECTIONS_PERIOD_MS && is_unplanned(election)
    };
    let detectors = nodes.iter().filter_map(|observed| observed.view.detector.as_ref());
    let recent = detectors.map(|detector| detector.elections.iter().filter(counts).count());
    let changes = recent.max().unwrap_or(0);
    let found = format!("{} of leader in 15 min", count(changes, "unplanned change"));
    let advice = "`mainstay detector` says why each was held: a disk, a link or a busy machine";
    let severity = thresholds::UNPLANNED_ELECTIONS.judge(changes);
    DoctorCheck::Elections.result(severity, found).advise(advice, "", SLOW_DISK)
}

fn sync(observed: &Observation) -> Condition {
    let disk = &observed.node.disk;
    let advice = "give the data directory a faster disk of its own";
    if disk.oldest_sync_ms >= thresholds::STALLED_SYNC_MS {
        let found = format!("its disk has not answered for {:.0} ms", disk.oldest_sync_ms);
        return DoctorCheck::Sync.result(Severity::Critical, found).advise(advice, "", SLOW_DISK);
    }
    let Some(p99_ms) = disk.sync_p99_ms else {
        return DoctorCheck::Sync.result(Severity::Ok, "nothing was synced yet");
    };
    let found = format!("a sync takes up to {p99_ms:.1} ms (p99 of the last 1,000)");
    let severity = thresholds::SYNC_MS.judge(p99_ms);
    let is_busy = scheduling(observed).severity != Severity::Ok;
    if severity != Severity::Ok && is_busy {
        let advice =
            "that includes the wait for a processor; check the disk once they are less busy";
        return DoctorCheck::Sync.result(Severity::Warning, found).advise(advice, "", "");
    }
    DoctorCheck::Sync.result(severity, found).advise(advice, "", SLOW_DISK)
}

fn space(observed: &Observation) -> Condition {
    let disk = &observed.node.disk;
    let result = |severity, found: &str, advice| {
        DoctorCheck::Disk.result(severity, found).advise(advice, "", FULL_DISK)
    };
    let advice = "make room, or move the directory to a larger disk";
    let Some(free_bytes) = disk.free_bytes else {
        return result(Severity::Warning, "the free space is unknown", advice);
    };
    let found = format!("{} MiB are free", free_bytes >> 20);
    if disk.reserve_in_use {
        let advice =
            "make room in bytes (df) and inodes (df -i), or move the directory to a larger disk";
        return result(Severity::Critical, &format!("{found}; the reserve is in use"), advice);
    }
    result(thresholds::of_free_space(free_bytes, observed.node.store.bytes), &found, advice)
}

fn quota(observed: &Observation) -> Condition {
    let store = &observed.node.store;
    let percent = store.bytes.saturating_mul(100) / store.quota_bytes.max(1);
    let found =
        format!("{percent} % of {} MiB, {}", store.quota_bytes >> 20, count(store.keys, "key"));
    let advice = "delete what is not needed, then compact, or raise quota_bytes";
    let severity = if store.full {
        Severity::Critical
    } else if store.warning {
        Severity::Warning
    } else {
        Severity::Ok
    };
    DoctorCheck::Quota.result(severity, found).advise(advice, "", FULL_DISK)
}

fn scheduling(observed: &Observation) -> Condition {
    let detector = observed.view.detector.as_ref();
    let late_ms = detector.map_or(0.0, |detector| detector.node.scheduling_lag_ms);
    let found = format!("its timers are {late_ms:.1} ms late");
    let advice = "the machine is too busy: give the node processors of its own";
    let severity = thresholds::SCHEDULING_LAG_MS.judge(late_ms);
    DoctorCheck::Processor.result(severity, found).advise(advice, "", "")
}

/// The round-trip time to a peer, or that the node does not hear the peer although both are up.
fn link(observed: &Observation, peer: &PeerReport, site: &Site) -> Option<Condition> {
    let to = peer.name.clone().unwrap_or_else(|| peer.id.to_string());
    if peer.healthy {
        let found = format!("{:.1} ms to {to} and back", peer.round_trip_ms);
        let advice = "unless the machines are too busy, bring the nodes closer to each other";
        let severity = thresholds::ROUND_TRIP_MS.judge(peer.round_trip_ms);
        let result = DoctorCheck::Link.result(severity, found);
        return Some(result.advise(advice, "", SLOW_DISK));
    }
    let is_up =
        |id| site.member(id).is_some_and(|it| it.state == MemberState::Up && !it.has_just_started);
    if site.leader.is_some() && !(is_up(peer.id) && is_up(observed.node.id)) {
        // The diagnosis has a condition for that member.
        return None;
    }
    let advice = "repair the network between their peer addresses";
    let result = DoctorCheck::Link.result(Severity::Critical, format!("does not hear {to}"));
    Some(result.advise(advice, "", "runbook/failing-link.md"))
}

/// Which node lags behind the most.
fn lag(nodes: &[&Observation]) -> Option<Condition> {
    let committed = nodes.iter().map(|node| node.view.cluster.node.committed_index).max()?;
    let behind =
        |node: &Observation| committed.saturating_sub(node.view.cluster.node.applied_index);
    let last = nodes.iter().max_by_key(|node| behind(node))?;
    let found = match behind(last) {
        0 => "no node is behind".to_owned(),
        1 => format!("{} is 1 entry behind", last.name()),
        entries => format!("{} is {entries} entries behind", last.name()),
    };
    let advice = "it catches up if its disk and link work; `mainstay status` shows how fast";
    let severity = thresholds::LAG_ENTRIES.judge(behind(last));
    Some(DoctorCheck::Lag.result(severity, found).advise(advice, "", ""))
}

/// A result for each certificate that a node presents or trusts; none without TLS.
fn certificates(node: &NodeReport) -> impl Iterator<Item = Condition> {
    node.certificates.iter().map(|certificate| {
        let what = format!("the certificate for {}s", certificate.listener);
        let result = expiry(&what, certificate, node.wall_clock_ms);
        result.advise(
            "replace it in its file, which needs no restart",
            "",
            "runbook/certificates.md",
        )
    })
}

/// The result for the certificate with which the caller logs in.
pub(super) fn own_certificate(certificate: &CertificateReport, now_ms: u64) -> Condition {
    let result = expiry("your own certificate", certificate, now_ms);
    result.advise("have it issued again, because it is your login", "", "runbook/certificates.md")
}

fn expiry(what: &str, certificate: &CertificateReport, now_ms: u64) -> Condition {
    let left_ms = certificate.expires_at_ms.saturating_sub(now_ms);
    // It may be one of the chain or an authority, which only the name tells.
    let which = certificate.name.as_deref().unwrap_or("no name").escape_debug();
    let found = match left_ms / thresholds::DAY_MS {
        _ if left_ms == 0 => format!("{what} has expired ({which})"),
        days => format!("{what} expires in {} ({which})", count(days, "day")),
    };
    DoctorCheck::Certificate.result(thresholds::of_certificate(left_ms), found)
}

/// The result for the archive as one node sees it; `None` if it has no archive, or the archive has a
/// successor.
fn archive(backup: &Backup) -> Option<Condition> {
    let place = backup.archive.as_ref().filter(|_place| backup.successor.is_none())?;
    let unreachable = |severity, found: String| {
        let result = DoctorCheck::Archive.result(severity, found);
        result.advise("see mainstay backup status", "", "runbook/archive-unreachable.md")
    };
    Some(if let Some(trouble) = backup.trouble.clone() {
        let is_lost = backup.gaps > 0 && backup.newest.is_none();
        let is_critical = backup.lag_ms > thresholds::ARCHIVE_LAG_MS || is_lost;
        unreachable(if is_critical { Severity::Critical } else { Severity::Warning }, trouble)
    } else if backup.gaps > 0 {
        let found = format!("{place} has gaps from outages or lost objects: {}", backup.gaps);
        let result = DoctorCheck::Archive.result(Severity::Warning, found);
        result.advise("see the log of the node", "", "operate/archive.md")
    } else if backup.newest.is_none() && !backup.earlier.is_empty() {
        let found = format!("{place} can be restored only up to the last change of roles so far");
        unreachable(Severity::Notice, found)
    } else if backup.newest.is_none() && backup.audit_age_ms.is_none() {
        unreachable(
            Severity::Warning,
            format!("what can be restored from {place} is not known yet"),
        )
    } else if backup.newest.is_none() {
        unreachable(Severity::Warning, format!("nothing can be restored from {place} yet"))
    } else {
        DoctorCheck::Archive.result(Severity::Ok, format!("archived to {place}"))
    })
}

const ENCRYPTION: &str = "operate/archive.md#encryption";

/// The name by which a node reports the entry of its key file that stands for no encryption.
const CLEAR_ENTRY: &str = "clear";

/// The entries of a node's key file. A node that reports none does not encrypt.
fn entries(backup: &Backup) -> Vec<&str> {
    let entries = backup.keys.iter().map(String::as_str);
    if backup.keys.is_empty() { vec![CLEAR_ENTRY] } else { entries.collect() }
}

/// The result for all nodes, each with its name; `None` if none has an archive.
fn encryption<'a>(nodes: impl Iterator<Item = (String, &'a Backup)>) -> Option<Condition> {
    let nodes = nodes.filter(|(_name, backup)| backup.archive.is_some());
    let nodes: Vec<_> = nodes.map(|(name, backup)| (name, entries(backup))).collect();
    let key = nodes.first()?.1[0];
    for (writer, written) in nodes.iter().map(|(name, entries)| (name, entries[0])) {
        if let Some((reader, _)) = nodes.iter().find(|(_, entries)| !entries.contains(&written)) {
            let found =
                format!("its key file lacks the entry {written}, with which {writer} writes");
            let advice = "give every node the same archive_key_file and restart it";
            let result = DoctorCheck::Encryption.result(Severity::Critical, found).about(reader);
            return Some(result.advise(advice, "", ENCRYPTION));
        }
    }
    if nodes.iter().any(|(_name, entries)| entries[0] == CLEAR_ENTRY) {
        let found = "the archive holds values and password hashes in the clear";
        let advice = "make a key with mainstay backup key new FILE, and set archive_key_file";
        return Some(
            DoctorCheck::Encryption.result(Severity::Warning, found).advise(advice, "", ENCRYPTION),
        );
    }
    let mut found = format!("new objects of the archive are encrypted with the key {key}");
    if nodes.iter().any(|(_name, entries)| entries[0] != key) {
        found.push_str(" or another, during a rotation");
    }
    if nodes.iter().any(|(_name, entries)| entries.contains(&CLEAR_ENTRY)) {
        found.push_str("; objects in the clear are read too, without authentication");
    }
    Some(DoctorCheck::Encryption.result(Severity::Ok, found))
}

#[cfg(test)]
mod tests {
    use mainstay_api::BackupPoint;

    use super::*;

    #[test]
    fn a_failed_attempt_or_a_gap_warns_and_a_minute_of_lag_fails() {
        let newest = Some(BackupPoint { time_ms: 1, revision: Some(1), sequence: 1, log_index: 1 });
        let well = || Backup { archive: Some("/backup".to_owned()), newest, ..Backup::default() };
        let away = || Backup { trouble: Some("away".to_owned()), ..well() };
        for (backup, expected) in [
            (Backup::default(), None),
            (well(), Some(Severity::Ok)),
            (away(), Some(Severity::Warning)),
            (Backup { newest: None, ..well() }, Some(Severity::Warning)),
            (Backup { newest: None, gaps: 1, ..away() }, Some(Severity::Critical)),
            (Backup { gaps: 1, ..well() }, Some(Severity::Warning)),
            (Backup { lag_ms: 61_000.0, ..away() }, Some(Severity::Critical)),
        ] {
            assert_eq!(archive(&backup).map(|found| found.severity), expected, "{backup:?}");
        }
    }

    fn result(files: [&str; 2]) -> (Severity, String) {
        let backups = files.map(|file| Backup {
            archive: Some("/backup".to_owned()),
            keys: file.split_whitespace().map(str::to_owned).collect(),
            ..Backup::default()
        });
        let found = encryption(["n1", "n2"].map(str::to_owned).into_iter().zip(&backups));
        found
            .map(|found| (found.severity, format!("{} {}", found.subject, found.headline)))
            .unwrap()
    }

    #[test]
    fn a_clear_archive_warns_and_a_node_that_cannot_read_another_fails() {
        for (files, severity, words) in [
            (["clear", ""], Severity::Warning, "password hashes in the clear"),
            (["a clear", "clear a"], Severity::Warning, "password hashes in the clear"),
            (["a clear", "a clear"], Severity::Ok, "without authentication"),
            (["a b", "b a"], Severity::Ok, "rotation"),
            (["a clear", "clear"], Severity::Critical, "n2 its key file lacks the entry a"),
            (["a", "b a"], Severity::Critical, "n1 its key file lacks the entry b"),
        ] {
            let found = result(files);
            assert!(found.0 == severity && found.1.contains(words), "{files:?}: {found:?}");
        }
        assert!(encryption([("n1".to_owned(), &Backup::default())].into_iter()).is_none());
    }
}
