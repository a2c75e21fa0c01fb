//! Runs a future to its end on a runtime of tokio.

use std::{io, pin::Pin};

use tokio::runtime::{Builder, Runtime};

/// Runs `future`, and with it the tasks of `runtime`.
pub fn block_on<T>(runtime: &Runtime, future: impl Future<Output = T>) -> T {
    let mut output = None;
    run(runtime, Box::pin(async { output = Some(future.await) }));
    output.expect("the future has ended")
}

/// Runs `future` on a new runtime that uses only the calling thread.
///
/// # Errors
/// If the OS cannot provide an event queue.
pub fn on_one_thread<T>(future: impl Future<Output = T>) -> io::Result<T> {
    Ok(block_on(&Builder::new_current_thread().enable_all().build()?, future))
}

/// tokio's scheduler loop is generic over the future; this function makes it compile once, here.
fn run(runtime: &Runtime, future: Pin<Box<dyn Future<Output = ()> + '_>>) {
    runtime.block_on(future);
}
