//! The limits that both APIs apply to a request before they decode it.
//!
//! A list item takes two bytes on the wire and over a hundred when decoded, so a limit on bytes
//! does not bound memory. Lists are therefore counted first, in one pass that keeps no item. The
//! content is validated after decoding, in `operations::keys` and by
//! [`mainstay_kv::Command::check`].

mod arriving_body;
mod body_budget;
mod json_scan;

use mainstay_kv::{Settings, TXN_DEPTH_MAX};

pub use self::{
    arriving_body::{ArrivingBody, BODY_TIMEOUT, BodyError},
    body_budget::{BodyBudget, BodyReservation, BudgetExceeded},
    json_scan::JsonLimitScanner,
};

/// The limits on the lists of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListLimits {
    /// The most items in the longest list of an object, together with the longest lists of the
    /// objects around it. This is how etcd counts the operations of nested transactions.
    pub items: u64,
    /// The most items in all lists together.
    pub total: u64,
}

impl ListLimits {
    /// The limits of a transaction.
    ///
    /// etcd's rule alone lets the total grow exponentially with the depth. With the default
    /// settings, the total here admits every transaction of two levels.
    #[must_use]
    pub const fn of_txn(settings: &Settings) -> Self {
        let items = settings.txn_operations_max;
        Self { items, total: items.saturating_mul(256) }
    }

    /// The limits of a request without nested lists.
    #[must_use]
    pub const fn flat(items: u64) -> Self {
        Self { items, total: items.saturating_mul(2) }
    }
}

/// The limit that a request exceeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ListLimitError {
    /// [`ListLimits::items`].
    #[error("a list has more than the {0} items allowed")]
    Items(u64),
    /// [`ListLimits::total`].
    #[error("all lists together have more than the {0} items allowed")]
    Total(u64),
    /// Lists are nested deeper than transactions may be.
    #[error("the nesting is deeper than the {TXN_DEPTH_MAX} levels allowed")]
    Depth,
    /// A string of JSON is longer than the encoding of any value.
    #[error("a string has more than the {0} bytes allowed")]
    Text(usize),
}
