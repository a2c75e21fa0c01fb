//! Checks the data of the source before anything is written: whether it is within the limits of the
//! destination.

use mainstay_client::KeyValue;

use super::{
    ImportError, ImportSourceData,
    destination::{DestinationLimits, STEP_BYTES_MAX, step_bytes},
    spool::KEY_OVERHEAD_BYTES,
};

/// The maximum number of keys that an error message names.
const NAMED_MAX: usize = 10;

/// The result of the check.
pub(super) struct ImportLimitCheck {
    /// The lowest mod revision of all keys; `None` if there are no keys.
    pub(super) first_revision: Option<u64>,
    limits: DestinationLimits,
    /// The logical size of the data in the destination, as counted by its quota.
    bytes: u64,
    oversized: LimitViolations,
    oversized_revisions: LimitViolations,
}

/// Items that exceed a limit: the names of the first few, and their number.
#[derive(Default)]
struct LimitViolations {
    named: Vec<String>,
    count: u64,
}

impl LimitViolations {
    fn add(&mut self, name: impl FnOnce() -> String) {
        self.count += 1;
        if self.named.len() < NAMED_MAX {
            self.named.push(name());
        }
    }

    fn list(&self) -> String {
        let rest = self.count - self.named.len() as u64;
        let more = if rest > 0 { format!(", and {rest} more") } else { String::new() };
        format!("{}{more}", self.named.join(", "))
    }
}

impl ImportLimitCheck {
    /// Checks all keys.
    pub(super) fn of(
        data: &ImportSourceData,
        limits: DestinationLimits,
    ) -> Result<Self, ImportError> {
        let mut check = Self {
            first_revision: None,
            limits,
            bytes: data.leases.len() as u64 * KEY_OVERHEAD_BYTES,
            oversized: LimitViolations::default(),
            oversized_revisions: LimitViolations::default(),
        };
        let mut revision = (0, 0_usize);
        for pair in data.spool.after(0) {
            let pair = pair?;
            check.first_revision.get_or_insert(pair.mod_revision);
            check.add_pair(&pair);
            // A revision must fit into a single step.
            let bytes = step_bytes(&pair);
            revision = if revision.0 == pair.mod_revision {
                (revision.0, revision.1 + bytes)
            } else {
                (pair.mod_revision, bytes)
            };
            if revision.1 > STEP_BYTES_MAX && revision.1 - bytes <= STEP_BYTES_MAX {
                check.oversized_revisions.add(|| format!("revision {}", pair.mod_revision));
            }
        }
        Ok(check)
    }

    fn add_pair(&mut self, pair: &KeyValue) {
        let (key, value) = (pair.key.len() as u64, pair.value.len() as u64);
        self.bytes += key + value + KEY_OVERHEAD_BYTES;
        if key > self.limits.key_bytes_max {
            self.oversized.add(|| format!("{} (a key of {key} bytes)", shown(&pair.key)));
        } else if value > self.limits.value_bytes_max {
            self.oversized.add(|| format!("{} (a value of {value} bytes)", shown(&pair.key)));
        }
    }

    /// Returns an error if the data exceeds a limit.
    pub(super) fn verdict(&self) -> Result<(), ImportError> {
        let DestinationLimits { key_bytes_max, value_bytes_max, quota_bytes, .. } = self.limits;
        if self.oversized.count > 0 {
            return Err(ImportError::Refused(format!(
                "the source exceeds key_bytes_max {key_bytes_max} or value_bytes_max \
                 {value_bytes_max} in {} of its keys, and nothing was written: {}; raise the \
                 settings with PUT /v1/cluster/settings, or make the keys smaller",
                self.oversized.count,
                self.oversized.list()
            )));
        }
        if self.oversized_revisions.count > 0 {
            return Err(ImportError::Refused(format!(
                "what single transactions wrote is more than a step of an import takes \
                 ({STEP_BYTES_MAX} bytes), and nothing was written: {}; write some of these keys \
                 once more",
                self.oversized_revisions.list()
            )));
        }
        if self.bytes >= quota_bytes {
            return Err(ImportError::Refused(format!(
                "the keys make up {} bytes, and the quota of this cluster is {quota_bytes}; \
                 nothing was written: raise the setting quota_bytes",
                self.bytes
            )));
        }
        Ok(())
    }
}

/// The beginning of a key, as printable text.
fn shown(key: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    let ellipsis = if key.len() > BYTES_MAX { "…" } else { "" };
    format!("{}{ellipsis}", key[..key.len().min(BYTES_MAX)].escape_ascii())
}
