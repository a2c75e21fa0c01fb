//! The names of a chain's objects.
//!
//! ```text
//! 00c0ffee00c0ffee/segments/00000012/3456      segment 123456 of that cluster
//! 00c0ffee00c0ffee/bases/<base>                what a base consists of
//! 00c0ffee00c0ffee/parts/<base>/000007         its content
//! 00c0ffee00c0ffee/initial/...                 a base of the state that replaced a primary
//! 00c0ffee00c0ffee/lost-writes/<entries>.txt   what the cluster applied behind END
//! 00c0ffee00c0ffee/sites/<record>              a cluster of the pair that began with this chain
//! 00c0ffee00c0ffee/standby/<random>            what the standby wrote for the primary to read
//! ```
//!
//! Names sort as the numbers in them, so one listing finds what comes after a known object. Every
//! cluster has a directory of its own, so a restored cluster can be given the same URL as the old
//! one.

/// Segments in one directory.
const DIRECTORY_SEGMENTS: u64 = 10_000;

/// The highest number that the names have digits for: one segment a second for 30,000 years.
pub(crate) const SEGMENT_NUMBER_MAX: u64 = 999_999_999_999;

/// Identifies a base by its point in the history.
///
/// The names of bases sort by log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{index:020}-{wall_ms:020}-{upload:08x}")]
pub struct BaseSnapshotName {
    /// The log index of the last entry in it.
    pub index: u64,
    /// The leader's wall clock at the newest command in it, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Tells bases of the same entry apart, which several nodes may write at once.
    pub upload: u32,
}

impl BaseSnapshotName {
    /// The name for a new base of a node whose last base had the name `previous`.
    ///
    /// Readers start from the base with the highest name. So of two bases of the same entry, the
    /// later one gets the higher name: only it knows whether the chain has restarted in between.
    pub(crate) fn after(previous: Option<Self>, index: u64, wall_ms: u64, random: u64) -> Self {
        let upload = match previous {
            Some(previous) if previous.index == index => previous.upload.wrapping_add(1),
            // The upper half of the numbers is left for later bases of this entry.
            _ => u32::try_from(random >> 33).unwrap_or_default(),
        };
        Self { index, wall_ms, upload }
    }

    /// Reads a name as [`Display`](std::fmt::Display) writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let (index, wall_ms, upload) = (parts.next()?, parts.next()?, parts.next()?);
        let name = Self {
            index: index.parse().ok()?,
            wall_ms: wall_ms.parse().ok()?,
            upload: u32::from_str_radix(upload, 16).ok()?,
        };
        // Only the canonical spelling is accepted.
        (name.to_string() == text).then_some(name)
    }
}

/// The names of one cluster's chain.
#[derive(Debug, Clone)]
pub(crate) struct ObjectNames {
    cluster: String,
}

impl ObjectNames {
    pub(crate) fn new(cluster_id: u64) -> Self {
        Self { cluster: format!("{cluster_id:016x}") }
    }

    /// The names of the chain's initial base, which no listing of its bases finds.
    pub(crate) fn initial(&self) -> Self {
        Self { cluster: format!("{}/initial", self.cluster) }
    }

    pub(crate) fn directory(&self) -> String {
        format!("{}/", self.cluster)
    }

    pub(crate) fn segments(&self) -> String {
        format!("{}/segments/", self.cluster)
    }

    pub(crate) fn segment(&self, number: u64) -> String {
        let (directory, own) = (number / DIRECTORY_SEGMENTS, number % DIRECTORY_SEGMENTS);
        format!("{}/segments/{directory:08}/{own:04}", self.cluster)
    }

    /// The number of the segment with this name; `None` for anything else.
    pub(crate) fn segment_number(&self, name: &str) -> Option<u64> {
        let (directory, own) = name.strip_prefix(&self.segments())?.split_once('/')?;
        let number = directory.parse::<u64>().ok()?.checked_mul(DIRECTORY_SEGMENTS)?;
        let number = number.checked_add(own.parse().ok()?)?;
        (self.segment(number) == name).then_some(number)
    }

    pub(crate) fn bases(&self) -> String {
        format!("{}/bases/", self.cluster)
    }

    pub(crate) fn base(&self, base: &BaseSnapshotName) -> String {
        format!("{}/bases/{base}", self.cluster)
    }

    pub(crate) fn base_name(&self, name: &str) -> Option<BaseSnapshotName> {
        BaseSnapshotName::parse(name.strip_prefix(&self.bases())?)
    }

    pub(crate) fn all_parts(&self) -> String {
        format!("{}/parts/", self.cluster)
    }

    pub(crate) fn parts(&self, base: &BaseSnapshotName) -> String {
        format!("{}/parts/{base}/", self.cluster)
    }

    pub(crate) fn part(&self, base: &BaseSnapshotName, number: usize) -> String {
        format!("{}/parts/{base}/{number:06}", self.cluster)
    }

    pub(crate) fn lost_writes(&self) -> String {
        format!("{}/lost-writes/", self.cluster)
    }

    pub(crate) fn site_records(&self) -> String {
        format!("{}/sites/", self.cluster)
    }

    /// The name of the object by which a standby proves that the primary reads what it writes.
    pub(crate) fn proof(&self, token: u64) -> String {
        format!("{}/standby/{token:016x}", self.cluster)
    }

    /// The name of a short-lived object that tests create-only puts.
    pub(crate) fn probe(&self) -> String {
        format!("{}/probe/0000000000000000", self.cluster)
    }

    /// The base that the part with this name belongs to.
    pub(crate) fn base_of_part(&self, name: &str) -> Option<BaseSnapshotName> {
        BaseSnapshotName::parse(name.strip_prefix(&self.all_parts())?.split_once('/')?.0)
    }
}

/// The cluster that an object belongs to; `None` if it is not one of an archive.
pub(crate) fn cluster_of(name: &str) -> Option<u64> {
    let (cluster, _rest) = name.split_once('/')?;
    let id = u64::from_str_radix(cluster, 16).ok()?;
    (format!("{id:016x}") == cluster).then_some(id)
}

/// Whether an object belongs to a pair of sites, and not to a chain.
pub(crate) fn belongs_to_pair(name: &str) -> bool {
    matches!(name.split('/').nth(1), Some("sites" | "standby"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: BaseSnapshotName =
        BaseSnapshotName { index: 77, wall_ms: 1_700_000_000_000, upload: 0xab };

    #[test]
    fn names_are_read_as_they_are_written() {
        let names = ObjectNames::new(0xc0_ffee);
        assert_eq!(names.segment(123_456), "0000000000c0ffee/segments/00000012/3456");
        for number in [1, 9_999, 10_000, SEGMENT_NUMBER_MAX] {
            assert_eq!(names.segment_number(&names.segment(number)), Some(number));
        }
        assert_eq!(
            names.base(&BASE),
            "0000000000c0ffee/bases/00000000000000000077-00000001700000000000-000000ab"
        );
        assert_eq!(names.base_name(&names.base(&BASE)), Some(BASE));
        assert_eq!(names.base_of_part(&names.part(&BASE, 3)), Some(BASE));
        assert_eq!(cluster_of(&names.segment(1)), Some(0xc0_ffee));
    }

    #[test]
    fn a_later_base_of_the_same_entry_has_a_higher_name() {
        let first = BaseSnapshotName::after(None, 77, 5, u64::MAX);
        let second = BaseSnapshotName::after(Some(first), 77, 5, 0);
        assert!(first.to_string() < second.to_string(), "{first} and {second}");
        let of_next_entry = BaseSnapshotName::after(Some(second), 78, 5, 0);
        assert_eq!(of_next_entry.upload, 0, "another entry gets a random number again");
    }

    #[test]
    fn names_sort_as_their_numbers() {
        let names = ObjectNames::new(1);
        let numbers = [1, 2, 9_999, 10_000, 10_001, 123_456, 99_999_999, SEGMENT_NUMBER_MAX];
        assert!(numbers.map(|number| names.segment(number)).is_sorted());
    }

    #[test]
    fn foreign_names_are_not_recognised() {
        let names = ObjectNames::new(1);
        for name in ["", "x", "0000000000000001/segments/1/2", "0000000000000001/segments/00000000"]
        {
            assert_eq!(names.segment_number(name), None, "{name}");
        }
        for name in ["", "1-2-3", "00000000000000000077-00000001700000000000"] {
            assert_eq!(BaseSnapshotName::parse(name), None, "{name}");
        }
        assert_eq!(cluster_of("c0ffee/segments/00000000/0001"), None);
    }
}
