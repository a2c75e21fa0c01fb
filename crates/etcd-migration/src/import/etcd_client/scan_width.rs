//! Chooses where the range of each page ends while all keys are read.
//!
//! etcd counts every key in the range of a request, whatever its limit. So asking for all remaining
//! keys each time costs it quadratic time. Instead, a range is about as wide as the last full page,
//! and grows while it finds few keys. The width only affects the cost: the ranges never leave a gap.

use bytes::Bytes;

/// etcd counts about this many keys in the time that it needs for an empty request.
const KEYS_PER_REQUEST: u64 = 1_000;

/// The factor by which a range grows after one with few keys.
const GROWTH: u32 = 16;

/// The distance from the first key of a range to its end: `step` in the byte at `position`.
#[derive(Debug, Default)]
pub(super) struct ScanWidth {
    position: usize,
    step: u32,
    /// The ranges with few keys since the last full page.
    misses: u64,
}

impl ScanWidth {
    /// The end of the range that begins at `start`; `None` for all of the `remaining` keys.
    pub(super) fn end(&self, start: &[u8], remaining: u64) -> Option<Bytes> {
        // Counting the rest is then cheaper than the search for the next key has been.
        if remaining <= (self.misses + 1) * KEYS_PER_REQUEST || self.step == 0 {
            return None;
        }
        let mut end = start.to_vec();
        end.resize(self.position + 1, 0);
        let mut carry = self.step;
        for byte in end.iter_mut().rev() {
            let sum = u32::from(*byte) + carry;
            (*byte, carry) = (sum.to_le_bytes()[0], sum >> 8);
        }
        (carry == 0).then(|| end.into())
    }

    /// Takes the width of a full page, which reaches from `first` to `last`.
    pub(super) fn fit(&mut self, first: &[u8], last: &[u8]) {
        let position = first.iter().zip(last).take_while(|(one, other)| one == other).count();
        let Some(high) = last.get(position) else { return };
        let distance = high.saturating_sub(first.get(position).copied().unwrap_or(0));
        *self = Self { position, step: u32::from(distance) + 1, misses: 0 };
    }

    /// Grows after a range with few keys.
    pub(super) const fn grow(&mut self) {
        self.misses += 1;
        self.step *= GROWTH;
        if self.step > 0xff {
            (self.position, self.step) = match self.position {
                0 => (0, 0),
                position => (position - 1, self.step >> 8),
            };
        }
    }
}
