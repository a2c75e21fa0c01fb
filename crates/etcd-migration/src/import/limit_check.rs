//! Checks the data of the source before anything is written: whether it is within the limits of the
//! destination.

use super::{
    ImportError, ImportSourceData,
    destination::{DestinationLimits, STEP_BYTES_MAX, step_bytes},
    spool::KEY_OVERHEAD_BYTES,
};

/// The maximum number of keys that an error message names.
const NAMED_MAX: usize = 10;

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

/// Fails if the data exceeds a limit. Returns the lowest mod revision of all keys; `None` if there are
/// no keys.
pub(super) fn check_limits(
    data: &ImportSourceData,
    limits: DestinationLimits,
) -> Result<Option<u64>, ImportError> {
    let DestinationLimits { key_bytes_max, value_bytes_max, quota_bytes, .. } = limits;
    let mut oversized = LimitViolations::default();
    let mut oversized_revisions = LimitViolations::default();
    // The logical size of the data in the destination, as counted by its quota.
    let mut bytes = data.leases.len() as u64 * KEY_OVERHEAD_BYTES;
    let (mut first_revision, mut revision, mut revision_bytes) = (None, 0, 0);
    for pair in data.spool.after(0) {
        let pair = pair?;
        first_revision.get_or_insert(pair.mod_revision);
        let (key, value) = (pair.key.len() as u64, pair.value.len() as u64);
        bytes += key + value + KEY_OVERHEAD_BYTES;
        if key > key_bytes_max {
            oversized.add(|| format!("{} (a key of {key} bytes)", shown(&pair.key)));
        } else if value > value_bytes_max {
            oversized.add(|| format!("{} (a value of {value} bytes)", shown(&pair.key)));
        }
        // A revision must fit into a single step.
        let before = if revision == pair.mod_revision { revision_bytes } else { 0 };
        (revision, revision_bytes) = (pair.mod_revision, before + step_bytes(&pair));
        if revision_bytes > STEP_BYTES_MAX && before <= STEP_BYTES_MAX {
            oversized_revisions.add(|| format!("revision {revision}"));
        }
    }

    if oversized.count > 0 {
        return Err(ImportError::Refused(format!(
            "the source exceeds key_bytes_max {key_bytes_max} or value_bytes_max \
             {value_bytes_max} in {} of its keys, and nothing was written: {}; raise the \
             settings with mainstay settings, or make the keys smaller",
            oversized.count,
            oversized.list()
        )));
    }
    if oversized_revisions.count > 0 {
        return Err(ImportError::Refused(format!(
            "what single transactions wrote is more than a step of an import takes \
             ({STEP_BYTES_MAX} bytes), and nothing was written: {}; write some of these keys \
             once more",
            oversized_revisions.list()
        )));
    }
    if bytes >= quota_bytes {
        return Err(ImportError::Refused(format!(
            "the keys make up {bytes} bytes, and the quota of this cluster is {quota_bytes}; \
             nothing was written: raise the setting quota_bytes",
        )));
    }
    Ok(first_revision)
}

/// The beginning of a key, as printable text.
fn shown(key: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    let ellipsis = if key.len() > BYTES_MAX { "…" } else { "" };
    format!("{}{ellipsis}", key[..key.len().min(BYTES_MAX)].escape_ascii())
}
