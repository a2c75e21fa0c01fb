//! The longest run of sound entries that follows the snapshot of a damaged directory.

use crate::{data_dir::damaged::DamagedDirectory, entry::LogPosition, wal::known_terms::TermSpan};

impl DamagedDirectory {
    /// The entries after the snapshot, up to the first of which no sound frame has a copy.
    ///
    /// They are those of the newest log that can be traced back to the snapshot. That is the last
    /// one, unless damage hides a change of term; then it is the log as it stood before that damage.
    pub(in crate::data_dir) fn intact_prefix(&self) -> Vec<TermSpan> {
        let terms = self.known_terms();
        let covered = self.covered();
        let follows_snapshot = |end: &LogPosition| match covered {
            Some(covered) => terms.term_at(*end, covered.index) == Some(covered.term),
            None => terms.term_at(*end, 0).is_some(),
        };
        let earlier_ends = self.log.damage.iter().rev().filter_map(|range| range.after);
        let Some(end) = self.last().into_iter().chain(earlier_ends).find(follows_snapshot) else {
            return Vec::new();
        };
        let mut next = covered.map_or(0, |covered| covered.index + 1);
        let mut prefix = Vec::new();
        for span in terms.trace(end) {
            while next <= span.last {
                let sound = self.first_sound(TermSpan { first: next, ..span });
                let Some(sound) = sound.filter(|sound| sound.first == next) else { return prefix };
                next = sound.last + 1;
                prefix.push(sound);
            }
        }
        prefix
    }
}
