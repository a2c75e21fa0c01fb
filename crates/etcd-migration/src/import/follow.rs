//! Keeps the destination of an import at the revisions of its source until the switch.
//!
//! A new import begins with a copy; one that has begun is compared with the source, and copied again
//! only if it differs. Then the events of the source are written, until one cannot be had, which
//! leads to another copy.
//!
//! A follower stores nothing itself: the revision of the destination says where to go on, and each
//! step names the revision that it follows. So it can be restarted, and a second one, such as the
//! command that switches, can run beside it.

mod lag;
mod leases;
mod revisions;
mod switch;
mod watch;

use std::time::Duration;

use mainstay_client::ErrorCode;
use mainstay_world::{self as world, Instant};

pub use self::{
    lag::FollowLag,
    switch::{Fence, SwitchOutcome},
};
use self::{lag::LagMeter, leases::LeaseMirror, watch::SourceWatch};
use super::{EtcdError, ImportError, ImportProgress, Importer};

/// How often the source is asked for its revision, and how long it may take to respond before the
/// next endpoint is tried.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const SAMPLE_DEADLINE: Duration = Duration::from_secs(3);

/// How often the lag is reported, and at most how often leases and compaction are compared.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The longest pause between two checks for changes of users.
const USERS_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The pause after a temporary failure.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How often a lasting failure is mentioned.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// How often in a row the source may be compacted beyond a copy or a comparison.
const GAPS_MAX: u32 = 5;

/// An import that follows its source.
pub struct Follower<'a> {
    importer: Importer<'a>,
    may_copy: bool,
    phase: Phase,
    watch: Option<SourceWatch>,
    leases: LeaseMirror,
    lag: LagMeter,
    /// The revision at which both sides were last found equal, key by key.
    compared: u64,
    /// The lowest revision of the source that was readable at the last check.
    compacted: u64,
    /// Gaps since the last step.
    gaps: u32,
    /// Whether the last step was refused as impossible.
    was_refused: bool,
    /// Since when every attempt has failed, and when that was last mentioned.
    failing: Option<(Instant, Instant)>,
    report_at: Instant,
    upkeep_at: Instant,
    users_at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Finds out whether the destination equals the source at some revision.
    Compare,
    /// Copies the present data of the source.
    Copy,
    /// The same, because the next revision cannot be had.
    CopyAfterGap,
    /// Writes the events of the source.
    Follow,
}

impl<'a> Follower<'a> {
    /// Prepares to follow. Without `may_copy`, only an import that has a complete copy is
    /// continued.
    #[must_use]
    pub fn new(importer: Importer<'a>, may_copy: bool) -> Self {
        let has_begun = importer.destination.has_begun();
        let now = Instant::now();
        Self {
            importer,
            may_copy,
            phase: if has_begun || !may_copy { Phase::Compare } else { Phase::Copy },
            watch: None,
            leases: LeaseMirror::default(),
            lag: LagMeter::new(now),
            compared: 0,
            compacted: 1,
            gaps: 0,
            was_refused: false,
            failing: None,
            report_at: now,
            upkeep_at: now,
            users_at: now,
        }
    }

    /// Follows until another command switches. Outages of either side are waited out.
    ///
    /// # Errors
    /// Following cannot go on; the import stays, and can be continued.
    pub async fn run(&mut self) -> Result<(), ImportError> {
        loop {
            match self.advance().await {
                Err(ImportError::Ended) => return Ok(()),
                other => other?,
            }
        }
    }

    /// The import that follows.
    pub const fn importer(&mut self) -> &mut Importer<'a> {
        &mut self.importer
    }

    /// Does the next piece of work, or recovers from its failure.
    async fn advance(&mut self) -> Result<(), ImportError> {
        let done = match self.phase {
            Phase::Compare => Box::pin(self.compare()).await,
            Phase::Copy | Phase::CopyAfterGap => Box::pin(self.copy()).await,
            Phase::Follow => Box::pin(self.follow()).await,
        };
        let now = Instant::now();
        if self.phase == Phase::Follow && now >= self.report_at {
            self.report_at = now + REPORT_INTERVAL;
            let lag = self.lag.report(now, self.importer.destination.revision());
            (self.importer.progress)(ImportProgress::Lag(lag));
        }
        match done {
            Ok(()) => self.failing = None,
            Err(error) => Box::pin(self.recover(error)).await?,
        }
        Ok(())
    }

    async fn recover(&mut self, error: ImportError) -> Result<(), ImportError> {
        let revision = self.importer.destination.revision();
        // After a switch or another follower's copy, any call may fail in any way.
        if self.importer.destination.has_begun()
            && matches!(self.importer.destination.refresh().await, Err(ImportError::Ended))
        {
            return Err(ImportError::Ended);
        }
        let has_moved = self.importer.destination.revision() != revision;
        if error.has_code(ErrorCode::ImportOutOfPlace) && self.phase == Phase::Follow {
            return Ok(());
        }
        self.watch = None;
        match error {
            ImportError::Gap(why) => self.recover_from_gap(&why, has_moved),
            // Another follower may have removed a lease whose id was then granted again.
            error if error.has_code(ErrorCode::BadImport) && !self.was_refused => {
                (self.was_refused, self.leases) = (true, LeaseMirror::default());
                Ok(())
            }
            error if error.is_temporary() => {
                let now = Instant::now();
                if self.failing.is_none_or(|(_, noted)| now.since(noted) >= NOTE_INTERVAL) {
                    self.failing = Some((self.failing.map_or(now, |(since, _)| since), now));
                    self.note(&format!("{}; trying again", world::with_causes(&error)));
                }
                world::sleep(RETRY_PAUSE).await;
                if !matches!(error, ImportError::Call(_)) {
                    self.importer.source.switch_endpoint().await;
                }
                Ok(())
            }
            error => Err(error),
        }
    }

    fn recover_from_gap(&mut self, why: &str, has_moved: bool) -> Result<(), ImportError> {
        self.gaps += 1;
        if self.gaps > GAPS_MAX {
            return Err(ImportError::Refused(format!(
                "{why}, and {GAPS_MAX} attempts to catch up have failed: let etcd keep more \
                 history, and repeat the command"
            )));
        }
        if has_moved {
            // Another follower has come further.
            self.phase = Phase::Compare;
            return Ok(());
        }
        self.begin_copy(why, Phase::CopyAfterGap)
    }

    fn begin_copy(&mut self, why: &str, phase: Phase) -> Result<(), ImportError> {
        if !self.may_copy {
            return Err(ImportError::Refused(format!(
                "{why}: run `import-etcd --follow` until it shows the lag, and switch then"
            )));
        }
        self.note(&format!("{why}; copying what has changed, which ends the watches here"));
        self.phase = phase;
        Ok(())
    }

    async fn compare(&mut self) -> Result<(), ImportError> {
        self.importer.destination.refresh().await?;
        self.importer.follow_users().await?;
        self.sample().await?;
        let revision = self.importer.destination.revision();
        match self.importer.compare().await {
            Ok(true) => {
                self.begin_following(revision);
                Ok(())
            }
            Ok(false) => {
                let why = format!("this cluster is not a copy of etcd at revision {revision}");
                self.begin_copy(&why, Phase::Copy)
            }
            Err(ImportError::Etcd(EtcdError::Compacted { revision })) => {
                Err(ImportError::Gap(format!("etcd was compacted beyond revision {revision}")))
            }
            Err(error) => Err(error),
        }
    }

    async fn copy(&mut self) -> Result<(), ImportError> {
        let importer = &mut self.importer;
        if importer.destination.has_begun() {
            importer.destination.refresh().await?;
        }
        // Watches end only if the compaction passes their next revision. At exactly that one they
        // would get the puts of the copy, and miss the deletions.
        let next = importer.destination.revision() + 1;
        if self.phase == Phase::CopyAfterGap && importer.source.revision().await? == next {
            let why = "a new copy needs one more revision of etcd: write any key there";
            return Err(ImportError::Unavailable(why.to_owned()));
        }
        let data = importer.read().await?;
        if !importer.destination.has_begun() {
            importer.begin().await?;
        }
        importer.write(&data).await?;
        importer.destination.compact(data.revision).await?;
        // Whatever interrupts the comparison, the copy is complete.
        self.phase = Phase::Compare;
        if importer.read_back(data.revision).await?.value() == data.spool.fingerprint().value() {
            self.begin_following(data.revision);
        }
        Ok(())
    }

    fn begin_following(&mut self, revision: u64) {
        (self.phase, self.compared) = (Phase::Follow, revision);
        self.leases = LeaseMirror::default();
        self.upkeep_at = Instant::now();
        self.note(&format!("compared: every key is the same at revision {revision}"));
    }

    /// Writes the events that arrive within a short time.
    async fn follow(&mut self) -> Result<(), ImportError> {
        if self.lag.sampled_at.elapsed() >= SAMPLE_INTERVAL {
            self.sample().await?;
        }
        if Instant::now() >= self.upkeep_at {
            self.upkeep().await?;
        }
        let Self { importer, leases, lag, watch, .. } = self;
        let watch = match watch {
            Some(watch) => watch,
            None => {
                let (id, revision) =
                    (importer.source_status.cluster_id, importer.destination.revision());
                watch.insert(SourceWatch::open(&mut importer.source, id, revision).await?)
            }
        };
        watch.receive(lag.source_revision).await?;
        while let pairs = watch.pending.step_after(importer.destination.revision())?
            && !pairs.is_empty()
        {
            leases.grant_for(importer, &pairs).await?;
            importer.destination.write_changes(pairs).await?;
            (self.gaps, self.was_refused) = (0, false);
        }
        lag.reach(Instant::now(), importer.destination.revision());
        leases.remove_ended(importer).await
    }

    /// Asks the source for its revision.
    async fn sample(&mut self) -> Result<u64, ImportError> {
        let (requested_at, here) = (Instant::now(), self.importer.destination.revision());
        let revision = world::timeout(SAMPLE_DEADLINE, self.importer.source.revision()).await;
        let silent = |_elapsed| ImportError::Unavailable("etcd does not respond".to_owned());
        let revision = revision.map_err(silent)??;
        if revision < here {
            return Err(ImportError::Refused(format!(
                "etcd is at revision {revision}, below the {here} of this cluster, as after a \
                 restore: begin again with new data directories"
            )));
        }
        self.lag.sample(requested_at, Instant::now(), revision);
        Ok(revision)
    }

    /// Follows what has no events: the end of the import, users, leases and compaction.
    async fn upkeep(&mut self) -> Result<(), ImportError> {
        let began = Instant::now();
        self.upkeep_at = began + REPORT_INTERVAL;
        self.importer.destination.refresh().await?;
        if began >= self.users_at {
            self.importer.follow_users().await?;
            // etcd 3.4 is asked about each user and role, so many of them are asked about less often.
            self.users_at = Instant::now() + (began.elapsed() * 20).min(USERS_INTERVAL_MAX);
        }
        self.leases.compare(&mut self.importer, false).await?;
        self.follow_compaction().await?;
        // With very many leases, listing them must not take the time that events need.
        self.upkeep_at = Instant::now() + (began.elapsed() * 4).max(REPORT_INTERVAL);
        Ok(())
    }

    /// Compacts the destination as far as the source is compacted. No call returns that revision,
    /// so it is found by bisection.
    async fn follow_compaction(&mut self) -> Result<(), ImportError> {
        let Importer { source, destination, .. } = &mut self.importer;
        let (mut gone, mut kept) = (self.compacted, destination.revision());
        if gone >= kept || !source.is_compacted(gone).await? {
            return Ok(());
        }
        while kept - gone > 1 {
            let middle = gone.midpoint(kept);
            if source.is_compacted(middle).await? {
                gone = middle;
            } else {
                kept = middle;
            }
        }
        destination.refresh().await?;
        destination.compact(kept).await?;
        self.compacted = kept;
        Ok(())
    }

    fn note(&self, text: &str) {
        (self.importer.progress)(ImportProgress::Note(text));
    }
}
