//! Random histories compared with a naive model, with a disk that can stop at any call.
//!
//! A history consists of several lives. In each one, storage is opened, used at random and
//! interrupted: the disk stops after a random number of calls, and the process is killed or the
//! power fails. After the next start, the directory must contain the state after some prefix of the
//! requests, which includes everything acknowledged. What a start reports counts as acknowledged,
//! too.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use mainstay_storage::{FreeSpaceState, OpenError, Storage, Vote};
use mainstay_world::{Bug, BugInjector, Buggify, CrashPoint, Rng};
use parking_lot::Mutex;
use proptest::prelude::*;

use crate::{
    faulty_disk::FaultyDisk,
    harness::{OURS, at, entries, open_with_bugs, run_process, small, snapshot},
    model::{ModelLog, Requests, SharedRequests, check, record_outcome, record_request},
};

/// Makes random requests until the disk stops or the list is done.
async fn use_storage(storage: &Storage, requests: &SharedRequests, rng: &mut Rng, term: &mut u64) {
    let steps = if rng.one_in(3) { rng.below(4) } else { rng.below(60) };
    for _ in 0..steps {
        let log = requests.lock().logs.last().expect("begins with one").clone();
        let last = log.last().map_or(0, |last| last.index);
        match rng.below(40) {
            0..=23 => {
                let count = 1 + rng.below(6);
                let new = entries(last + 1..=last + count, *term);
                let mut next = log;
                let mut number = 0;
                // A large batch may be split into several frames, so any prefix of it may survive.
                for entry in &new {
                    next.entries.push(entry.clone());
                    number = record_request(requests, next.clone());
                }
                let callback = Arc::clone(requests);
                storage.append(
                    new,
                    Box::new(move |outcome| record_outcome(&callback, number, &outcome)),
                );
            }
            24..=27 => {
                // A new leader truncates and writes other entries in its own term. Committed
                // entries are never truncated.
                let committed = requests.lock().committed.iter().map(|at| at.index).max();
                let first = log.purged.map_or(0, |purged| purged.index).max(committed.unwrap_or(0));
                let keep = first + rng.below(last - first + 1);
                *term += 1;
                let mut next = log;
                next.truncate_after(keep);
                let number = record_request(requests, next);
                let outcome = storage.truncate_after((keep > 0).then_some(keep)).await;
                record_outcome(requests, number, &outcome);
            }
            28..=30 => {
                *term += 1;
                let vote = Vote { term: *term, node_id: rng.below(3), committed: rng.one_in(2) };
                requests.lock().votes.push(Some(vote));
                let outcome = storage.save_vote(vote).await;
                let mut requests = requests.lock();
                match outcome {
                    Ok(()) => requests.votes = vec![Some(vote)],
                    Err(_failure) => requests.is_failed = true,
                }
            }
            31..=34 => {
                if let Some(position) = storage.position_at(rng.below(last + 1))
                    && storage
                        .progress()
                        .synced
                        .is_some_and(|synced| synced.index >= position.index)
                {
                    requests.lock().committed.push(position);
                    storage.save_committed(position);
                }
            }
            35..=36 => take_snapshot(storage, requests, rng, log).await,
            37 => install_snapshot(storage, requests, rng, log, *term).await,
            _ => {
                mainstay_world::sleep(Duration::from_millis(rng.below(1_500))).await;
            }
        }
        if requests.lock().is_failed {
            return;
        }
        tokio::task::yield_now().await;
    }
}

/// Takes a snapshot of the node's own state and purges the log.
async fn take_snapshot(storage: &Storage, requests: &SharedRequests, rng: &mut Rng, log: ModelLog) {
    let committed = storage.committed().filter(|at| storage.position_at(at.index) == Some(*at));
    let Some(last) = committed else { return };
    if !try_snapshot(storage, requests, last).await {
        return;
    }
    let upto = last.index.saturating_sub(rng.below(5));
    if let Some(upto) = storage.position_at(upto) {
        let mut next = log;
        next.purge(upto);
        record_request(requests, next);
        storage.purge(upto);
    }
}

/// Installs a leader's snapshot that is ahead of the log or conflicts with it.
async fn install_snapshot(
    storage: &Storage,
    requests: &SharedRequests,
    rng: &mut Rng,
    log: ModelLog,
    term: u64,
) {
    let last = log.last().map_or(0, |last| last.index);
    let position = at(last + 1 + rng.below(30), term);
    let mut next = log;
    next.purge(position);
    // Once it is renamed, the snapshot determines the start of the log at the next start.
    let number = record_request(requests, next);
    if !try_snapshot(storage, requests, position).await {
        requests.lock().is_failed = true;
        return;
    }
    let outcome = storage.purge_for_snapshot(position).await;
    record_outcome(requests, number, &outcome);
    requests.lock().is_installed = true;
}

async fn try_snapshot(
    storage: &Storage,
    requests: &SharedRequests,
    last: mainstay_storage::LogPosition,
) -> bool {
    requests.lock().snapshots.push((last, false));
    let outcome = snapshot(storage, last).await;
    if outcome.is_ok() {
        let mut requests = requests.lock();
        let newest = requests.snapshots.last_mut().expect("was just pushed");
        newest.1 = true;
    }
    outcome.is_ok()
}

/// The events that occurred in the histories: a clean run is meaningful only if there were some.
#[derive(Debug, Default)]
struct Coverage {
    lives: u64,
    torn_tails: u64,
    failed_starts: u64,
    failures: u64,
    full_disks: u64,
    installed: u64,
    purged: u64,
}

/// Plants one bug or none, and delays tasks at random.
struct RandomInjector {
    bug: Option<Bug>,
    rng: Mutex<Rng>,
}

impl BugInjector for RandomInjector {
    fn is_planted(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn delay(&self, _point: CrashPoint) -> Option<Duration> {
        let mut rng = self.rng.lock();
        rng.one_in(4).then(|| Duration::from_micros(rng.below(2_000)))
    }
}

struct History {
    disk: FaultyDisk,
    buggify: Buggify,
    rng: Rng,
    term: u64,
    requests: Requests,
    coverage: Coverage,
    /// The name prefix of the file whose sync will fail.
    failing: Option<&'static str>,
}

impl History {
    /// One life: open, check, use, stop.
    fn live(&mut self) {
        self.plan_faults();
        self.coverage.lives += 1;
        let requests: Mutex<Option<SharedRequests>> = Mutex::new(None);
        let Self { disk, buggify, rng, term, requests: before, coverage, failing } = self;
        run_process(async {
            let to_the_end = Box::pin(async {
                let opened = open_with_bugs(disk, OURS, small(), buggify.clone()).await;
                let (storage, recovered) = match opened {
                    Ok(opened) => opened,
                    // A failed sync or a full disk: nothing was acknowledged.
                    Err(OpenError::File { .. } | OpenError::NoRoom { .. }) => {
                        coverage.failed_starts += 1;
                        return;
                    }
                    Err(error) => panic!("refused a directory that nothing happened to: {error:?}"),
                };
                // The check must not use up the calls that are left.
                let (calls_left, writes_left) = {
                    let mut directory = disk.directory();
                    (directory.calls_left.take(), directory.log_writes_left.take())
                };
                let now = Arc::new(Mutex::new(check(&storage, &recovered, before).await));
                *requests.lock() = Some(Arc::clone(&now));
                {
                    let mut directory = disk.directory();
                    directory.calls_left = calls_left;
                    directory.log_writes_left = writes_left;
                    directory.fail_sync = failing.map(str::to_owned);
                }
                coverage.torn_tails += u64::from(recovered.torn_tail.is_some());
                coverage.purged += u64::from(recovered.purged.is_some());
                use_storage(&storage, &now, rng, term).await;
                coverage.failures += u64::from(storage.failure().borrow().is_some());
                if rng.one_in(3) {
                    storage.shutdown().await;
                }
                coverage.full_disks += u64::from(*storage.space().borrow() != FreeSpaceState::Ok);
            });
            // On a full disk callers wait, as intended.
            let _ = mainstay_world::timeout(Duration::from_secs(60), async {
                tokio::select! {
                    biased;
                    () = disk.died() => {}
                    () = to_the_end => {}
                }
            })
            .await;
        });
        if let Some(after) = requests.into_inner() {
            self.requests = std::mem::take(&mut *after.lock());
            self.coverage.installed += u64::from(self.requests.is_installed);
        }
    }

    fn plan_faults(&mut self) {
        let rng = &mut self.rng;
        let mut directory = self.disk.directory();
        directory.is_slow = rng.one_in(2);
        match rng.below(4) {
            0 => directory.calls_left = Some(1 + rng.below(60)),
            1 => directory.calls_left = Some(1 + rng.below(400)),
            // Stops the disk between a write and its sync.
            2 => directory.log_writes_left = Some(2 + rng.below(30)),
            _ => {}
        }
        self.failing = rng.one_in(4).then(|| {
            let victims = ["log-", "vote-", "snapshot-", "probe"];
            victims[usize::try_from(rng.below(4)).expect("is small")]
        });
        if rng.one_in(8) {
            directory.fail_sync = self.failing.map(str::to_owned);
        }
        directory.capacity = if rng.one_in(4) { (24 + rng.below(40)) * 1024 } else { u64::MAX };
    }

    fn die(&mut self) {
        // Start a new term: unacknowledged entries of the old term may reappear.
        self.term += 1;
        let mut directory = self.disk.directory();
        // A kill between a write and its sync lets the next start read what is not durable.
        if directory.log_writes_left == Some(0) && self.rng.one_in(2) || self.rng.one_in(3) {
            directory.kill_process();
        } else {
            directory.lose_power();
        }
    }
}

/// Runs six lives and a last start; panics if a guarantee is violated.
fn history(seed: u64, bug: Option<Bug>) -> Coverage {
    let mut rng = Rng::new(seed);
    let injector = RandomInjector { bug, rng: Mutex::new(Rng::new(rng.next_u64())) };
    let mut history = History {
        disk: FaultyDisk::new(rng.next_u64()),
        buggify: Buggify::with(Arc::new(injector)),
        rng,
        term: 1,
        requests: Requests {
            logs: vec![ModelLog::default()],
            votes: vec![None],
            ..Requests::default()
        },
        coverage: Coverage::default(),
        failing: None,
    };
    for _ in 0..6 {
        history.live();
        history.die();
    }
    history.disk.directory().capacity = u64::MAX;
    run_process(async {
        let opened = open_with_bugs(&history.disk, OURS, small(), history.buggify.clone()).await;
        let (storage, recovered) = opened.expect("the last start finds a sound disk");
        check(&storage, &recovered, &history.requests).await;
    });
    history.coverage
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn acknowledged_data_survives_any_power_loss(seed in any::<u64>()) {
        history(seed, None);
    }
}

#[test]
#[ignore = "second tier"]
fn the_histories_cover_every_intended_kind_of_event() {
    let mut sum = Coverage::default();
    for seed in 0..200 {
        let Coverage { lives, torn_tails, failed_starts, failures, full_disks, installed, purged } =
            history(seed, None);
        sum.lives += lives;
        sum.torn_tails += torn_tails;
        sum.failed_starts += failed_starts;
        sum.failures += failures;
        sum.full_disks += full_disks;
        sum.installed += installed;
        sum.purged += purged;
    }
    let Coverage { lives, torn_tails, failed_starts, failures, full_disks, installed, purged } =
        sum;
    let seen = [torn_tails, failed_starts, failures, full_disks, installed, purged];
    assert!(seen.iter().all(|count| *count > lives / 100), "seen too rarely: {sum:?}");
}

#[test]
fn every_planted_bug_is_caught() {
    for bug in [Bug::AckBeforeSync, Bug::SkipDirSync, Bug::ForgetVote, Bug::TrustRecoveredTail] {
        let caught = (0..50)
            .find(|seed| catch_unwind(AssertUnwindSafe(|| history(*seed, Some(bug)))).is_err());
        assert!(caught.is_some(), "{bug:?} is not caught within 50 seeds");
    }
}
