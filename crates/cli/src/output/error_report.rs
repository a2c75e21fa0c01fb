//! Error messages for failed commands: what happened, whether the request took effect, and what to
//! do next. With `--output json`, the same as a JSON object.

use std::io::ErrorKind;

use mainstay_client::{
    CallError, ErrorCode, Failure, QueueError, ReadOnly, TookEffect, WatchError,
    error_advice::for_command_line,
};
use serde::Serialize;

use crate::{
    exit::{ResultNotPrinted, UnknownOutcome, UsageError},
    output::{Output, format::legible_json, stdio},
};

/// The parts of an error message.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct ErrorReport {
    error: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    took_effect: Option<TookEffect>,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

/// Prints an additional message to standard error. With `--output json` it is a JSON object, so
/// that programs can parse everything on standard error.
pub(crate) fn note(text: &str, output: Output) {
    match output {
        Output::Json => {
            stdio::note(&legible_json(&serde_json::json!({ "note": text }).to_string()))
        }
        Output::Simple | Output::Table => stdio::note(text),
    }
}

/// Prints `error` to standard error.
pub(crate) fn print(error: &anyhow::Error, output: Output) {
    let report = ErrorReport::of(error);
    let text = match output {
        Output::Json => {
            let document = serde_json::to_string(&report);
            legible_json(&document.expect("a complaint has string keys and cannot fail"))
        }
        Output::Simple | Output::Table => report.text(),
    };
    stdio::note(&text);
}

impl ErrorReport {
    fn of(error: &anyhow::Error) -> Self {
        let call = error.downcast_ref::<CallError>().or_else(|| match error.downcast_ref() {
            Some(WatchError::Ended { source, .. }) => Some(&**source),
            _ => None,
        });
        let advice = match (call, error.downcast_ref::<WatchError>()) {
            (_, Some(WatchError::Compacted { compact_revision })) => Some(format!(
                "read the keys again, then watch with --from-revision {compact_revision} or later"
            )),
            (_, Some(WatchError::StoreReplaced)) => Some(
                "read the keys again, and watch from the revision that comes with them".to_owned(),
            ),
            (_, Some(WatchError::Ended { next_revision, .. })) => {
                Some(format!("go on with --from-revision {next_revision}"))
            }
            (Some(_), None) if let Some(unknown) = error.downcast_ref::<UnknownOutcome>() => {
                Some(unknown.advice().to_owned())
            }
            (Some(call), None) => advice(call),
            (None, None) if error.is::<ResultNotPrinted>() => {
                Some("do not repeat it; look at what is there now instead".to_owned())
            }
            (None, None) if matches!(error.downcast_ref(), Some(QueueError::Taken { .. })) => Some(
                "`mainstay lock --list` shows who holds it, and --wait sets how long to wait"
                    .to_owned(),
            ),
            (None, None) => {
                error.is::<UsageError>().then(|| "see --help of the command".to_owned())
            }
        };
        Self {
            error: for_command_line(chain(error)),
            code: call.and_then(|call| call.code()).map(str::to_owned),
            took_effect: match call {
                Some(call) => Some(call.took_effect),
                None => error.is::<ResultNotPrinted>().then_some(TookEffect::Yes),
            },
            advice,
        }
    }

    fn text(&self) -> String {
        let help = self.advice.as_ref().map(|advice| format!("\n  help: {advice}"));
        format!("error: {}{}", self.error, help.unwrap_or_default())
    }
}

/// The error and its causes, joined by colons. A cause that the text before already contains is
/// omitted.
pub(crate) fn chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    let mut last = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if last.contains(&cause) {
            continue;
        }
        if !text.is_empty() {
            text.push_str(": ");
        }
        text.push_str(&cause);
        last = cause;
    }
    text
}

/// Advice for a failed call.
fn advice(error: &CallError) -> Option<String> {
    if error.took_effect == TookEffect::Unknown {
        let text = "read before you write again, or repeat the very same command with the same \
            --idempotency-key: it takes effect once";
        return Some(text.to_owned());
    }
    let text = match &error.failure {
        Failure::Unreachable { source, .. } if source.kind() == ErrorKind::PermissionDenied => {
            "--cacert names the authority to trust, --cert and --key your own certificate; \
             see docs/operate/security.md#tls"
        }
        Failure::Unreachable { .. } => {
            "start a cluster with `mainstay dev`, or name its nodes with --endpoints"
        }
        Failure::TimedOut { .. } | Failure::Lost { .. } | Failure::NotSent { .. } => {
            "try again, name more nodes with --endpoints, or allow more time with --timeout"
        }
        Failure::Malformed { .. } => "check --endpoints: the server there is not a Mainstay node",
        Failure::Refused(problem) => match problem.code() {
            ErrorCode::NoLeader | ErrorCode::NotReady | ErrorCode::ShuttingDown => {
                "try again shortly; `mainstay status` shows which nodes are missing"
            }
            ErrorCode::ReadOnly => match problem.read_only() {
                Some(ReadOnly::Operator) => "`mainstay read-only off` lets writes in again",
                // The message of the node already says to delete keys and to compact.
                Some(ReadOnly::Quota) => {
                    "`mainstay compact REVISION` takes the revision that `mainstay del` printed last"
                }
                Some(ReadOnly::DisasterRecovery) => {
                    "name both sites as endpoints, or read with --consistency stale"
                }
                Some(ReadOnly::Import) => return None,
                Some(ReadOnly::NoQuorum) => NO_QUORUM,
                _ => "`mainstay status` shows the cause and what to do",
            },
            ErrorCode::Timeout => NO_QUORUM,
            ErrorCode::UnknownMember => "`mainstay status` shows the members",
            ErrorCode::NotHealthy | ErrorCode::Lagging | ErrorCode::NoCandidate => {
                "`mainstay detector` shows who is well; try again, or name another node"
            }
            ErrorCode::Exists | ErrorCode::CompareFailed => {
                "read the key again, and repeat the command with its current revision"
            }
            ErrorCode::LockNotHeld => "stop the work: another program may hold the lock",
            ErrorCode::Compacted => {
                "name a newer revision; without --revision, the current value is read"
            }
            ErrorCode::TooLarge | ErrorCode::KeyTooLarge | ErrorCode::TooManyOperations => {
                "send less at a time, or raise the limit with mainstay settings"
            }
            ErrorCode::Overloaded
                if problem.reason.as_ref().is_some_and(|it| it.starts_with("role_")) =>
            {
                "`mainstay top` shows what the role uses; root changes its limits with `mainstay role limit`"
            }
            ErrorCode::Overloaded | ErrorCode::IdempotencyFull => {
                "try again later, or send less at a time"
            }
            _ => return None,
        },
        Failure::Busy { .. } | Failure::Cancelled { .. } | Failure::Unsendable { .. } => {
            return None;
        }
    };
    Some(text.to_owned())
}

const NO_QUORUM: &str = "`mainstay status` shows which nodes are missing; without a quorum, read \
    with --consistency stale";

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context, anyhow};
    use mainstay_client::Problem;

    fn refused(code: &str, took_effect: TookEffect) -> CallError {
        let problem = Problem {
            status: 503,
            code: code.to_owned(),
            title: String::new(),
            detail: "there is no leader right now".to_owned(),
            took_effect,
            retry_after_ms: None,
            reason: None,
            compact_revision: None,
        };
        CallError { took_effect, attempts: 1, failure: Failure::Refused(Box::new(problem)) }
    }

    #[test]
    fn a_complaint_says_what_happened_whether_it_took_effect_and_what_to_do() {
        let text = ErrorReport::of(&refused("no_leader", TookEffect::No).into()).text();
        assert_eq!(
            text,
            "error: the request failed and had no effect: there is no leader right now\n  \
             help: try again shortly; `mainstay status` shows which nodes are missing"
        );
        let text = ErrorReport::of(&refused("no_leader", TookEffect::Unknown).into()).text();
        assert!(text.contains("it is unknown whether it took effect"), "{text}");
        assert!(text.contains("--idempotency-key"), "{text}");
    }

    #[test]
    fn a_lost_transfer_is_not_advised_to_be_repeated_with_a_key() {
        let lost = Err::<(), _>(refused("outcome_unknown", TookEffect::Unknown));
        let error = lost.context(UnknownOutcome::LeaderTransfer).expect_err("an error");
        let text = ErrorReport::of(&error).text();
        assert!(
            text.starts_with("error: it is unknown who leads now: the request failed"),
            "{text}"
        );
        assert!(text.contains("mainstay status") && !text.contains("--idempotency-key"), "{text}");
    }

    #[test]
    fn the_json_error_has_the_same_content() {
        let report = ErrorReport::of(&refused("no_leader", TookEffect::No).into());
        let json = serde_json::to_value(&report).expect("writes");
        assert_eq!(json["code"], "no_leader");
        assert_eq!(json["took_effect"], "no");
    }

    #[test]
    fn a_write_whose_result_cannot_be_printed_is_reported_as_done() {
        let error =
            anyhow::Error::from(std::io::Error::other("no space")).context(ResultNotPrinted);
        let report = ErrorReport::of(&error);
        assert_eq!(report.took_effect, Some(TookEffect::Yes));
        let text = report.text();
        assert!(text.starts_with("error: the request was carried out, but"), "{text}");
        assert!(text.contains("no space") && text.contains("do not repeat it"), "{text}");
    }

    #[test]
    fn each_cause_is_printed_once() {
        let error =
            Err::<(), _>(anyhow!("no such file")).context("no such file").context("read it");
        assert_eq!(chain(&error.expect_err("an error")), "read it: no such file");
    }
}
