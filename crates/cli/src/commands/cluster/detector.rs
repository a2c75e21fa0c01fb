//! `mainstay detector`: shows the failure detector's state on one node, and the reasons of the last
//! elections.

use clap::Args;
use mainstay_client::{
    Client, Election, ElectionCause, FailureDetector, OwnReading, PeerReading, ScoreReason, Times,
};

use crate::{
    exit::Exit,
    output::{
        Output,
        format::show_time,
        stdio,
        table::{Table, or_dash},
    },
};

/// What the columns of the tables mean.
const LEGEND: &str = "
PHI grows while a peer is silent; at its LIMITS the peer is suspected, then counts as failed.
Times are in ms. SILENCE, PRE-VOTE, VOTE and READY are the phases of an election; - is not measured.
";

#[derive(Debug, Args)]
pub(crate) struct DetectorArguments {
    /// The number of elections to show
    #[arg(long, env = "MAINSTAY_LIMIT", default_value_t = 20, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000))]
    limit: u32,
    /// On a terminal, also show the phases of each election, and how the node judges its peers
    #[arg(short, long, env = "MAINSTAY_VERBOSE")]
    verbose: bool,
}

pub(crate) async fn run(
    arguments: &DetectorArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut detector = client.failure_detector(arguments.limit).await?.value;
    if output != Output::Json {
        detector.peers.sort_by(|one, other| one.name.cmp(&other.name));
    }
    let text = match output {
        Output::Simple | Output::Json => lines(&detector),
        Output::Table if output.is_brief(arguments.verbose) => {
            elections_table(&detector.elections, false)
        }
        Output::Table => {
            let times =
                detector.times.as_ref().map(|it| measured(&detector, it)).unwrap_or_default();
            let (own, peers) = (headline(&detector.node), peers_table(&detector));
            let elections = elections_table(&detector.elections, true);
            format!("{own}{times}\n{peers}\n{elections}{LEGEND}")
        }
    };
    stdio::show_text(output, &detector, &text)?;
    Ok(Exit::Done)
}

/// One line for this node, each peer and each election, with tabs between the columns.
fn lines(detector: &FailureDetector) -> String {
    let mut text = String::new();
    let mut line = |cells: &[String]| {
        text.push_str(&cells.join("\t"));
        text.push('\n');
    };
    let (node, times) = (&detector.node, detector.times.as_ref());
    line(&[
        "node".to_owned(),
        name(node.name.as_deref(), node.id),
        format!("leader={}", or_dash(node.leader.map(|id| name(node.leader_name.as_deref(), id)))),
        format!("score={}", node.score),
        format!("reason={}", node.reason),
        format!("lag_ms={}", tenths(node.scheduling_lag_ms)),
        format!("oldest_sync_ms={}", tenths(node.oldest_sync_ms)),
        format!("stall_budget_ms={}", tenths(node.stall_budget_ms)),
        format!("lease_ms={}", or_dash(times.map(|times| whole(times.lease_ms)))),
    ]);
    for peer in &detector.peers {
        line(&[
            "peer".to_owned(),
            name(peer.name.as_deref(), peer.id),
            peer.level.clone(),
            format!("phi={}", or_dash(peer.phi.map(tenths))),
            format!("suspect={}", tenths(peer.suspect_threshold)),
            format!("failed={}", tenths(peer.failed_threshold)),
            format!("mean_ms={}", tenths(peer.mean_ms)),
            format!("deviation_ms={}", tenths(peer.deviation_ms)),
            format!("pause_ms={}", tenths(peer.acceptable_pause_ms)),
            format!("silence_ms={}", tenths(peer.silence_ms)),
            format!("heartbeats={}", peer.heartbeats),
            format!("missed={}", peer.missed),
            format!("mistakes={}", peer.mistakes),
            format!("ignored={}", peer.ignored.total()),
            format!("oldest_sync_ms={}", tenths(peer.oldest_sync_ms)),
            format!("lag_ms={}", tenths(peer.scheduling_lag_ms)),
            format!("round_trip_ms={}", round_trip(times, peer)),
        ]);
    }
    for election in &detector.elections {
        line(&[
            "election".to_owned(),
            format!("term={}", election.term),
            format!("leader={}", name(election.leader_name.as_deref(), election.leader)),
            format!("previous={}", previous(election)),
            format!("at={}", show_time(election.at_ms)),
            format!("cause={}", election.cause),
            format!("silence_ms={}", or_dash(election.phases.silence_ms)),
            format!("pre_vote_ms={}", or_dash(election.phases.pre_vote_ms)),
            format!("vote_ms={}", or_dash(election.phases.vote_ms)),
            format!("ready_ms={}", or_dash(election.phases.ready_ms)),
            election.why.clone(),
        ]);
    }
    text
}

/// The leader, the node's own health, and the measurements behind it: a line each.
fn headline(node: &OwnReading) -> String {
    let leader = match node.leader {
        Some(id) => format!("{} leads", name(node.leader_name.as_deref(), id)),
        None => "no leader is known".to_owned(),
    };
    let health = match (node.score, node.reason()) {
        (0, _) => "its own timers and disk are on time".to_owned(),
        (score, ScoreReason::SchedulingLag) => {
            format!("its own timers are late (score {score} of 8)")
        }
        (score, ScoreReason::SyncAge) => format!("its own disk is slow (score {score} of 8)"),
        (score, ScoreReason::Alone) => {
            format!("it hears less than half of the others (score {score} of 8)")
        }
        (score, reason) => format!("it has a problem itself: {reason} (score {score} of 8)"),
    };
    format!(
        "as {} sees it; {leader}\n{health}\ntimers late by {} ms, oldest sync {} ms, stall budget {} ms\n",
        name(node.name.as_deref(), node.id),
        tenths(node.scheduling_lag_ms),
        tenths(node.oldest_sync_ms),
        tenths(node.stall_budget_ms),
    )
}

/// The lease and the round trips, as a line.
fn measured(detector: &FailureDetector, times: &Times) -> String {
    let mut text = format!("leader lease {} ms", whole(times.lease_ms));
    for peer in &detector.peers {
        let (to, ms) = (name(peer.name.as_deref(), peer.id), round_trip(Some(times), peer));
        text.push_str(&format!(", round trip to {to} {ms} ms"));
    }
    text + "\n"
}

fn round_trip(times: Option<&Times>, peer: &PeerReading) -> String {
    or_dash(times.and_then(|times| times.round_trip_ms(peer.id)).map(tenths))
}

/// LIMITS are the phi thresholds for suspect and failed; times are in milliseconds.
fn peers_table(detector: &FailureDetector) -> String {
    let limits = |peer: &PeerReading| {
        format!("{}/{}", tenths(peer.suspect_threshold), tenths(peer.failed_threshold))
    };
    let columns = Table::of(&detector.peers)
        .column("PEER", |peer| name(peer.name.as_deref(), peer.id))
        .column("LEVEL", |peer| &peer.level)
        .column("PHI", |peer| or_dash(peer.phi.map(tenths)))
        .column("LIMITS", limits)
        .column("MEAN", |peer| whole(peer.mean_ms))
        .column("DEV", |peer| whole(peer.deviation_ms))
        .column("PAUSE", |peer| whole(peer.acceptable_pause_ms))
        .column("SILENCE", |peer| whole(peer.silence_ms))
        .column("MISSED", |peer| peer.missed)
        .column("MISTAKES", |peer| peer.mistakes)
        .column("IGNORED", |peer| peer.ignored.total())
        .column("SYNC", |peer| whole(peer.oldest_sync_ms))
        .column("LAG", |peer| whole(peer.scheduling_lag_ms));
    columns.table().render()
}

/// The times of the phases are in milliseconds.
fn elections_table(elections: &[Election], shows_phases: bool) -> String {
    if elections.is_empty() {
        return "no elections are known\n".to_owned();
    }
    let mut columns = Table::of(elections)
        .column("TERM", |election| election.term)
        .column("LEADER", |election| name(election.leader_name.as_deref(), election.leader))
        .column("BEFORE", previous)
        .column("TIME", |election| show_time(election.at_ms))
        .column("WHY", reason);
    if shows_phases {
        columns = columns
            .column("SILENCE", |election| or_dash(election.phases.silence_ms))
            .column("PRE-VOTE", |election| or_dash(election.phases.pre_vote_ms))
            .column("VOTE", |election| or_dash(election.phases.vote_ms))
            .column("READY", |election| or_dash(election.phases.ready_ms));
    }
    columns.table().render()
}

/// The cause with its measured values, short enough for a column.
fn reason(election: &Election) -> String {
    let number = |of: &str| or_dash(election.numbers.get(of).copied().map(tenths));
    match election.cause() {
        ElectionCause::Silence => {
            format!("silence: phi {} > {}", number("phi"), number("threshold"))
        }
        ElectionCause::Stall => {
            format!("stall: {} > {} ms", number("oldest_sync_ms"), number("budget_ms"))
        }
        ElectionCause::Lag => format!("lag: {} ms", number("lag_ms")),
        other => other.as_str().replace('_', " "),
    }
}

fn previous(election: &Election) -> String {
    or_dash(election.previous.map(|id| name(election.previous_name.as_deref(), id)))
}

/// The name of a node, or its id in parentheses if it is no longer a member.
fn name(known: Option<&str>, id: u64) -> String {
    known.map_or_else(|| format!("({id})"), str::to_owned)
}

/// Formats with one decimal, which is omitted if it is zero.
fn tenths(number: f64) -> String {
    let text = format!("{number:.1}");
    text.strip_suffix(".0").map(str::to_owned).unwrap_or(text)
}

fn whole(number: f64) -> String {
    format!("{number:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_client::ElectionPhases;

    use std::collections::BTreeMap;

    use mainstay_client::IgnoredHeartbeats;

    fn peer(id: u64, name: Option<&str>) -> PeerReading {
        PeerReading {
            id,
            name: name.map(str::to_owned),
            level: "suspect".to_owned(),
            phi: Some(287.25),
            suspect_threshold: 12.0,
            failed_threshold: 24.0,
            score: 4,
            reason: "alone".to_owned(),
            mean_ms: 250.4,
            deviation_ms: 25.0,
            acceptable_pause_ms: 480.0,
            tail_scale_ms: 50.0,
            period_ms: 250.0,
            silence_ms: 123_456.7,
            oldest_sync_ms: 1_234.0,
            scheduling_lag_ms: 15.5,
            tail_share: 0.02,
            samples: 200,
            incarnation: 1,
            heartbeats: 1_000_000,
            missed: 12_345,
            mistakes: 12,
            ignored: IgnoredHeartbeats {
                duplicate: 1,
                reordered: 2,
                old_incarnation: 3,
                absurd: 4,
            },
        }
    }

    fn election(cause: &str, numbers: &[(&str, f64)]) -> Election {
        Election {
            term: 12_345,
            leader: 12,
            leader_name: Some("node-2".to_owned()),
            previous: Some(11),
            previous_name: Some("node-1".to_owned()),
            at_ms: 1_700_000_000_000,
            cause: cause.to_owned(),
            why: format!("because of {cause}"),
            numbers: numbers.iter().map(|(name, number)| ((*name).to_owned(), *number)).collect(),
            phases: ElectionPhases {
                silence_ms: Some(312),
                vote_ms: Some(6),
                ..Default::default()
            },
        }
    }

    fn detector() -> FailureDetector {
        FailureDetector {
            node: OwnReading {
                id: 11,
                name: Some("n1".to_owned()),
                leader: Some(12),
                leader_name: Some("n2".to_owned()),
                score: 0,
                reason: "well".to_owned(),
                scheduling_lag_ms: 0.24,
                oldest_sync_ms: 3.0,
                stall_budget_ms: 300.0,
                silent_peers: 0,
                local_pauses: 0,
                unknown_heartbeats: 0,
            },
            peers: vec![peer(12, Some("node-2")), peer(13, Some("node-3"))],
            elections: vec![
                election("silence", &[("phi", 8.25), ("threshold", 8.0)]),
                election("stall", &[("oldest_sync_ms", 1_234.0), ("budget_ms", 1_000.0)]),
            ],
            times: None,
        }
    }

    #[test]
    fn both_tables_fit_a_terminal_and_cut_nothing() {
        let mut detector = detector();
        let node = &mut detector.node;
        (node.score, node.reason) = (8, "alone".to_owned());
        (node.scheduling_lag_ms, node.oldest_sync_ms) = (12_345.6, 123_456.7);
        let text = headline(&detector.node)
            + &peers_table(&detector)
            + &elections_table(&detector.elections, true);
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert!(!text.contains('…'), "{text}");
        for part in
            ["node-3", "suspect", "287.2", "silence: phi 8.2 > 8", "2023-11-14T22:13:20Z", "312"]
        {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn the_headline_shows_the_leader_and_the_nodes_own_health() {
        let mut node = detector().node;
        assert_eq!(
            headline(&node),
            "as n1 sees it; n2 leads\nits own timers and disk are on time\ntimers late by 0.2 ms, \
             oldest sync 3 ms, stall budget 300 ms\n"
        );
        (node.leader, node.score, node.reason) = (None, 4, "alone".to_owned());
        let text = headline(&node);
        assert!(text.contains("no leader is known"), "{text}");
        assert!(text.contains("it hears less than half of the others (score 4 of 8)"), "{text}");
    }

    #[test]
    fn plain_lines_begin_with_their_subject() {
        let mut detector = detector();
        detector.peers = vec![PeerReading { phi: None, ..peer(13, None) }];
        detector.elections = vec![Election { previous: None, ..election("operator", &[]) }];
        detector.times.get_or_insert_default().lease_ms = 450.0;
        let text = lines(&detector);
        let lines: Vec<_> = text.lines().collect();
        assert!(
            lines[0].ends_with("\tlease_ms=450") && lines[1].ends_with("\tround_trip_ms=-"),
            "{text}"
        );
        assert!(lines[0].starts_with("node\tn1\tleader=n2\tscore=0\t"), "{text}");
        assert!(lines[1].starts_with("peer\t(13)\tsuspect\tphi=-\tsuspect=12\t"), "{text}");
        assert_eq!(
            lines[2],
            "election\tterm=12345\tleader=node-2\tprevious=-\tat=2023-11-14T22:13:20Z\t\
             cause=operator\tsilence_ms=312\tpre_vote_ms=-\tvote_ms=6\tready_ms=-\t\
             because of operator"
        );
    }

    #[test]
    fn a_cluster_without_elections_says_so() {
        assert_eq!(elections_table(&[], false), "no elections are known\n");
        let unknown = Election { numbers: BTreeMap::new(), ..election("lag", &[]) };
        assert_eq!(reason(&unknown), "lag: - ms");
        assert_eq!(reason(&election("no_leader", &[])), "no leader");
    }
}
