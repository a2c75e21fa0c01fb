//! The examples of 3b38199.

mod election;
mod keys;
mod lock;
mod registration;
