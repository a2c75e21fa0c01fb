//! Decodes the body of a successful response, and reports one that is malformed.

use mainstay_api::TookEffect;
use serde::de::DeserializeOwned;

use super::policy::CallKind;
use crate::{
    endpoint::Endpoint,
    error::{CallError, Failure, problem_of},
    response::{Response, ResponseMetadata},
    transport::RawResponse,
};

pub(super) fn decode_json<T: DeserializeOwned>(
    kind: CallKind,
    response: RawResponse,
) -> Result<Response<T>, CallError> {
    match serde_json::from_slice(&response.body) {
        Ok(value) => {
            Ok(Response { value, header: ResponseMetadata::from_headers(&response.headers) })
        }
        // The status that the call accepts may also come with an ordinary problem.
        Err(error) => Err(match problem_of(response.status, &response.body) {
            Some(problem) if !response.status.is_success() => CallError {
                took_effect: problem.took_effect,
                attempts: 1,
                failure: Failure::Refused(Box::new(problem)),
            },
            _ => malformed(kind, response.endpoint, error.to_string()),
        }),
    }
}

/// The error for a successful response that cannot be decoded.
pub(crate) fn malformed(kind: CallKind, endpoint: Endpoint, what: String) -> CallError {
    let took_effect = if kind == CallKind::Read { TookEffect::No } else { TookEffect::Unknown };
    CallError { took_effect, attempts: 1, failure: Failure::Malformed { endpoint, what } }
}
