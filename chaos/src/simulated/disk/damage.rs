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

/// What happens to a whole file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileDamage {
    /// Its name is removed. A process that has it open goes on using it.
    Deleted,
    /// It ends at a random byte of what was written.
    Truncated,
    /// It has no byte left.
    Emptied,
    /// It has zeros from a random byte of what was written to its end.
    ZeroedToEnd,
    /// It has the content that it had earlier.
    OlderVersion,
    /// It has the content of another node's file of the same kind.
    OfAnotherNode,
}

impl FileDamage {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::Deleted,
        Self::Truncated,
        Self::Emptied,
        Self::ZeroedToEnd,
        Self::OlderVersion,
        Self::OfAnotherNode,
    ];
}

impl fmt::Display for FileDamage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Deleted => "is deleted",
            Self::Truncated => "is truncated",
            Self::Emptied => "is emptied",
            Self::ZeroedToEnd => "is zeroed to its end",
            Self::OlderVersion => "is put back to an older version",
            Self::OfAnotherNode => "is overwritten with another node's",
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
