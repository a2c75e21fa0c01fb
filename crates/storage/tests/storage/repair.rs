//! The survey of a damaged directory, and its repair with entries from elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use mainstay_storage::{
    DamagedDirectory, KnownTerms, LogEntry, LogPosition, RepairedLog, Storage, SurveyOptions,
    TermSpan, Vote,
};
use mainstay_world::{Buggify, Rng, sleep};

use crate::{
    faulty_disk::FaultyDisk,
    files::{
        Files, SECTOR_LEN, directory_after, disk_with, frame_ends, is_damaged, newest_segment,
        try_open, with,
    },
    harness::{OURS, append, at, entries, entry, open, read_all, run_process, small, snapshot},
};

const VOTE: Vote = Vote { term: 9, node_id: 1, committed: true };

async fn survey(disk: &FaultyDisk) -> DamagedDirectory {
    let options = SurveyOptions {
        identity: OURS,
        storage: small(),
        buggify: Buggify::none(),
        unusable_snapshot: None,
        ignores_lost_vote: false,
        is_notable: |_entry| false,
    };
    DamagedDirectory::survey(disk.lane("log"), options).await.expect("it is surveyed")
}

/// A log of several segments and terms, with truncations and pauses, whose node was stopped.
fn eventful_log(seed: u64) -> (Files, Vec<LogEntry>) {
    let (mut rng, mut log) = (Rng::new(seed), entries(0..=0, 1));
    let files = directory_after(async |storage| {
        storage.save_vote(VOTE).await.expect("saves");
        append(storage, log.clone()).await.expect("appends");
        for term in 1..=4 {
            for _batch in 0..rng.between(4..=7) {
                let next = log.len() as u64;
                let batch = entries(next..=next + rng.below(3), term);
                log.extend(batch.clone());
                append(storage, batch).await.expect("appends");
            }
            if rng.percent(50) {
                log.truncate(log.len() - 1 - rng.index(3));
                storage.truncate_after(Some(log.len() as u64 - 1)).await.expect("truncates");
            } else {
                sleep(2 * small().probe_interval).await;
            }
        }
        storage.shutdown().await;
    });
    (files, log)
}

/// The repair with the help of a peer that has `log`.
fn completed(directory: &DamagedDirectory, log: &[LogEntry]) -> RepairedLog {
    let mut terms = directory.known_terms();
    let mut theirs = KnownTerms::default();
    log.windows(2).for_each(|two| theirs.note_after(two[0].position(), two[1].position()));
    terms.merge(&theirs);
    let mut fetched = BTreeMap::new();
    for LogEntry { index, term, payload } in log.iter().cloned() {
        if directory.first_sound(TermSpan { term, first: index, last: index }).is_none() {
            fetched.insert((term, index), payload);
        }
    }
    let last = log.last().expect("there are entries").position();
    RepairedLog { purged: None, spans: terms.trace(last), fetched }
}

/// The start and end of every frame, and of every header of a segment in use.
fn frames(files: &Files) -> Vec<(String, usize, usize)> {
    let segments = files.iter().filter(|(name, _content)| name.starts_with("log-"));
    let of_segment = |(name, content): (&String, &Vec<u8>)| {
        let mut ends = vec![0, SECTOR_LEN];
        ends.extend(frame_ends(&[&content[..], &[0; 4]].concat()));
        let used = ends.windows(2).filter(|_| ends.len() > 2);
        used.map(|two| (name.clone(), two[0], two[1])).collect::<Vec<_>>()
    };
    segments.flat_map(of_segment).collect()
}

#[test]
fn a_log_is_whole_again_after_damage_to_any_frame_and_only_that_frame_is_fetched() {
    for seed in 0..3 {
        let (files, log) = eventful_log(seed);
        let (mut rng, mut places) = (Rng::new(seed), frames(&files));
        let (name, mark_at, _end) = places.pop().expect("there are frames");
        let without_mark = with(&files, &name, |content| content[mark_at + 9] ^= 1);
        assert_eq!(try_open(&without_mark).expect("the last frame holds nothing").1, log);
        for (name, start, end) in places {
            let byte = start + rng.index(end - start);
            let is_lost = start > 0 && rng.percent(30);
            let damaged = with(&files, &name, |content| {
                content[byte] ^= 1 << (byte % 8);
                if is_lost {
                    content[start..end].fill(0);
                }
            });
            let case = format!("seed {seed}, {name} at {byte}");
            assert!(try_open(&damaged).expect_err(&case).is_damage(), "{case}");
            let disk = disk_with(&damaged);
            let kept = run_process(async {
                let directory = survey(&disk).await;
                let found: Vec<_> = directory.damage().into_iter().map(|it| it.file).collect();
                assert_eq!(found, std::slice::from_ref(&name), "{case}");
                assert!(directory.is_end_known(), "{case}");
                assert_eq!(directory.last(), log.last().map(LogEntry::position), "{case}");
                let repaired = completed(&directory, &log);
                assert!(repaired.fetched.len() <= if start == 0 { 0 } else { 3 }, "{case}");
                directory.repair(Some(&repaired)).await.expect("repairs")
            });
            let after = disk.directory().files();
            assert_eq!(kept, [format!("damaged-1-{name}")], "{case}");
            assert_eq!(after[&kept[0]], damaged[&name], "{case}");
            let (recovered, found) = try_open(&after).expect(&case);
            assert_eq!((recovered.vote, &found), (Some(VOTE), &log), "{case}");
        }
    }
}

#[test]
fn a_power_loss_at_any_step_of_a_repair_leaves_the_damage_or_the_whole_log() {
    let (files, log) = eventful_log(1);
    let name = newest_segment(&files);
    let damaged = with(&files, &name, |content| content[SECTOR_LEN + 9] ^= 1);
    let mut outcomes = BTreeSet::new();
    for calls in 1.. {
        let disk = FaultyDisk::new(calls);
        damaged.iter().for_each(|(name, content)| disk.directory().put(name, content.clone()));
        let is_done = run_process(async {
            let directory = survey(&disk).await;
            let repaired = completed(&directory, &log);
            disk.directory().calls_left = Some(calls);
            tokio::select! {
                biased;
                kept = directory.repair(Some(&repaired)) => kept.is_ok(),
                () = disk.died() => false,
            }
        });
        disk.directory().lose_power();
        let left = disk.directory().files();
        assert!(left.values().any(|content| *content == damaged[&name]), "after {calls} calls");
        let found = run_process(async {
            let opened = open(&disk).await;
            outcomes.insert(opened.is_ok());
            let storage = match opened {
                Ok((storage, _recovered)) => storage,
                Err(_damaged) => {
                    let directory = survey(&disk).await;
                    directory.repair(Some(&completed(&directory, &log))).await.expect("repairs");
                    open(&disk).await.expect("opens").0
                }
            };
            read_all(&storage).await
        });
        assert_eq!(found, log, "after {calls} calls");
        if is_done {
            break;
        }
    }
    assert_eq!(outcomes.len(), 2, "the power was lost before and after the decisive step");
}

async fn two_batches(storage: &Storage) {
    append(storage, entries(0..=1, 1)).await.expect("appends");
    append(storage, vec![entry(2, 1)]).await.expect("appends");
}

#[test]
fn damage_to_the_last_batch_is_no_torn_write_after_a_pause_a_stop_or_a_restart() {
    let paused = directory_after(async |storage| {
        two_batches(storage).await;
        sleep(5 * small().probe_interval).await;
    });
    let stopped = directory_after(async |storage| {
        two_batches(storage).await;
        storage.shutdown().await;
    });
    let disk = disk_with(&directory_after(two_batches));
    run_process(async { drop(open(&disk).await.expect("opens")) });
    let restarted = disk.directory().files();
    for files in [paused, stopped, restarted] {
        let mut places = frames(&files);
        let (name, start, _end) = places.remove(places.len() - 2);
        let damaged = with(&files, &name, |content| content[start + 50] ^= 1);
        assert!(is_damaged(&try_open(&damaged).expect_err("is refused"), &name));
        let directory = run_process(survey(&disk_with(&damaged)));
        assert_eq!((directory.last(), directory.is_end_known()), (Some(at(2, 1)), true));
        let sound = directory.first_sound(TermSpan { term: 1, first: 0, last: 2 });
        assert_eq!(
            sound.map(|span| span.last),
            Some(1),
            "there is one mark, however long it waits"
        );
    }
}

#[test]
fn the_first_entry_of_a_term_names_the_one_before_it() {
    let files = directory_after(async |storage| {
        append(storage, vec![entry(0, 1)]).await.expect("appends");
        append(storage, vec![entry(1, 2)]).await.expect("appends");
    });
    let (name, start, end) = frames(&files).into_iter().nth_back(1).expect("the first batch");
    let damaged = with(&files, &name, |content| content[start..end].fill(0));
    let directory = run_process(survey(&disk_with(&damaged)));
    assert_eq!(directory.known_terms().term_at(at(1, 2), 0), Some(1));
}

#[test]
fn the_end_is_unknown_if_frames_that_were_synced_are_gone() {
    let files = directory_after(async |storage| {
        two_batches(storage).await;
        storage.save_vote(VOTE).await.expect("saves");
    });
    let (name, start, end) = frames(&files).pop().expect("there are frames");
    let zeroed = with(&files, &name, |content| content[start..end].fill(0));
    let headless = with(&files, &name, |content| content[..SECTOR_LEN].fill(0));
    let mut gone = files;
    gone.retain(|name, _content| !name.starts_with("log-"));
    for (files, last) in [(zeroed, Some(at(1, 1))), (headless, None::<LogPosition>), (gone, None)] {
        let directory = run_process(survey(&disk_with(&files)));
        assert_eq!((directory.last(), directory.is_end_known()), (last, false));
    }
}

#[test]
fn a_vote_outlasts_the_header_of_its_file_and_a_whole_log_replaces_a_damaged_snapshot() {
    let files = directory_after(async |storage| {
        two_batches(storage).await;
        snapshot(storage, at(1, 1)).await.expect("writes");
        storage.save_vote(VOTE).await.expect("saves");
    });
    for prefix in ["vote-", "snapshot-"] {
        let name = files.keys().find(|name| name.starts_with(prefix)).expect("is there");
        let disk = disk_with(&with(&files, name, |content| content[..300].fill(0xaa)));
        let kept = run_process(async {
            let directory = survey(&disk).await;
            assert!(directory.is_log_usable() && !directory.is_sound());
            directory.repair(None).await.expect("repairs")
        });
        assert_eq!(kept, [format!("damaged-1-{name}")]);
        let left = disk.directory().files();
        let (recovered, found) = try_open(&left).expect("opens");
        assert_eq!((recovered.vote, found), (Some(VOTE), entries(0..=2, 1)));
    }
}
