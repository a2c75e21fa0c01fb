//! The routes of the native API, by their users.

pub(crate) mod admin;
pub(crate) mod health;
pub(crate) mod store;
