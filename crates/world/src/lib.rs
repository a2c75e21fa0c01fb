//! The seams between Mainstay and the machine: interfaces that the simulator replaces.
//!
//! The same node code runs in production and in the simulator. All differences are behind the
//! interfaces of this crate: [`Disk`], [`Net`], the clock ([`Instant`], [`sleep`],
//! [`wall_clock_ms`]), entropy ([`random_u64`]), [`ObjectStore`], [`History`] and [`Buggify`].
//! Clock and entropy are task-local: a node runs inside one [`Scope`], which [`spawn`] passes on to
//! new tasks. So a simulated node has its own seed and clock without passing them as parameters.
//! The scope also has the [`TaskSupervisor`], to which background tasks report their failures.
//!
//! The production implementations are here, too ([`RealDisk`], [`RealNet`],
//! [`FileSystemObjectStore`]), except those of cloud storage and the history, which are in
//! `disaster-recovery` and `monitoring`; the simulated ones are in `chaos`. The crate does not know
//! logs, Raft, keys or HTTP.
//!
//! The interfaces are used as trait objects, not as type parameters: see
//! `docs/internals/decisions.md#the-environment-is-a-set-of-trait-objects`.
//!
//! Each interface has a module, with its implementations below it: `disk`, `net`, `object_store`.
//! `scope` has what a task inherits, `task` supervision and work on other threads. Start reading at
//! [`World`].

mod buggify;
mod clock;
mod disk;
mod error_chain;
mod error_class;
mod history;
mod net;
mod node_clock;
mod object_store;
mod process_limits;
mod retry;
mod rng;
mod scope;
mod secret_bytes;
mod task;
mod task_supervisor;
pub mod test_support;
mod text_encoding;
mod url_secrets;

use std::sync::Arc;

pub use buggify::{
    Attachment, Bug, BugInjector, Buggify, CrashPoint, EntryMark, MemberSets, NodeEvent, StoreFault,
};
pub use clock::{
    ALIGNMENT, Elapsed, Instant, aligned, sleep, sleep_aligned, sleep_until, timeout,
    true_duration, wall_clock_ms, wall_clock_ns,
};
pub use disk::data_dir_lock::{DataDirError, DataDirLock, LOCK_FILE};
pub use disk::interposed::{DiskCall, DiskInterposer, DiskIntervention, InterposedDisk};
pub use disk::ownership::{DirectoryForOwner, Owner, check_access};
pub use disk::read_only::{OnRead, ReadOnlyDisk};
pub use disk::real::RealDisk;
pub use disk::space::{capacity_bytes, free_bytes};
pub use disk::tracked::TrackedDisk;
pub use disk::{Disk, DiskFuture, FileId};
pub use error_chain::with_causes;
pub use error_class::ErrorClass;
pub use history::{EventLog, History, HistoryRecord, HistoryRecordBuffer, MemoryHistory};
pub use net::merged::merge_listeners;
pub use net::real::RealNet;
pub use net::shared::SharedListener;
pub use net::unix::bind_unix_socket;
pub use net::{EVERY_HOST, Listener, Net, NetFuture, Stream, Transport, UNIX_PREFIX};
pub use node_clock::{NodeClock, whole_ms};
pub use object_store::file_system::FileSystemObjectStore;
pub use object_store::memory::MemoryObjectStore;
pub use object_store::{OBJECT_PAGE_MAX, ObjectError, ObjectErrorKind, ObjectStore};
pub use process_limits::{
    address_space_max, lower_priority, memory_bytes_max, memory_bytes_used, memory_bytes_used_by,
    open_value_files_max, raise_open_files_limit,
};
pub use retry::retry;
pub use rng::Rng;
pub use scope::task_group::TaskGroup;
pub use scope::{BoxFuture, JoinHandle, Scope, random_bytes, random_u64, spawn, task_supervisor};
pub use secret_bytes::secret_bytes;
pub use task::offload::offload;
pub use task::supervision::{
    restarted, spawn_critical, spawn_critical_job, spawn_critical_thread, spawn_restarted,
    spawn_restarted_thread,
};
pub use task::when_woken::PollWhenWoken;
pub use task::worker_thread::{WorkerThread, WorkerThreadBusy};
pub use task_supervisor::{TaskFailure, TaskReport, TaskSupervisor};
pub use text_encoding::{TextDecodeError, decode_text, decode_text_lossy};
pub use url_secrets::without_url_secrets;

/// All interfaces to the outside that a node needs.
#[derive(Clone)]
pub struct World {
    /// The data directory, for log and vote. Its calls are executed in order.
    pub log_disk: Arc<dyn Disk>,
    /// The same directory through a second I/O queue with its own thread, so that a log write
    /// never waits for a snapshot.
    pub snapshot_disk: Arc<dyn Disk>,
    /// The network.
    pub net: Arc<dyn Net>,
    /// Node-local records that no guarantee depends on.
    pub history: Arc<dyn History>,
    /// Where the cluster's archive is kept, if it has one.
    pub archive: Option<Arc<dyn ObjectStore>>,
    /// Planted bugs and delays; empty in production.
    pub buggify: Buggify,
}

impl std::fmt::Debug for World {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("World").field("buggify", &self.buggify).finish_non_exhaustive()
    }
}
