//! Posts JSON to an HTTP server, with retries, behind a circuit breaker.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use chrono::DateTime;
use http::{HeaderMap, HeaderValue, StatusCode, header::RETRY_AFTER};
use mainstay_resilience::{Backoff, breaker::BreakerSettings};
use mainstay_tls::TlsError;
use mainstay_world::{Instant, random_u64, sleep, timeout, wall_clock_ms};

use super::{
    Dependency, HttpUrl,
    dependency::CallOutcome,
    transport::{ReqwestTransport, Transport},
};

/// The time limit of one attempt, from connecting to the head of the response.
const ATTEMPT_MAX: Duration = Duration::from_secs(15);

/// The pauses between attempts grow from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// The longest pause that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// A webhook or the collector of traces cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum ReceiverError {
    /// The file with a signing secret or an `Authorization` header is missing or malformed.
    #[error("{} cannot be used", path.display())]
    Secret {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: io::Error,
    },
    /// The machine has no certificate authorities.
    #[error("{url} cannot be verified; the variable SSL_CERT_FILE can name its authority")]
    Tls {
        /// Scheme, host and port.
        url: String,
        /// The cause.
        #[source]
        source: TlsError,
    },
}

/// A server that gets messages, one at a time.
pub(crate) struct HttpReceiver {
    transport: Arc<dyn Transport>,
    /// Whether a response with this status is worth another attempt.
    is_temporary: fn(StatusCode) -> bool,
    pub(crate) dependency: Dependency,
}

/// An attempt that failed.
#[derive(Debug)]
struct DeliveryFailure {
    why: String,
    /// The least pause before the next attempt; `None` if it would fail again.
    retry_after: Option<Duration>,
}

impl HttpReceiver {
    /// The server at `url`, with the circuit breaker `name`.
    pub(crate) fn new(
        name: &str,
        url: &HttpUrl,
        authorization: Option<HeaderValue>,
        breaker: BreakerSettings,
    ) -> Result<Self, ReceiverError> {
        let transport = ReqwestTransport::new(url, authorization)
            .map_err(|source| ReceiverError::Tls { url: url.to_string(), source })?;
        let dependency = Dependency::new(name.to_owned(), url.to_string(), breaker, 1);
        Ok(Self::over(Arc::new(transport), dependency))
    }

    fn over(transport: Arc<dyn Transport>, dependency: Dependency) -> Self {
        let is_temporary = |status: StatusCode| matches!(status.as_u16(), 408 | 429 | 500..=599);
        Self { transport, is_temporary, dependency }
    }

    /// Retries only the responses that OTLP permits to be retried.
    pub(crate) fn of_otlp(self) -> Self {
        Self { is_temporary: |status| matches!(status.as_u16(), 429 | 502..=504), ..self }
    }

    /// Posts a message until the server accepts it, refuses it permanently, or `deadline` passes;
    /// returns whether it was accepted. `message` makes headers and body for each attempt.
    pub(crate) async fn deliver(
        &self,
        message: impl Fn() -> (HeaderMap, Bytes) + Send + Sync,
        deadline: Instant,
    ) -> bool {
        let attempts = async {
            let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
            loop {
                let call = self.dependency.wait_to_enter().await;
                let Err(failure) = self.attempt(message()).await else {
                    call.finish(CallOutcome::Succeeded);
                    return true;
                };
                call.finish(CallOutcome::Failed(failure.why));
                let Some(pause) = failure.retry_after else { return false };
                sleep(backoff.wait(random_u64()).max(pause)).await;
            }
        };
        let left = deadline.since(Instant::now());
        !left.is_zero() && timeout(left, attempts).await.unwrap_or(false)
    }

    async fn attempt(&self, (headers, body): (HeaderMap, Bytes)) -> Result<(), DeliveryFailure> {
        let why = match timeout(ATTEMPT_MAX, self.transport.post(headers, body)).await {
            Ok(Ok((status, headers))) => return judge(status, &headers, self.is_temporary),
            Ok(Err(why)) => why,
            Err(_elapsed) => format!("there was no answer within {} s", ATTEMPT_MAX.as_secs()),
        };
        Err(DeliveryFailure { why, retry_after: Some(Duration::ZERO) })
    }
}

fn judge(
    status: StatusCode,
    headers: &HeaderMap,
    is_temporary: fn(StatusCode) -> bool,
) -> Result<(), DeliveryFailure> {
    if status.is_success() {
        return Ok(());
    }
    let value = headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok());
    let pause = value.and_then(|value| requested_pause(value, wall_clock_ms())).unwrap_or_default();
    let retry_after = is_temporary(status).then_some(pause.min(RETRY_AFTER_MAX));
    Err(DeliveryFailure { why: format!("it answered {status}"), retry_after })
}

/// The value of `Retry-After`: a number of seconds, or a date.
fn requested_pause(value: &str, now_ms: u64) -> Option<Duration> {
    value.parse().ok().map(Duration::from_secs).or_else(|| {
        let at_ms = u64::try_from(DateTime::parse_from_rfc2822(value).ok()?.timestamp_millis());
        Some(Duration::from_millis(at_ms.ok()?.saturating_sub(now_ms)))
    })
}

#[cfg(test)]
pub(super) mod tests {

    use mainstay_world::BoxFuture;
    use parking_lot::Mutex;

    use super::*;
    use crate::outbound::transport::PostResult;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// A server that gives these responses in turn, and none after them. Each is a status,
    /// optionally with the value of `Retry-After` after a space; anything else is a broken
    /// connection.
    pub(crate) struct Scripted {
        responses: &'static [&'static str],
        bodies: Mutex<Vec<Bytes>>,
    }

    impl Scripted {
        pub(crate) fn new(responses: &'static [&'static str]) -> Arc<Self> {
            Arc::new(Self { responses, bodies: Mutex::default() })
        }

        pub(crate) fn receiver(self: &Arc<Self>) -> HttpReceiver {
            let breaker = BreakerSettings::default();
            let dependency = Dependency::new(String::new(), String::new(), breaker, 1);
            HttpReceiver::over(Arc::clone(self) as _, dependency)
        }

        pub(crate) fn bodies(&self) -> Vec<Bytes> {
            self.bodies.lock().clone()
        }
    }

    impl Transport for Scripted {
        fn post(&self, _headers: HeaderMap, body: Bytes) -> BoxFuture<'_, PostResult> {
            let response = self.responses.get(self.bodies().len()).copied();
            self.bodies.lock().push(body);
            Box::pin(async move {
                let Some(response) = response else { return std::future::pending().await };
                let (status, pause) = response.split_once(' ').unwrap_or((response, ""));
                let headers =
                    HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(pause))]);
                Ok((status.parse().or(Err("it broke"))?, headers))
            })
        }
    }

    /// Whether a message is accepted, after how many failures, and when.
    async fn delivery(responses: &'static [&'static str]) -> (bool, u64, Duration) {
        delivery_by(|receiver| receiver, responses).await
    }

    async fn delivery_by(
        adapt: fn(HttpReceiver) -> HttpReceiver,
        responses: &'static [&'static str],
    ) -> (bool, u64, Duration) {
        let receiver = adapt(Scripted::new(responses).receiver());
        let started = Instant::now();
        let accepted = receiver.deliver(Default::default, started + HOUR).await;
        (accepted, receiver.dependency.report().failed, started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn temporary_failures_are_retried_after_the_pause_that_the_server_requests() {
        let responses = &["503", "broken", "429 30", "204"];
        let (accepted, failures, took) = delivery(responses).await;
        assert_eq!((accepted, failures), (true, 3));
        assert!((31..=33).contains(&took.as_secs()), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_collector_is_called_again_only_after_the_responses_that_otlp_names() {
        let responses = &["502", "504", "500", "200"];
        assert!(delivery(responses).await.0);
        let (accepted, failures, _took) = delivery_by(HttpReceiver::of_otlp, responses).await;
        assert_eq!((accepted, failures), (false, 3));
    }

    #[test]
    fn a_pause_is_requested_in_seconds_or_as_a_date() {
        let pause = |value| requested_pause(value, 1_767_225_600_000).map(|pause| pause.as_secs());
        assert_eq!(pause("7"), Some(7));
        assert_eq!(pause("Thu, 01 Jan 2026 00:00:20 GMT"), Some(20));
        assert_eq!(pause("Wed, 31 Dec 2025 23:00:00 GMT"), Some(0));
        assert_eq!(pause("soon"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_and_redirects_are_final() {
        for responses in [&["401", "200"], &["302", "200"]] {
            assert_eq!(delivery(responses).await, (false, 1, Duration::ZERO));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_gets_less_than_a_call_a_minute_until_the_deadline() {
        let (accepted, failures, took) = delivery(&[]).await;
        assert_eq!((accepted, took), (false, HOUR));
        assert!((45..60).contains(&failures), "{failures}");
    }
}
