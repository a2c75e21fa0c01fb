//! The option `repair`, which both a damaged start and the repair of a running node obey.

/// What a node does about damage to its own state. A wrong store serves nothing in any mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RepairMode {
    /// Nothing.
    Off,
    /// It records what it would do.
    Observe,
    /// It repairs the damage.
    #[default]
    On,
}

impl RepairMode {
    /// The value of the option.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Observe => "observe",
            Self::On => "on",
        }
    }
}
