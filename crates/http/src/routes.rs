//! All routes behind the two fast paths, and the layers that drain them.

mod admin;
mod handlers;
mod health;
mod index;
#[cfg(test)]
mod openapi_generator;
mod store;

use axum::{
    Extension, Router,
    extract::Request,
    middleware::{Next, from_fn, map_response},
    response::Response,
};
use mainstay_admin::Problem;

use crate::{
    request::RequestInfo,
    response::problem::ErrorResponse,
    router::{ApiRouter, get},
    site_drain::NoDrainMarker,
    state::SharedState,
};

/// The routes of the native API, and those of the `console`.
pub(crate) fn routes(console: Router<SharedState>) -> ApiRouter {
    // Their clients mean this very node: it responds while it stops, and never sends them away.
    let index = [get(index::get, "listRoutes", "Lists all routes")];
    let about_the_node =
        health::routes().route("/v1", index).merge(admin::status_routes()).map(|router| {
            let keep = async |response: Response| (Extension(NoDrainMarker), response);
            router.merge(console).layer(map_response(keep))
        });
    ApiRouter::default()
        .nest("/v1", store::routes())
        .merge(admin::routes())
        .map(|router| router.layer(from_fn(refuse_while_stopping)))
        .merge(about_the_node)
}

async fn refuse_while_stopping(request: Request, next: Next) -> Result<Response, ErrorResponse> {
    if RequestInfo::of(request.extensions()).is_stopping {
        return Err(Problem::shutting_down().into());
    }
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use mainstay_service::Priority::{Read, Scan, Urgent, Write};

    use super::*;

    #[test]
    fn every_request_has_the_priority_of_its_operation() {
        let declarations = routes(Router::new()).declarations;
        for (ids, priority) in [
            (["keepLeaseAlive", "revokeLease", "compact", "transferLeadership"].as_slice(), Urgent),
            (&["txn", "grantLease", "openSession"], Write),
            (&["getLease", "listLeases"], Read),
            (&["listKeys", "watch", "saveSnapshot", "restoreKeys"], Scan),
        ] {
            for id in ids {
                let found = declarations.iter().find(|(_path, declared)| declared.id == *id);
                assert_eq!(
                    found.map(|(_path, declared)| declared.priority),
                    Some(priority),
                    "{id}"
                );
            }
        }
    }
}
