//! A group of tasks that can be ended together, so that a node can start again in its process.
//!
//! A task is in the group of the task that spawned it. Threads are in none.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::{sync::Notify, task::AbortHandle};

use crate::{
    rng::Rng,
    scope::{SCOPE, Scope, ScopeState, with_scope},
};

/// The tasks that were spawned within [`Self::run`], directly or not. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct TaskGroup(Arc<GroupState>);

#[derive(Debug, Default)]
struct GroupState {
    tasks: Mutex<Tasks>,
    emptied: Notify,
}

#[derive(Debug, Default)]
struct Tasks {
    /// A task has no handle until its spawn has returned.
    running: BTreeMap<u64, Option<AbortHandle>>,
    next_id: u64,
    is_cancelled: bool,
}

/// The place of one task in a group, until its future is dropped.
pub(super) struct GroupMember {
    pub(super) group: TaskGroup,
    pub(super) id: u64,
}

impl TaskGroup {
    /// Runs `future` in the caller's task and scope; the tasks that it spawns are in this group.
    pub async fn run<F: Future>(&self, future: F) -> F::Output {
        let state = with_scope(ScopeState::fork).unwrap_or_else(|| {
            let Scope { seed, clock, supervisor } = Scope::production();
            ScopeState { rng: RefCell::new(Rng::new(seed)), clock, supervisor, member: None }
        });
        SCOPE.scope(Some(ScopeState { member: Some(self.join()), ..state }), future).await
    }

    /// Ends all tasks at their next await, and returns when their futures are dropped. The future of
    /// [`Self::run`] must have been dropped before.
    pub async fn cancel(&self) {
        let handles: Vec<AbortHandle> = {
            let mut tasks = self.0.tasks.lock();
            tasks.is_cancelled = true;
            tasks.running.values_mut().filter_map(Option::take).collect()
        };
        handles.iter().for_each(AbortHandle::abort);
        while !self.0.tasks.lock().running.is_empty() {
            self.0.emptied.notified().await;
        }
    }

    pub(super) fn join(&self) -> GroupMember {
        let mut tasks = self.0.tasks.lock();
        let id = tasks.next_id;
        tasks.next_id += 1;
        tasks.running.insert(id, None);
        GroupMember { group: self.clone(), id }
    }

    /// Notes the handle of the task `id`, which may have ended already.
    pub(super) fn spawned(&self, id: u64, handle: AbortHandle) {
        let mut tasks = self.0.tasks.lock();
        if tasks.is_cancelled {
            drop(tasks);
            handle.abort();
        } else if let Some(slot) = tasks.running.get_mut(&id) {
            *slot = Some(handle);
        }
    }
}

impl Drop for GroupMember {
    fn drop(&mut self) {
        let (_handle, is_last) = {
            let mut tasks = self.group.0.tasks.lock();
            (tasks.running.remove(&self.id), tasks.running.is_empty())
        };
        if is_last {
            self.group.0.emptied.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::spawn;

    /// Spawns a task that holds a value when it is dropped.
    struct SpawnOnDrop(Arc<()>);

    impl Drop for SpawnOnDrop {
        fn drop(&mut self) {
            spawn(hold(Arc::clone(&self.0)));
        }
    }

    async fn hold<T>(_value: T) {
        pending::<()>().await;
    }

    #[tokio::test]
    async fn cancelling_drops_all_descendants_of_a_group_and_no_other_task() {
        let (inside, outside, group) = (Arc::new(()), Arc::new(()), TaskGroup::default());
        Scope::production()
            .run(async {
                spawn(hold(Arc::clone(&outside)));
                let held = SpawnOnDrop(Arc::clone(&inside));
                let parent = async { drop(spawn(hold(held))) };
                group.run(async { spawn(parent).await }).await.expect("returns");
                assert_eq!(Arc::strong_count(&inside), 2);
                group.cancel().await;
            })
            .await;
        assert_eq!([&inside, &outside].map(Arc::strong_count), [1, 2]);
    }
}
