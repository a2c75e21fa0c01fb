//! Authentication and authorization: who the client is, and what it may do.
//!
//! `rules` says which permissions an operation needs. `authorizer` applies them to a request, and
//! verifies its credentials with `passwords` and `tokens`.

pub(crate) mod authorizer;
pub(crate) mod passwords;
pub(crate) mod rules;
pub(crate) mod tokens;
