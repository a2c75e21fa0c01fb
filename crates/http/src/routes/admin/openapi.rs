//! `GET /openapi.json`: the OpenAPI document.

use std::sync::Arc;

use bytes::Bytes;
use mainstay_api::OPENAPI;

use crate::{
    answer,
    query::Query,
    router::{Answered, Asked},
    running_node::RunningNode,
};

/// `GET /openapi.json`.
pub(crate) async fn get(node: Arc<RunningNode>, request: Asked) -> Answered {
    Query::parse(request.uri().query(), &[])?;
    let document = Bytes::from_static(OPENAPI.as_bytes());
    Ok(answer::bytes(node.front.stamp.now(), "application/json", document))
}
