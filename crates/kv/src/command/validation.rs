//! Validation of commands, settings and imports that does not depend on the keys.
//!
//! `apply` validates every command, because replicas can only rely on what is in the log. Servers
//! validate requests first, to refuse bad ones without a round of consensus.
//!
//! The rules for transactions are etcd's: the longest of the three lists counts against the limit,
//! a nested transaction gets the remainder of its parent's limit, and no path through the branches
//! may change a key twice. One rule is stricter: a key that one nested transaction puts and a later
//! sibling deletes is changed twice, as in the opposite order.

use crate::{
    command::{
        Command, Delete, Operation, Put, Txn,
        duplicate_keys::changed_twice,
        envelope::ENVELOPE_BYTES_MAX,
        import::{IMPORT_FORMAT, Import, ImportRefusal},
    },
    index::arena::KEY_LEN_MAX,
    key_range::{KeyRange, RangeEnd},
    lease::LEASE_TTL_MS_MAX,
    outcome::Refusal,
    query::KeyValue,
    settings::Settings,
    txn_depth::TXN_DEPTH_MAX,
};

/// The highest revision that is accepted; it leaves room to count on without overflow.
const REVISION_MAX: u64 = i64::MAX as u64 / 2;

impl Command {
    /// Validates the command against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the command would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        match self {
            Self::Put(put) => check_put(put, settings),
            Self::Delete(delete) => check_range(&delete.range),
            Self::Txn(txn) => txn.check(settings),
            Self::Configure(next) => next.check(),
            Self::Import(step) => step.check(settings),
            Self::Auth(command) => Ok(command.check(settings)?),
            Self::Replicated { .. } => Err(Refusal::Unsupported),
            Self::Tick
            | Self::Compact { .. }
            | Self::LeaseGrant { .. }
            | Self::LeaseRevoke { .. }
            | Self::LeaseKeepAlive { .. }
            | Self::SessionOpen
            | Self::Site(_)
            | Self::RaiseFormat { .. } => Ok(()),
        }
    }
}

impl Txn {
    /// Validates the transaction against the settings, independent of the keys.
    ///
    /// # Errors
    /// The [`Refusal`] that applying the transaction would return.
    pub fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        check_txn(self, settings, settings.txn_operations_max, 1)?;
        match self.changed_twice() {
            Some(_key) => Err(Refusal::DuplicateKey),
            None => Ok(()),
        }
    }

    /// A key that some path through the transaction changes twice, if there is one; for error
    /// messages, since [`Refusal::DuplicateKey`] does not name it.
    #[must_use]
    pub fn changed_twice(&self) -> Option<&[u8]> {
        [&self.success, &self.failure].into_iter().find_map(|branch| changed_twice(branch))
    }
}

fn check_txn(txn: &Txn, settings: &Settings, limit: u64, depth: u64) -> Result<(), Refusal> {
    if depth > TXN_DEPTH_MAX {
        return Err(Refusal::TooDeep { limit: TXN_DEPTH_MAX });
    }
    let lists = [txn.compares.len(), txn.success.len(), txn.failure.len()];
    let count = lists.into_iter().max().unwrap_or(0) as u64;
    if count > limit {
        return Err(Refusal::TooManyOperations { count, limit });
    }
    for compare in &txn.compares {
        check_range(&compare.range)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(query) => check_range(&query.range)?,
            Operation::Put(put) => check_put(put, settings)?,
            Operation::Delete(Delete { range, .. }) => check_range(range)?,
            Operation::Txn(nested) => check_txn(nested, settings, limit - count, depth + 1)?,
        }
    }
    Ok(())
}

fn check_put(put: &Put, settings: &Settings) -> Result<(), Refusal> {
    if put.key.is_empty() {
        return Err(Refusal::KeyEmpty);
    }
    let (len, limit) = (put.key.len() as u64, settings.key_bytes_max);
    if len > limit {
        return Err(Refusal::KeyTooLarge { len, limit });
    }
    let (len, limit) =
        (put.value.as_ref().map_or(0, |value| value.len() as u64), settings.value_bytes_max);
    if len > limit {
        return Err(Refusal::ValueTooLarge { len, limit });
    }
    Ok(())
}

/// A range may start at the empty key, but the empty key itself does not exist.
fn check_range(range: &KeyRange) -> Result<(), Refusal> {
    if range.start.is_empty() && range.end == RangeEnd::Single {
        return Err(Refusal::KeyEmpty);
    }
    Ok(())
}

impl Import {
    /// Validates the step against the settings, independent of the store's content.
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), Refusal> {
        if settings.format < IMPORT_FORMAT {
            return Err(Refusal::Unsupported);
        }
        match self {
            Self::Begin { source: 0 } => Err(impossible(0, "a source has an id")),
            Self::Begin { .. } | Self::Forget { .. } => Ok(()),
            Self::Leases { granted, .. } => {
                for (at, lease) in granted.iter().enumerate() {
                    if lease.id == 0 || lease.ttl_ms == 0 {
                        return Err(impossible(at, "a lease has an id and a time to live"));
                    }
                    let (ttl_ms, limit_ms) = (lease.ttl_ms, LEASE_TTL_MS_MAX);
                    if ttl_ms > limit_ms {
                        return Err(Refusal::LeaseTtlTooLarge { ttl_ms, limit_ms });
                    }
                }
                Ok(())
            }
            Self::Pairs { after_revision, pairs } => check_pairs(*after_revision, pairs, settings),
            Self::End { revision, .. } if *revision > REVISION_MAX => {
                Err(impossible(0, "nobody has counted that far"))
            }
            Self::End { .. } => Ok(()),
        }
    }
}

fn check_pairs(after: u64, pairs: &[KeyValue], settings: &Settings) -> Result<(), Refusal> {
    let mut last = after;
    for (at, pair) in pairs.iter().enumerate() {
        let (len, limit) = (pair.key.len() as u64, settings.key_bytes_max);
        if len == 0 {
            return Err(Refusal::KeyEmpty);
        }
        if len > limit {
            return Err(Refusal::KeyTooLarge { len, limit });
        }
        let (len, limit) = (pair.value.len() as u64, settings.value_bytes_max);
        if len > limit {
            return Err(Refusal::ValueTooLarge { len, limit });
        }
        let (created, changed) = (pair.create_revision, pair.mod_revision);
        if changed < last || (at == 0 && changed == after) || changed > REVISION_MAX {
            return Err(impossible(at, "its revision does not come after those before it"));
        }
        if created == 0 || created > changed || pair.version == 0 || pair.version > changed {
            return Err(impossible(at, "its revisions and its count of writes do not fit"));
        }
        last = changed;
    }
    Ok(())
}

pub(crate) fn impossible(at: usize, why: &str) -> Refusal {
    ImportRefusal::Impossible { at: at as u64, why: why.to_owned() }.into()
}

impl Settings {
    /// The highest [`key_bytes_max`](Self::key_bytes_max).
    pub const KEY_BYTES_MAX: u64 = KEY_LEN_MAX as u64;

    /// The highest [`value_bytes_max`](Self::value_bytes_max): a key and a value must fit into an
    /// entry, with room for a transaction around them.
    ///
    /// `apply` refuses settings above this and the other ceilings, so raising one needs a new
    /// replicated format.
    pub const VALUE_BYTES_MAX: u64 = ENVELOPE_BYTES_MAX as u64 / 4;

    /// Validates the settings.
    ///
    /// # Errors
    /// [`Refusal::InvalidSetting`] for the first invalid one.
    pub fn check(&self) -> Result<(), Refusal> {
        const OPERATIONS_MAX: u64 = 4_096;
        const ANY: u64 = u64::MAX;

        let ranges = [
            ("format", self.format, 1, ANY),
            ("quota_bytes", self.quota_bytes, 1, ANY),
            ("quota_warning_percent", self.quota_warning_percent, 1, 100),
            ("key_bytes_max", self.key_bytes_max, 1, Self::KEY_BYTES_MAX),
            ("value_bytes_max", self.value_bytes_max, 1, Self::VALUE_BYTES_MAX),
            ("txn_operations_max", self.txn_operations_max, 1, OPERATIONS_MAX),
            ("lease_ttl_ms_min", self.lease_ttl_ms_min, 1, LEASE_TTL_MS_MAX),
            ("session_ttl_ms", self.session_ttl_ms, 1, ANY),
            ("idempotency_ttl_ms", self.idempotency_ttl_ms, 1, ANY),
            ("idempotency_share_percent", self.idempotency_share_percent, 1, 100),
            ("heartbeat_ms", self.heartbeat_ms, 1, ANY),
            ("learner_stable_ms", self.learner_stable_ms, 1, ANY),
            ("dead_after_ms", self.dead_after_ms, 1_000, ANY),
        ];
        for (name, value, min, max) in ranges {
            if value < min || value > max {
                let why = if max == ANY {
                    format!("it is at least {min}")
                } else {
                    format!("it is from {min} to {max}")
                };
                return Err(invalid(name, value, why));
            }
        }
        if self.election_timeout_ms_min <= self.heartbeat_ms {
            let why = format!("it must be longer than heartbeat_ms, {} ms", self.heartbeat_ms);
            return Err(invalid("election_timeout_ms_min", self.election_timeout_ms_min, why));
        }
        if self.election_timeout_ms_max <= self.election_timeout_ms_min {
            let min = self.election_timeout_ms_min;
            let why = format!("it must be longer than election_timeout_ms_min, {min} ms");
            return Err(invalid("election_timeout_ms_max", self.election_timeout_ms_max, why));
        }
        Ok(())
    }
}

fn invalid(name: &str, value: u64, why: String) -> Refusal {
    Refusal::InvalidSetting { name: name.into(), value, why: why.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_settings_are_valid() {
        assert_eq!(Settings::default().check(), Ok(()));
    }

    #[test]
    fn each_setting_has_bounds_and_is_named() {
        let good = Settings::default;
        let cases = [
            ("format", Settings { format: 0, ..good() }),
            ("quota_bytes", Settings { quota_bytes: 0, ..good() }),
            ("quota_warning_percent", Settings { quota_warning_percent: 101, ..good() }),
            ("key_bytes_max", Settings { key_bytes_max: 0, ..good() }),
            ("value_bytes_max", Settings { value_bytes_max: 1 << 40, ..good() }),
            ("txn_operations_max", Settings { txn_operations_max: 0, ..good() }),
            ("lease_ttl_ms_min", Settings { lease_ttl_ms_min: u64::MAX, ..good() }),
            ("session_ttl_ms", Settings { session_ttl_ms: 0, ..good() }),
            ("idempotency_ttl_ms", Settings { idempotency_ttl_ms: 0, ..good() }),
            ("idempotency_share_percent", Settings { idempotency_share_percent: 0, ..good() }),
            ("heartbeat_ms", Settings { heartbeat_ms: 0, ..good() }),
            ("learner_stable_ms", Settings { learner_stable_ms: 0, ..good() }),
            ("dead_after_ms", Settings { dead_after_ms: 999, ..good() }),
            ("election_timeout_ms_min", Settings { election_timeout_ms_min: 50, ..good() }),
            ("election_timeout_ms_max", Settings { election_timeout_ms_max: 150, ..good() }),
        ];
        for (expected, settings) in cases {
            match settings.check() {
                Err(Refusal::InvalidSetting { name, .. }) => assert_eq!(&*name, expected),
                other => panic!("{expected}: {other:?}"),
            }
        }
    }
}
