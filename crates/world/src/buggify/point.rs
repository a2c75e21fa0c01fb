//! The places at which a simulation can delay a task, or crash its node.

named! {
    /// A place at which the order of tasks or of writes matters. The name begins with its crate.
    CrashPoint {
        BeforeApply "consensus.before-apply",
        BeforeBatch "consensus.before-batch",
        BeforeTakeover "consensus.before-takeover",
        SnapshotChunkEncoded "consensus.snapshot-chunk",
        BeforeWitnessRead "disaster-recovery.before-witness-read",
        BeforeSetAside "repair.before-set-aside",
        AfterRepairRename "storage.after-repair-rename",
        AfterSealRename "storage.after-seal-rename",
        AfterSegmentRename "storage.after-segment-rename",
        AfterSnapshotRename "storage.after-snapshot-rename",
        AfterSync "storage.after-sync",
        AfterVoteSync "storage.after-vote-sync",
        BeforeRepairSync "storage.before-repair-sync",
        BeforeSealSync "storage.before-seal-sync",
        BeforeSnapshotRename "storage.before-snapshot-rename",
        BeforeSync "storage.before-sync",
        BeforeVoteSync "storage.before-vote-sync",
        BeforeWrite "storage.before-write",
        SnapshotChunkWritten "storage.snapshot-chunk",
    }
}
