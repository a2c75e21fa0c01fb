//! The switch: ends an import that follows, at the last revision of its source.
//!
//! Whatever grows with the store happens while clients still write: comparing every key, and
//! reading users from a snapshot. From there on the store checks each event against the version
//! before it, so the pause only has to bring over the last revisions, leases and users.

use std::time::Duration;

use mainstay_client::{Client, ErrorCode, TookEffect};
use mainstay_world::{self as world, Instant};

use super::{Follower, LeaseMirror, Phase};
use crate::import::{ImportError, ImportedUsers};

/// The longest wait for the destination to catch up, and for the writes to the source to stop.
const WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// For how long a side may be unavailable before the switch is given up.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The pause begins only when the destination needs less than this to catch up. The bound rises by
/// a tenth of the time waited, so that a slow link or machine lengthens the pause but can switch.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

/// For how long the last revisions and leases may take, before the source is released again.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Up to these numbers, keys are counted and times to live are compared once more in the pause.
const COUNTED_KEYS_MAX: u64 = 200_000;
const COMPARED_LEASES_MAX: usize = 1_000;

/// What makes the source refuse writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fence {
    /// etcd's alarm `CORRUPT`.
    Alarm,
    /// The read-only mode of a source that is a Mainstay.
    ReadOnly,
}

/// The result of a switch.
pub struct SwitchOutcome {
    /// The last revision of the source, from which the destination goes on.
    pub revision: u64,
    /// The revision at which every key was compared.
    pub compared_revision: u64,
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// The users and roles that were imported.
    pub users: ImportedUsers,
    /// `None` if the source still takes writes.
    pub fence: Option<Fence>,
    /// When the source was fenced, or else first seen at its last revision.
    pub paused_at: Instant,
}

impl Follower<'_> {
    /// Compares every key and lease, copies the users, and catches up.
    ///
    /// # Errors
    /// The sides differ, or one stays unavailable. Nothing was switched.
    pub async fn prepare_switch(&mut self) -> Result<(), ImportError> {
        while self.phase != Phase::Follow {
            self.advance_within_outage().await?;
        }
        let importer = &mut self.importer;
        importer.users.distrust_old_source();
        importer.follow_users().await?;
        self.leases.compare(importer, true).await?;
        let first = Instant::now();
        loop {
            let began = Instant::now();
            self.catch_up(first + WAIT_MAX).await?;
            if began.elapsed() <= (CATCH_UP_MAX + began.since(first) / 10).min(PAUSE_MAX / 2) {
                return Ok(());
            }
        }
    }

    /// Follows until the source has had no write for `quiet`.
    ///
    /// # Errors
    /// That does not happen in time. Nothing was switched.
    pub async fn wait_until_quiet(&mut self, quiet: Duration) -> Result<(), ImportError> {
        let began = Instant::now();
        while self.lag.quiet_for() < quiet {
            if began.elapsed() > WAIT_MAX.saturating_add(quiet) {
                return Err(ImportError::Refused(format!(
                    "etcd is still written after {} minutes: stop its writers, or switch with the fence and without --quiet-for",
                    WAIT_MAX.as_secs() / 60
                )));
            }
            self.advance_within_outage().await?;
        }
        Ok(())
    }

    /// Ends the import at the present revision of the source. With `fence`, the source is first
    /// made to refuse writes, and released again if the import certainly has not ended. `fence` is
    /// a client of the source's native API, which is used if the source is a Mainstay.
    ///
    /// The future must not be dropped, or the source may stay fenced.
    ///
    /// # Errors
    /// A step failed; the error says whether the source is fenced.
    pub async fn switch(&mut self, fence: Option<&Client>) -> Result<SwitchOutcome, ImportError> {
        let Some(native) = fence else {
            return self.end_import(self.lag.changed_at).await.map_err(|(error, _)| error);
        };
        // An earlier attempt may have ended the import, so its fence is never cleared here.
        let mut was_fenced = self.importer.source.is_fenced().await?;
        let paused_at = Instant::now();
        let mut kind = Fence::Alarm;
        let mut fenced = self.set_fenced(kind, native, true).await;
        // A Mainstay has alarms only for its members, and they do not stop its native API.
        if matches!(&fenced, Err(ImportError::Etcd(error)) if error.says("member not found")) {
            let settings = native.cluster().await?.value.settings;
            was_fenced = settings.get("read_only").is_some_and(|is_on| *is_on == true);
            kind = Fence::ReadOnly;
            fenced = self.set_fenced(kind, native, true).await;
        }
        let (error, may_have_ended) = match fenced {
            Ok(()) => match self.end_import(paused_at).await {
                Ok(outcome) => return Ok(SwitchOutcome { fence: Some(kind), ..outcome }),
                Err(failure) => failure,
            },
            Err(error) => (error, false),
        };
        if !was_fenced && !may_have_ended && self.set_fenced(kind, native, false).await.is_ok() {
            self.note("etcd takes writes again");
        } else {
            let release = match kind {
                Fence::Alarm => "etcdctl alarm disarm",
                Fence::ReadOnly => "mainstay read-only off",
            };
            self.note(&format!(
                "etcd may be fenced: repeat the command. To go back instead, make sure that this \
                 cluster is still read-only (mainstay status), and run `{release}` at the source"
            ));
        }
        Err(error)
    }

    async fn set_fenced(
        &mut self,
        kind: Fence,
        native: &Client,
        is_on: bool,
    ) -> Result<(), ImportError> {
        match kind {
            Fence::Alarm => Ok(self.importer.source.set_fenced(is_on).await?),
            Fence::ReadOnly => Ok(native.set_read_only(is_on).await.map(drop)?),
        }
    }

    /// On failure, also returns whether the import may have ended.
    async fn end_import(
        &mut self,
        paused_at: Instant,
    ) -> Result<SwitchOutcome, (ImportError, bool)> {
        Box::pin(self.write_the_rest()).await.map_err(|error| {
            let has_ended =
                matches!(error, ImportError::Ended) || error.has_code(ErrorCode::NoImport);
            (error, has_ended)
        })?;
        // The history since the copy stays, for watches that are behind.
        let ended = self.importer.destination.end(0).await.map_err(|error| {
            let had_no_effect =
                matches!(&error, ImportError::Call(call) if call.took_effect == TookEffect::No);
            let may_have_ended = !had_no_effect || error.has_code(ErrorCode::NoImport);
            (error, may_have_ended)
        })?;
        Ok(SwitchOutcome {
            revision: ended.revision,
            compared_revision: self.compared,
            keys: ended.keys,
            leases: ended.leases,
            users: std::mem::take(&mut self.importer.users),
            fence: None,
            paused_at,
        })
    }

    async fn write_the_rest(&mut self) -> Result<(), ImportError> {
        let slow = |_elapsed| {
            let seconds = PAUSE_MAX.as_secs();
            ImportError::Unavailable(format!("the last changes did not arrive within {seconds} s"))
        };
        let last = world::timeout(PAUSE_MAX, self.write_last_changes()).await.map_err(slow)??;
        self.importer.follow_users().await?;
        self.require_revision(last).await
    }

    /// Returns the last revision of the source.
    async fn write_last_changes(&mut self) -> Result<u64, ImportError> {
        let last = self.catch_up(Instant::now() + PAUSE_MAX).await?;
        let compare_ttls = self.leases.len() <= COMPARED_LEASES_MAX;
        self.leases = LeaseMirror::default();
        self.leases.compare(&mut self.importer, compare_ttls).await?;
        let keys = self.importer.destination.refresh().await?.keys;
        let counted =
            if keys <= COUNTED_KEYS_MAX { self.importer.source.key_count().await? } else { keys };
        self.require_revision(last).await?;
        if counted != keys {
            return Err(ImportError::Refused(format!(
                "etcd has {counted} keys at revision {last}, and this cluster {keys}: restart \
                 `import-etcd --follow`, which compares them"
            )));
        }
        self.leases.remove_ended(&self.importer).await?;
        Ok(last)
    }

    async fn require_revision(&mut self, last: u64) -> Result<(), ImportError> {
        match self.sample().await? {
            revision if revision == last => Ok(()),
            revision => Err(ImportError::Refused(format!(
                "etcd has moved on from revision {last} to {revision}: stop its writers, and \
                 repeat the command"
            ))),
        }
    }

    /// Follows until the destination has the present revision of the source, and returns that.
    async fn catch_up(&mut self, deadline: Instant) -> Result<u64, ImportError> {
        let target = self.sample().await?;
        while self.phase != Phase::Follow || self.importer.destination.revision() < target {
            if Instant::now() > deadline {
                let why = "this cluster does not catch up with the writes to etcd";
                return Err(ImportError::Unavailable(why.to_owned()));
            }
            self.advance_within_outage().await?;
        }
        Ok(target)
    }

    async fn advance_within_outage(&mut self) -> Result<(), ImportError> {
        self.advance().await?;
        if self.failing.is_some_and(|(since, _)| since.elapsed() > OUTAGE_MAX) {
            let seconds = OUTAGE_MAX.as_secs();
            let why = format!("etcd or this cluster has been unavailable for {seconds} s");
            return Err(ImportError::Unavailable(why));
        }
        Ok(())
    }
}
