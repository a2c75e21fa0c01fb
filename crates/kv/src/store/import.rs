//! Runs the steps of an import that have passed validation.

use std::collections::BTreeMap;

use mainstay_kv_types::import::{
    FOLLOW_FORMAT, Import, ImportedLease, impossible, split_compaction,
};

use crate::{
    LEASE_TTL_MS_MAX,
    lease::LEASES_MAX,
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
            Import::Pairs { pairs, .. } => self.import_pairs(pairs),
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
                if revision < after_revision && !self.may_follow() {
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
            if present.is_some_and(|(ttl_ms, _keys)| ttl_ms != lease.ttl_ms) && !self.may_follow() {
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
            } else if self.may_follow() {
                self.leases.set_ttl(lease.id, lease.ttl_ms);
            }
        }
    }

    fn check_pairs(&self, after_revision: u64, pairs: &[KeyValue]) -> Result<(), Refusal> {
        self.follows(after_revision)?;
        let (pairs, _compaction) = split_compaction(pairs);
        let mut written: BTreeMap<&[u8], &KeyValue> = BTreeMap::new();
        for (at, pair) in pairs.iter().enumerate() {
            if pair.lease != 0 && !self.leases.contains(pair.lease) {
                return Err(impossible(at, "its lease is not there"));
            }
            let before = match written.insert(&pair.key, pair) {
                // Watches rely on one event for each key and revision.
                Some(earlier) if earlier.mod_revision == pair.mod_revision => {
                    return Err(impossible(at, "its key exists already"));
                }
                Some(earlier) => Some((earlier.create_revision, earlier.version)),
                None => self.keyspace.get(&pair.key).map(|it| (it.create_revision, it.version)),
            };
            let why = match before.filter(|(_created, version)| *version > 0) {
                None if pair.version == 0 => "the key that it deletes is not there",
                None => continue,
                Some(_) if !self.may_follow() => "its key exists already",
                Some(_) if pair.version == 0 => continue,
                Some(before) if before == (pair.create_revision, pair.version - 1) => continue,
                Some(_) => "it is not the next version of its key",
            };
            return Err(impossible(at, why));
        }
        // Deletions and compactions are the way out of a full store.
        let needs_space = !self.may_follow() || pairs.iter().any(|pair| pair.version > 0);
        let space = self.space();
        if space.full && needs_space {
            let (bytes, quota_bytes) = (space.bytes, space.quota_bytes);
            return Err(Refusal::SpaceExceeded { bytes, quota_bytes });
        }
        Ok(())
    }

    fn import_pairs(&mut self, mut pairs: Vec<KeyValue>) {
        let (of_keys, compaction) = split_compaction(&pairs);
        pairs.truncate(of_keys.len());
        for pair in pairs {
            let lease = pair.lease;
            let (key, lease_before) = self.keyspace.import(pair);
            self.leases.move_key(key, lease_before, lease);
        }
        if let Some(revision) = compaction {
            self.advance_and_compact(revision);
        }
    }

    fn import_end(&mut self, revision: u64) {
        self.advance_and_compact(revision);
        self.leases.renew_all(self.clock_ms);
        self.import_source = None;
    }

    /// Raises the revision and the compaction revision to `revision`; a higher one stays.
    fn advance_and_compact(&mut self, revision: u64) {
        self.keyspace.revision = self.keyspace.revision.max(revision);
        if revision > self.keyspace.compact_revision {
            self.keyspace.compact(revision).expect("the store has come to that revision");
        }
    }

    const fn may_follow(&self) -> bool {
        self.settings.format >= FOLLOW_FORMAT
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
