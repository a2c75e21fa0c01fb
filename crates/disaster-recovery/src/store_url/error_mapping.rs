//! What an error of a cloud storage means to the caller.
//!
//! The responses of the services contain a code, such as `<Code>ExpiredToken</Code>`, which says
//! more than the status. Except for the bucket's region, everything else in them is left out: some
//! services repeat parts of the signed request.

use std::{error::Error as StdError, io};

use mainstay_world::{ObjectError, ObjectErrorKind};
use object_store::{
    Error,
    client::{HttpError, HttpErrorKind},
};
use rustls::CertificateError;

/// Codes that mean the credentials are wrong or have expired, whatever the status.
const CREDENTIAL_CODES: [&str; 9] = [
    "ExpiredToken",
    "ExpiredTokenException",
    "InvalidAccessKeyId",
    "InvalidIdentityToken",
    "InvalidToken",
    "TokenRefreshRequired",
    "SignatureDoesNotMatch",
    "AuthenticationFailed",
    "InvalidAuthenticationInfo",
];

/// Codes of failures that pass, although they come with the status 400.
const TEMPORARY_CODES: [&str; 8] = [
    "BadDigest",
    "IDPCommunicationError",
    "IncompleteBody",
    "KMS.ThrottlingException",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "XAmzContentSHA256Mismatch",
];

/// The kinds of calls; messages have them as verbs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub(crate) enum CallKind {
    Create,
    Read,
    List,
    Delete,
}

impl CallKind {
    /// The kind of error if it is unknown whether the service executed the call.
    const fn without_response(self) -> ObjectErrorKind {
        match self {
            Self::Create => ObjectErrorKind::OutcomeUnknown,
            Self::Read | Self::List | Self::Delete => ObjectErrorKind::Temporary,
        }
    }
}

/// What may be shown of a response that is no success.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{status}{}{code}", if code.is_empty() { "" } else { " " })]
pub(crate) struct ErrorResponse {
    pub(crate) status: u16,
    /// Empty if there is none.
    pub(crate) code: String,
    /// Where the bucket is, if the response says so.
    region: Option<String>,
}

impl ErrorResponse {
    pub(crate) fn new(status: u16, body: &str, region: Option<&str>) -> Self {
        let code = between(body, "<Code>", "</Code>").and_then(word).unwrap_or_default();
        let region = region.or_else(|| between(body, "<Region>", "</Region>")).and_then(word);
        Self { status, code, region }
    }

    /// The response that caused `error`, if there was one.
    pub(crate) fn of(error: &Error) -> Option<Self> {
        if let Some(redirect) = cause::<Self>(error) {
            return Some(redirect.clone());
        }
        // `object_store` does not export the types that hold status and body. The second form is
        // that of a deletion in Azure.
        let text = error.to_string();
        let (_request, response) =
            text.split_once("status code: ").or_else(|| text.split_once("(code: "))?;
        Some(Self::new(response.get(..3)?.parse().ok()?, response, None))
    }
}

/// Translates the error of a call. The sentence continues "the archive cannot be used: ...".
pub(crate) fn translate(error: &Error, call: CallKind) -> ObjectError {
    let refused = |why: String| ObjectError::new(ObjectErrorKind::Refused, why);
    if let Some(response) = ErrorResponse::of(error) {
        return of_response(error, &response, call);
    }
    if let Some(why) = cause::<rustls::Error>(error).and_then(tls_refusal) {
        return refused(why);
    }
    match error {
        Error::NotFound { .. } => not_found(),
        // This crate's own error about the credentials file; it contains none of the file's
        // content.
        Error::Unauthenticated { source, .. } if source.source().is_none() => {
            refused(source.to_string())
        }
        Error::InvalidPath { source } => refused(format!(
            "it lists an object whose name cannot be used; delete or rename that object: {}",
            source.to_string().escape_debug()
        )),
        Error::NotImplemented { .. } | Error::NotSupported { .. } => {
            refused("its settings rule out the call: unset AWS_CONDITIONAL_PUT".to_owned())
        }
        _ => interrupted(error, call),
    }
}

/// The error for a name that is taken.
pub(crate) fn already_exists() -> ObjectError {
    ObjectError::new(ObjectErrorKind::AlreadyExists, "there is such an object already")
}

fn not_found() -> ObjectError {
    ObjectError::new(ObjectErrorKind::NotFound, "there is no such object")
}

fn of_response(error: &Error, response: &ErrorResponse, call: CallKind) -> ObjectError {
    let of_kind = |kind, what: &str| ObjectError::new(kind, format!("it {what} ({response})"));
    let refused = |what: &str| of_kind(ObjectErrorKind::Refused, what);
    // The variant shows that the response is the bucket's, and not that of a token service.
    let is_missing = matches!(error, Error::NotFound { .. });
    let is_conflict = matches!(error, Error::AlreadyExists { .. } | Error::Precondition { .. });
    match (response.status, response.code.as_str()) {
        (_, "NoSuchBucket" | "ContainerNotFound") => refused("does not exist"),
        (_, "RequestTimeTooSkewed") => refused("refuses the clock of this machine: set it right"),
        (_, code) if CREDENTIAL_CODES.contains(&code) => {
            refused("refuses the credentials: renew them where this node takes them from")
        }
        (404, _) if is_missing && matches!(call, CallKind::Read | CallKind::Delete) => not_found(),
        (304 | 412, _) | (409, "BlobAlreadyExists") if is_conflict && call == CallKind::Create => {
            already_exists()
        }
        (409, code) if code.starts_with("BlobImmutable") => {
            refused(&format!("has a retention policy that does not let it {call} the object"))
        }
        // S3 means "try again" by it; the other write may fail, too.
        (409, _) => of_kind(ObjectErrorKind::Temporary, "is busy with another call for the object"),
        (300..400, _)
        | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException")
        | (_, "InvalidRegion") => match &response.region {
            Some(region) => refused(&format!(
                "is in the region {region}: add the setting region={region} to the URL"
            )),
            None => refused("is served elsewhere: check region and endpoint in the URL"),
        },
        (401 | 403, _) => refused(&format!(
            "does not permit the credentials to {call} objects: check their rights to the bucket"
        )),
        (405 | 501, _) => {
            refused(&format!("does not support the call to {call} objects: check the endpoint"))
        }
        (status @ 400..=499, code)
            if ![408, 429, 499].contains(&status) && !TEMPORARY_CODES.contains(&code) =>
        {
            refused(&format!(
                "refuses the call to {call} objects: check bucket, region and endpoint"
            ))
        }
        _ => of_kind(call.without_response(), "cannot serve the call"),
    }
}

/// Why the TLS handshake cannot succeed without an intervention; `None` if it may.
fn tls_refusal(error: &rustls::Error) -> Option<String> {
    const TRUST: &str = "set SSL_CERT_FILE (for S3 also AWS_CA_BUNDLE) to a file with the \
                         certificate of the authority that signed it";
    let rustls::Error::InvalidCertificate(fault) = error else {
        let is_plain = matches!(
            error,
            rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)
        );
        return is_plain.then(|| "it does not speak TLS: check the endpoint's scheme".to_owned());
    };
    Some(match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("its certificate is of an authority that is not trusted here: {TRUST}")
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("its certificate is for another host: check endpoint and path_style ({fault})")
        }
        _ => format!(
            "its certificate is not valid ({fault}): check the clock of this machine, or have the \
             certificate issued anew by an authority that is trusted here (SSL_CERT_FILE)"
        ),
    })
}

/// A call without a usable response.
fn interrupted(error: &Error, call: CallKind) -> ObjectError {
    let what = match cause::<HttpError>(error).map(HttpError::kind) {
        Some(HttpErrorKind::Connect) => {
            let why = cause::<io::Error>(error).map(|why| format!(" ({why})")).unwrap_or_default();
            // Nothing was sent.
            let why = format!("it cannot be reached{why}");
            return ObjectError::new(ObjectErrorKind::Temporary, why);
        }
        // The settings were checked before; what a token service or a changed file supplies was not.
        Some(HttpErrorKind::InvalidRequest) => {
            let why = "no request to it can be built: check the credentials for a line end or \
                       another control character";
            return ObjectError::new(ObjectErrorKind::Refused, why.to_owned());
        }
        Some(HttpErrorKind::Timeout) => "did not respond in time",
        Some(_broken) => "broke the connection off",
        None => "cannot serve the call",
    };
    ObjectError::new(call.without_response(), format!("it {what}"))
}

/// The first cause of `error` that has the type `T`.
fn cause<T: StdError + 'static>(error: &Error) -> Option<&T> {
    let mut present: &(dyn StdError + 'static) = error;
    loop {
        if let Some(found) = present.downcast_ref() {
            return Some(found);
        }
        // The `source` of an I/O error skips the error that it wraps.
        present = match present.downcast_ref::<io::Error>() {
            Some(wrapper) => wrapper.get_ref()?,
            None => present.source()?,
        };
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    text.split_once(start)?.1.split_once(end).map(|(inside, _rest)| inside)
}

/// `text`, if it is one short word.
fn word(text: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    ((1..=64).contains(&text.len()) && text.bytes().all(is_allowed)).then(|| text.to_owned())
}
