//! The pages of the console, one module each. A handler returns only the content of its page.

pub(super) mod admin;
pub(super) mod backups;
pub(super) mod events;
pub(super) mod keys;
pub(super) mod leases;
pub(super) mod members;
pub(super) mod overview;
pub(super) mod recovery;
pub(super) mod runbook;
pub(super) mod usage;
pub(super) mod users;

use http::StatusCode;
use mainstay_admin::Problem;
use mainstay_api::ErrorCode;
use mainstay_service::{Denied, ServiceError};

/// An error of authorization that says which `right` a page needs.
fn needing(error: ServiceError, right: &str) -> Problem {
    let ServiceError::Denied(Denied::NotPermitted { user, .. }) = &error else {
        return error.into();
    };
    let detail = format!("This page needs {right}, which the user {user} does not have");
    Problem::new(StatusCode::FORBIDDEN, ErrorCode::PermissionDenied, "Not permitted", detail)
}
