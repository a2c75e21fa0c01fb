//! Running work beside the caller: supervised background tasks (`supervision`), short computations
//! (`offload`) and long ones (`worker_thread`) on other threads, and waiting cheaply
//! (`when_woken`).

pub(crate) mod offload;
pub(crate) mod supervision;
pub(crate) mod when_woken;
pub(crate) mod worker_thread;
