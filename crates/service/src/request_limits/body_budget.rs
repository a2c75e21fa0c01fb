//! The limit on the memory for request bodies that have not arrived completely, over all APIs.
//!
//! A body is buffered until it is complete, and clients can start many. One that arrives in one
//! piece, as nearly all do, is not counted.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use mainstay_replica::memory_limit::MemoryLimit;

use crate::accounts::{Holding, Resource, connection::Connection};

const MIB: usize = 1024 * 1024;

/// The memory for incomplete request bodies; clones share it.
#[derive(Debug, Clone)]
pub struct BodyBudget {
    /// The sum of the bytes of all reservations.
    used: Arc<AtomicUsize>,
    bytes_max: usize,
    /// The connection whose client gets only its share; `None` for small bodies.
    connection: Option<Arc<Connection>>,
}

/// The buffer of one request in a [`BodyBudget`], released when dropped.
#[derive(Debug)]
pub struct BodyReservation {
    budget: BodyBudget,
    bytes: usize,
    held: Option<Holding>,
}

/// A buffer does not fit into the [`BodyBudget`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the requests that are arriving have used up {} MiB, or this client its share of that; nothing \
     was done",
    bytes_max / MIB
)]
pub struct BudgetExceeded {
    bytes_max: usize,
}

impl BodyBudget {
    /// The budget of a node with this limit.
    #[must_use]
    pub fn new(memory: MemoryLimit) -> Self {
        Self { used: Arc::default(), bytes_max: memory.request_body_bytes(), connection: None }
    }

    /// The same budget for the client of `connection`.
    #[must_use]
    pub fn of(&self, connection: Option<&Arc<Connection>>) -> Self {
        Self { connection: connection.cloned(), ..self.clone() }
    }

    /// Starts to count the buffer of a request.
    #[must_use]
    pub fn reservation(&self) -> BodyReservation {
        BodyReservation { budget: self.clone(), bytes: 0, held: None }
    }

    /// The bytes that are reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl BodyReservation {
    /// Sets the size of the buffer.
    ///
    /// # Errors
    /// It has grown beyond the budget, and the request has to be refused.
    pub fn resize(&mut self, bytes: usize) -> Result<(), BudgetExceeded> {
        let BodyBudget { used, bytes_max, connection } = &self.budget;
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes == before {
            return Ok(());
        }
        self.held = None;
        let account = connection.as_ref().filter(|_connection| bytes > 0).map(|it| it.account());
        let has_room = account.as_ref().is_none_or(|it| {
            it.held(Resource::BodyBytes) + bytes as u64
                <= it.share(Resource::BodyBytes, *bytes_max as u64)
        });
        self.held = account.map(|account| account.hold(Resource::BodyBytes, bytes as u64));
        if bytes < before {
            let total = used.fetch_sub(before - bytes, Ordering::Relaxed);
            assert!(total >= before, "the budget includes every reservation");
        } else {
            let total = used.fetch_add(bytes - before, Ordering::Relaxed) + (bytes - before);
            if total > *bytes_max || !has_room {
                return Err(BudgetExceeded { bytes_max: *bytes_max });
            }
        }
        Ok(())
    }
}

impl Drop for BodyReservation {
    fn drop(&mut self) {
        let _shrinking_succeeds = self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_have_a_common_limit_and_are_released_on_drop() {
        let budget = BodyBudget::new(MemoryLimit::default());
        let mut first = budget.reservation();
        first.resize(budget.bytes_max).expect("fits");
        let mut second = budget.reservation();
        assert!(second.resize(1).is_err());
        drop(first);
        second.resize(10).expect("there is room again");
        second.resize(3).expect("is less");
        assert_eq!(budget.used(), 3);
        drop(second);
        assert_eq!(budget.used(), 0);
    }
}
