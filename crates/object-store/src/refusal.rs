//! What an error of a cloud storage means to the caller.
//!
//! The answers of the services contain a code, such as `<Code>ExpiredToken</Code>`, which says more
//! than the status. Everything else in them is left out: some services repeat parts of the signed
//! request.

use mainstay_world::{ObjectError, ObjectErrorKind};
use object_store::{
    Error,
    client::{HttpError, HttpErrorKind},
};

/// Codes that mean the credentials are wrong or have expired, whatever the status.
const CREDENTIAL_CODES: [&str; 7] = [
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "TokenRefreshRequired",
    "SignatureDoesNotMatch",
    "AuthenticationFailed",
    "InvalidAuthenticationInfo",
];

/// Translates the error of a call. `changes` says whether the call may change something. The sentence
/// continues "the archive cannot be used: it ...".
pub(crate) fn translate(error: &Error, changes: bool) -> ObjectError {
    let text = error.to_string();
    let code = between(&text, "<Code>", "</Code>").filter(|code| is_word(code));
    let because = code.map(|code| format!(" ({code})")).unwrap_or_default();
    let refused =
        |why: &str| ObjectError::new(ObjectErrorKind::Refused, format!("it {why}{because}"));
    match (error, code) {
        (_, Some("NoSuchBucket" | "ContainerNotFound")) => refused("does not exist"),
        (_, Some("RequestTimeTooSkewed")) => {
            refused("refuses the clock of this machine: set it right")
        }
        (_, Some(code)) if CREDENTIAL_CODES.contains(&code) => {
            refused("refuses the credentials: renew them where this node takes them from")
        }
        (Error::AlreadyExists { .. } | Error::Precondition { .. }, _) => {
            ObjectError::new(ObjectErrorKind::AlreadyExists, "there is such an object already")
        }
        (Error::NotFound { .. }, _) => {
            ObjectError::new(ObjectErrorKind::NotFound, "there is no such object")
        }
        (Error::Unauthenticated { source, .. }, None) if source.source().is_none() => {
            // This crate's own error about the credentials file; it contains none of the file's
            // content.
            ObjectError::new(ObjectErrorKind::Refused, source.to_string())
        }
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => {
            refused("does not permit it: check the credentials and their rights to the bucket")
        }
        (Error::NotImplemented { .. } | Error::NotSupported { .. }, _)
        | (_, Some("NotImplemented" | "InvalidBucketName" | "AuthorizationHeaderMalformed")) => {
            refused("does not support the call: check endpoint and region")
        }
        _ => interrupted(error, changes, &because),
    }
}

/// A call without a usable answer.
fn interrupted(error: &Error, changes: bool, because: &str) -> ObjectError {
    let what = match transport_error(error) {
        Some(HttpErrorKind::Connect) => {
            // Nothing was sent.
            return ObjectError::new(ObjectErrorKind::Temporary, "it cannot be reached");
        }
        Some(HttpErrorKind::Timeout) => "did not answer in time",
        Some(_broken) => "broke the connection off",
        None => "cannot serve the call",
    };
    let kind = if changes { ObjectErrorKind::OutcomeUnknown } else { ObjectErrorKind::Temporary };
    ObjectError::new(kind, format!("it {what}{because}"))
}

/// How the transport failed, if it did.
fn transport_error(error: &Error) -> Option<HttpErrorKind> {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(present) = cause {
        if let Some(error) = present.downcast_ref::<HttpError>() {
            return Some(error.kind());
        }
        cause = present.source();
    }
    None
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.split_once(start)?.1.split_once(end).map(|(inside, _rest)| inside)
}

fn is_word(code: &str) -> bool {
    code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generic(text: &str) -> Error {
        Error::Generic { store: "S3", source: text.to_owned().into() }
    }

    #[test]
    fn an_expired_token_is_refused_and_the_error_does_not_echo_the_request() {
        let answer = "status code: 400 Bad Request: <Error><Code>ExpiredToken</Code>\
                      <Token-0>hunter2</Token-0></Error>";
        let error = translate(&generic(answer), true);
        assert_eq!(error.kind, ObjectErrorKind::Refused);
        assert!(error.why.contains("renew them") && error.why.contains("ExpiredToken"));
        assert!(!error.why.contains("hunter2"));
    }

    #[test]
    fn a_broken_call_has_an_unknown_outcome_only_if_it_changes_something() {
        let error = generic("status code: 500: <Code>InternalError</Code>");
        assert_eq!(translate(&error, true).kind, ObjectErrorKind::OutcomeUnknown);
        let read = translate(&error, false);
        assert_eq!(read.kind, ObjectErrorKind::Temporary);
        assert_eq!(read.why, "it cannot serve the call (InternalError)");
    }
}
