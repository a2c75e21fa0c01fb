//! How many bytes of the log's values are cold, and how many could be.

use crate::version_log::value::Value;

/// The default length from which a value is worth moving: its reference takes 80 bytes.
pub const COLD_LEN_MIN: usize = 512;

/// Sums over the versions that were not freed.
#[derive(Debug)]
pub(crate) struct ValueTotals {
    /// The length from which a value may be moved; at least 1.
    pub(crate) len_min: usize,
    /// Bytes of such values in memory.
    pub(crate) cached_bytes: u64,
    /// Bytes of cold values.
    pub(crate) cold_bytes: u64,
    /// Whether a value ever was cold; versions that are retained for walks may still be.
    pub(crate) was_cold: bool,
    /// Whether a cold value ever was compressed.
    pub(crate) was_compressed: bool,
    /// No version below this ordinal has a value that counts as cached.
    pub(crate) cached_from: u64,
}

impl ValueTotals {
    /// Whether the value is in memory and may be moved.
    pub(crate) fn is_cached(&self, value: &Value) -> bool {
        value.in_memory().is_ok_and(|bytes| bytes.len() >= self.len_min)
    }

    pub(crate) fn add(&mut self, value: &Value) {
        if let Some(cold) = value.as_cold() {
            self.was_cold = true;
            self.was_compressed |= cold.reference().compressed_len.is_some();
        }
        if let Some(total) = self.total_of(value) {
            *total += value.len() as u64;
        }
    }

    pub(crate) fn remove(&mut self, value: &Value) {
        if let Some(total) = self.total_of(value) {
            *total = total.saturating_sub(value.len() as u64);
        }
    }

    fn total_of(&mut self, value: &Value) -> Option<&mut u64> {
        match value.in_memory() {
            Ok(bytes) => (bytes.len() >= self.len_min).then_some(&mut self.cached_bytes),
            Err(_cold) => Some(&mut self.cold_bytes),
        }
    }
}

impl Default for ValueTotals {
    fn default() -> Self {
        Self {
            len_min: COLD_LEN_MIN,
            cached_bytes: 0,
            cold_bytes: 0,
            was_cold: false,
            was_compressed: false,
            cached_from: 0,
        }
    }
}
