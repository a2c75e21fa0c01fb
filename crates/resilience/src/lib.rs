//! Patterns that keep one failing or greedy part from taking down the rest.
//!
//! | question | pattern |
//! |---|---|
//! | Is the dependency worth a call at all? | [`Breaker`] |
//! | Does the caller ask too often? | [`TokenBucket`] |
//! | Do too many calls run at once? | [`Bulkhead`], whose size an [`AdaptiveLimit`] can find |
//! | Whose turn is it? | [`FairQueue`] |
//! | Who is refused first? | [`Priority`] |
//! | How long to wait for a response? | [`LatencyEstimate`] |
//! | When, and whether, to try again? | [`Backoff`], [`RetryBudget`] |
//! | How reliable and how fast has it been? | [`ErrorBudget`], [`LatencyBudget`], [`CheckHistory`] |
//! | Is the protection itself safe to switch on? | [`Rollout`] |
//!
//! ```
//! use std::time::Instant;
//! use mainstay_resilience::{Breaker, breaker::BreakerSettings};
//!
//! let started = Instant::now();
//! let breaker = Breaker::new(BreakerSettings::default());
//! for _call in 0..5 {
//!     let permit = breaker.enter(started.elapsed()).expect("closed until the fifth failure");
//!     match "not a number".parse::<u32>() {
//!         Ok(_number) => breaker.succeeded(permit, started.elapsed()),
//!         Err(_failure) => breaker.failed(permit, started.elapsed()),
//!     };
//! }
//! let rejected = breaker.enter(started.elapsed()).expect_err("open for a minute");
//! assert!(rejected.retry_after.is_some());
//! ```
//!
//! Every pattern is a small state machine that stands by itself: no I/O, clock, thread, timer, task
//! or log, and no allocation for a call, except in the fair queue. The caller makes the call,
//! waits, and reports the result.
//!
//! Patterns that decide about calls are shared without a lock; those that take `&mut self` belong
//! to one owner.
//!
//! When several surround a call, the breaker belongs next to the call, so that a request refused by
//! a limit does not count as a failure of the dependency. Retries belong outside of the breaker, so
//! that it decides about every attempt.
//!
//! Time is passed in as a duration since an origin of the caller's choice. Every clock can provide
//! that, a simulated one included, and unlike an `Instant` it fits into an atomic word and can be
//! stored. The origin is any point on a monotonic clock, such as the start of the process, and 1970
//! for [`ErrorBudget`] and [`CheckHistory`], which outlive the process.
//!
//! Each module explains one pattern, and holds the types that belong to it. Start reading at
//! [`breaker`]; `examples/protected_call.rs` protects a call with several patterns.

pub mod adaptive_limit;
pub mod backoff;
pub mod breaker;
pub mod bulkhead;
pub mod check_history;
pub mod error_budget;
pub mod fair_queue;
pub mod latency_budget;
pub mod latency_estimate;
pub mod priority;
pub mod retry_budget;
pub mod rollout;
mod series;
mod time_units;
pub mod token_bucket;

pub use adaptive_limit::AdaptiveLimit;
pub use backoff::Backoff;
pub use breaker::Breaker;
pub use bulkhead::Bulkhead;
pub use check_history::CheckHistory;
pub use error_budget::ErrorBudget;
pub use fair_queue::FairQueue;
pub use latency_budget::LatencyBudget;
pub use latency_estimate::LatencyEstimate;
pub use priority::Priority;
pub use retry_budget::RetryBudget;
pub use rollout::Rollout;
pub use series::Counts;
pub use token_bucket::TokenBucket;
