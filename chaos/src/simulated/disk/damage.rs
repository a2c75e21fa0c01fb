//! Damage to data that was written and synced.

use std::fmt;

/// What happens to one sector of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskDamage {
    /// One bit is flipped.
    FlippedBit,
    /// The disk has acknowledged the last write without making it: the sector has what it had
    /// before, which is zeros if it was written only once.
    LostWrite,
    /// A write that was meant for another sector of the file has landed here, too.
    MisdirectedWrite,
    /// Every read of the sector fails, until it is written again.
    UnreadableSector,
}

impl DiskDamage {
    /// All kinds.
    pub const ALL: [Self; 4] =
        [Self::FlippedBit, Self::LostWrite, Self::MisdirectedWrite, Self::UnreadableSector];
}

impl fmt::Display for DiskDamage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::FlippedBit => "a flipped bit",
            Self::LostWrite => "a lost write",
            Self::MisdirectedWrite => "a misdirected write",
            Self::UnreadableSector => "an unreadable sector",
        })
    }
}

/// A byte of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePlace {
    /// The file.
    pub file: String,
    /// The offset of the byte.
    pub offset: u64,
}
