//! Runs the steps of an import that have passed validation.

use std::collections::BTreeSet;

use crate::{
    command::{
        import::{Import, ImportedLease},
        validation::impossible,
    },
    lease::{LEASE_TTL_MS_MAX, LEASES_MAX},
    outcome::{ImportRefusal, Outcome, Refusal},
    query::KeyValue,
    state_hash::{HashedRowKind, RowHasher, StateHash},
    store::Store,
};

impl Store {
    /// The source of the running import, if there is one.
    #[must_use]
    pub const fn import_source(&self) -> Option<u64> {
        self.import_source
    }

    /// Runs a step that passed [`Import::check`].
    pub(crate) fn import(&mut self, step: Import) -> Result<Outcome, Refusal> {
        self.check_import(&step)?;
        match step {
            Import::Begin { source } => self.import_source = Some(source),
            Import::Forget { keys } => {
                for key in keys {
                    if let Some((key, lease)) = self.keyspace.forget(&key) {
                        self.leases.detach(&key, lease);
                    }
                }
            }
            Import::Leases { ended, granted } => self.import_leases(&ended, &granted),
            Import::Pairs { pairs, .. } => {
                for pair in pairs {
                    let (key, lease) = self.keyspace.import(pair);
                    self.leases.move_key(key, 0, lease);
                }
            }
            Import::End { revision, .. } => self.import_end(revision),
        }
        Ok(Outcome::Imported { keys: self.key_count(), leases: self.lease_count() })
    }

    /// Checks a step against the content of the store.
    pub(crate) fn check_import(&self, step: &Import) -> Result<(), Refusal> {
        match *step {
            Import::Begin { source } => self.check_begin(source),
            _ if self.import_source.is_none() => Err(ImportRefusal::NotBegun.into()),
            Import::Forget { .. } => Ok(()),
            Import::Leases { ref ended, ref granted } => self.check_leases(ended, granted),
            Import::Pairs { after_revision, ref pairs } => self.check_pairs(after_revision, pairs),
            Import::End { after_revision, revision } => {
                self.follows(after_revision)?;
                if revision < after_revision {
                    let (wanted, revision) = (revision, after_revision);
                    return Err(ImportRefusal::OutOfPlace { wanted, revision }.into());
                }
                Ok(())
            }
        }
    }

    fn check_begin(&self, source: u64) -> Result<(), Refusal> {
        match self.import_source {
            Some(present) if present == source => return Ok(()),
            Some(source_id) => return Err(ImportRefusal::OtherSource { source_id }.into()),
            None => {}
        }
        let (keys, leases) = (self.key_count(), self.lease_count());
        if keys > 0 || leases > 0 {
            return Err(ImportRefusal::NotEmpty { keys, leases }.into());
        }
        Ok(())
    }

    fn check_leases(&self, ended: &[u64], granted: &[ImportedLease]) -> Result<(), Refusal> {
        for (at, id) in ended.iter().enumerate() {
            if self.leases.ttl_and_keys(*id).is_some_and(|(_ttl_ms, keys)| keys > 0) {
                return Err(impossible(at, "a lease that ended has keys"));
            }
        }
        for (at, lease) in granted.iter().enumerate() {
            let present = self.leases.ttl_and_keys(lease.id).filter(|_| !ended.contains(&lease.id));
            if present.is_some_and(|(ttl_ms, _keys)| ttl_ms != lease.ttl_ms) {
                return Err(impossible(at, "the lease is there with another time to live"));
            }
        }
        if self.leases.count().saturating_add(granted.len() as u64) > LEASES_MAX {
            return Err(Refusal::TooManyLeases { limit: LEASES_MAX });
        }
        Ok(())
    }

    fn import_leases(&mut self, ended: &[u64], granted: &[ImportedLease]) {
        for id in ended {
            self.leases.remove(*id);
        }
        // No lease has a longer time to live, and all are renewed when the import ends.
        let deadline_ms = self.clock_ms.saturating_add(LEASE_TTL_MS_MAX);
        for lease in granted {
            if !self.leases.contains(lease.id) {
                self.leases.insert(lease.id, lease.ttl_ms, deadline_ms);
            }
        }
    }

    fn check_pairs(&self, after_revision: u64, pairs: &[KeyValue]) -> Result<(), Refusal> {
        self.follows(after_revision)?;
        let mut keys = BTreeSet::new();
        for (at, pair) in pairs.iter().enumerate() {
            if pair.lease != 0 && !self.leases.contains(pair.lease) {
                return Err(impossible(at, "its lease is not there"));
            }
            if !keys.insert(&pair.key) || self.keyspace.get(&pair.key).is_some() {
                return Err(impossible(at, "its key exists already"));
            }
        }
        let space = self.space();
        if space.full {
            let (bytes, quota_bytes) = (space.bytes, space.quota_bytes);
            return Err(Refusal::SpaceExceeded { bytes, quota_bytes });
        }
        Ok(())
    }

    fn import_end(&mut self, revision: u64) {
        self.keyspace.revision = revision;
        // A compaction revision that is already higher stays.
        if revision > self.keyspace.compact_revision {
            self.keyspace.compact(revision).expect("the store has just come to that revision");
        }
        self.leases.renew_all(self.clock_ms);
        self.import_source = None;
    }

    const fn follows(&self, after_revision: u64) -> Result<(), Refusal> {
        let revision = self.keyspace.revision;
        if after_revision == revision {
            Ok(())
        } else {
            Err(Refusal::Import(ImportRefusal::OutOfPlace { wanted: after_revision, revision }))
        }
    }
}

/// The import's summand in the state hash; zero while no import is running.
pub(crate) fn import_hash(source: Option<u64>) -> StateHash {
    source.map_or_else(StateHash::default, |source| {
        RowHasher::new(HashedRowKind::Import).word(source).finish()
    })
}
