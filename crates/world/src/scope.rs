//! The scope of a node: its seed, its clock and its task supervisor, inherited by every task it
//! spawns.
//!
//! A simulation runs several nodes in one process. Each node must draw random numbers that depend
//! only on its seed, and must have its own clock. So both are task-local, and a node starts tasks
//! only with [`spawn`]. Spawning forks the [`Rng`]: each
//! task has its own random stream, so its numbers do not depend on how often other tasks draw.
//!
//! Outside any scope (in a command-line client or a unit test), seeds come from the operating
//! system and the clock is the machine's.

pub(crate) mod task_group;

use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
};

use self::task_group::GroupMember;
use crate::{node_clock::NodeClock, rng::Rng, task_supervisor::TaskSupervisor};

tokio::task_local! {
    /// `None` in a task that was spawned outside any scope.
    static SCOPE: Option<ScopeState>;
}

/// The task-local state.
struct ScopeState {
    rng: RefCell<Rng>,
    clock: Arc<NodeClock>,
    supervisor: TaskSupervisor,
    /// It is dropped after the task's future.
    member: Option<GroupMember>,
}

impl ScopeState {
    /// The state of a new task, in no group.
    fn fork(&self) -> Self {
        Self {
            rng: RefCell::new(self.rng.borrow_mut().fork()),
            clock: Arc::clone(&self.clock),
            supervisor: self.supervisor.clone(),
            member: None,
        }
    }
}

/// The seed, the clock and the task supervisor of a node.
#[derive(Debug, Clone)]
pub struct Scope {
    seed: u64,
    clock: Arc<NodeClock>,
    supervisor: TaskSupervisor,
}

impl Scope {
    /// The scope of a production node: a seed from the operating system and the machine's clock.
    #[must_use]
    pub fn production() -> Self {
        let clock = Arc::new(NodeClock::real());
        Self { seed: os_entropy(), clock, supervisor: TaskSupervisor::default() }
    }

    /// The scope of a simulated node.
    #[must_use]
    pub fn simulated(seed: u64, clock: Arc<NodeClock>) -> Self {
        Self { seed, clock, supervisor: TaskSupervisor::default() }
    }

    /// Runs `future` and everything it [`spawn`]s inside this scope.
    pub async fn run<F: Future>(self, future: F) -> F::Output {
        let state = Some(ScopeState {
            rng: RefCell::new(Rng::new(self.seed)),
            clock: Arc::clone(&self.clock),
            supervisor: self.supervisor,
            member: None,
        });
        if self.clock.is_real() {
            SCOPE.scope(state, future).await
        } else {
            SCOPE.scope(state, gated(self.clock, future)).await
        }
    }
}

/// The handle of a spawned task.
pub type JoinHandle<T> = tokio::task::JoinHandle<T>;

/// Starts a task that inherits the scope of the caller.
///
/// Nobody notices its end, so in a node it is for one connection, request or call. Background tasks
/// start with [`crate::spawn_critical`] or [`crate::spawn_restarted`].
///
/// The future is boxed: tokio's task code is generic over the future, and compiling a copy of it
/// for every task was the largest part of the build time.
#[track_caller]
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(Box::pin(future))
}

#[track_caller]
fn spawn_boxed<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    let child = with_scope(|scope| ScopeState {
        member: scope.member.as_ref().map(|parent| parent.group.join()),
        ..scope.fork()
    });
    let member = child.as_ref().and_then(|child| child.member.as_ref());
    let member = member.map(|member| (member.group.clone(), member.id));
    let future = match &child {
        Some(child) if !child.clock.is_real() => Box::pin(gated(Arc::clone(&child.clock), future)),
        Some(_) | None => future,
    };
    let handle = tokio::spawn(SCOPE.scope(child, future));
    if let Some((group, id)) = member {
        group.spawned(id, handle.abort_handle());
    }
    handle
}

fn with_scope<T>(read: impl FnOnce(&ScopeState) -> T) -> Option<T> {
    SCOPE.try_with(|scope| scope.as_ref().map(read)).ok().flatten()
}

/// A boxed future.
///
/// Functions outside the hot path return it, so that their future is compiled only once, in their
/// own crate. The future of an `async fn`, with everything that it awaits, is compiled again in
/// every crate that awaits it.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs `future`, except while its simulated node is paused. A panic is caught and the future is
/// never polled again: a runtime that is shut down in the middle of a poll would panic again and
/// abort the whole simulation.
async fn gated<F: Future>(clock: Arc<NodeClock>, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let poll = || {
            if clock.holds(context) { Poll::Pending } else { future.as_mut().poll(context) }
        };
        catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|panic| {
            clock.record_panic(panic.as_ref());
            Poll::Pending
        })
    })
    .await
}

/// The next random number of the calling task. Not for secrets, which must come from the operating
/// system.
#[must_use]
pub fn random_u64() -> u64 {
    with_scope(|scope| scope.rng.borrow_mut().next_u64()).unwrap_or_else(os_entropy)
}

/// Fills `bytes` with random numbers of the calling task.
pub fn random_bytes(bytes: &mut [u8]) {
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&random_u64().to_le_bytes()[..chunk.len()]);
    }
}

/// The clock of the calling task; `None` outside any scope.
pub(crate) fn with_clock<T>(read: impl FnOnce(&NodeClock) -> T) -> Option<T> {
    with_scope(|scope| read(&scope.clock))
}

/// The supervisor of the calling task's node; outside any scope, a new one.
#[must_use]
pub fn task_supervisor() -> TaskSupervisor {
    with_scope(|scope| scope.supervisor.clone()).unwrap_or_default()
}

/// 64 random bits from the operating system, by way of the standard library's randomly keyed
/// hasher.
fn os_entropy() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let mut hasher = std::collections::hash_map::RandomState::new().build_hasher();
    hasher.write_u32(std::process::id());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn numbers(seed: u64) -> Vec<u64> {
        let clock = Arc::new(NodeClock::real());
        Scope::simulated(seed, clock)
            .run(async {
                let child = spawn(async { random_u64() });
                let mut drawn = vec![random_u64(), random_u64()];
                drawn.push(child.await.expect("the child ends"));
                drawn
            })
            .await
    }

    #[tokio::test]
    async fn one_seed_gives_one_sequence_children_included() {
        assert_eq!(numbers(7).await, numbers(7).await);
        assert_ne!(numbers(7).await, numbers(8).await);
    }

    #[tokio::test]
    async fn a_child_draws_from_a_stream_of_its_own() {
        let drawn = numbers(7).await;
        assert_ne!(drawn[0], drawn[2]);
        assert_ne!(drawn[1], drawn[2]);
    }

    #[test]
    fn outside_any_scope_two_numbers_differ() {
        assert_ne!(random_u64(), random_u64());
    }

    #[test]
    fn random_bytes_fills_an_odd_length() {
        let mut bytes = [0; 13];
        random_bytes(&mut bytes);
        assert_ne!(bytes, [0; 13]);
    }
}
