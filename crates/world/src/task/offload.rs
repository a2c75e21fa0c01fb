//! Runs computations that take milliseconds on another thread, so that they do not delay other
//! tasks.

use std::any::Any;

use crate::{BoxFuture, JoinHandle, clock::is_simulated};

/// Runs `work` on a thread for blocking work, so that the tasks of the node go on meanwhile. In a
/// simulation it runs at once, in the caller's task.
///
/// # Panics
/// If `work` panics.
pub fn offload<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, T> {
    if is_simulated() {
        return Box::pin(std::future::ready(work()));
    }
    let working = start(Box::new(|| Box::new(work())));
    Box::pin(async move {
        match working.await {
            Ok(result) => *result.downcast().expect("it is the result of `work`"),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down, and drops this task next.
            Err(_cancelled) => std::future::pending().await,
        }
    })
}

/// Types are erased, so that tokio's task code is compiled once.
fn start(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_is_done_on_another_thread() {
        let own = std::thread::current().id();
        assert_ne!(offload(|| std::thread::current().id()).await, own);
    }
}
