//! Aligns tokio's task ids, which determine the order in which a runtime drops its tasks.
//!
//! Tokio keeps the tasks of a runtime in shards selected by task id, drops them shard by shard, and
//! takes the ids from a counter of the process. So the order in which a crash closes sockets would
//! depend on the number of tasks in earlier runs. To prevent that, each run starts at the same
//! remainder.

/// A multiple of the number of shards of any runtime.
const PERIOD: u64 = 1024;

/// Consumes task ids until the next one is a multiple of the period.
pub(crate) fn align() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime without drivers needs nothing that could fail");
    runtime.block_on(async {
        loop {
            #[expect(clippy::disallowed_methods, reason = "it does nothing and is in no node")]
            let task = tokio::spawn(std::future::ready(()));
            let id: u64 = task.id().to_string().parse().unwrap_or(PERIOD - 1);
            if id % PERIOD == PERIOD - 1 {
                return;
            }
        }
    });
}
