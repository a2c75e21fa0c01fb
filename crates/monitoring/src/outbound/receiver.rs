//! Posts JSON to an HTTP server, with retries, behind a circuit breaker.
//!
//! Each attempt has a connection of its own: messages are rare or batched, and no idle connection can
//! go stale. Redirects are not followed, and the body of an answer is not read.

use std::{io, path::PathBuf, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use chrono::DateTime;
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode,
    header::{CONNECTION, CONTENT_TYPE, HOST, RETRY_AFTER, USER_AGENT},
};
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use mainstay_resilience::{Backoff, breaker::BreakerSettings};
use mainstay_tls::{Files, Protocol, TlsError, TlsNet};
use mainstay_world::{Instant, Net, random_u64, sleep, timeout, wall_clock_ms};

use super::{Dependency, HttpUrl, dependency::Outcome};

/// The time limit of one attempt, from connecting to the head of the answer.
const ATTEMPT_MAX: Duration = Duration::from_secs(15);

/// The pauses between attempts grow from the first to the second.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// The longest pause that a server can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

const AGENT: &str = concat!("mainstay/", env!("CARGO_PKG_VERSION"));

/// A webhook or the collector of traces cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum ReceiverError {
    /// The secret of the webhooks is missing or malformed.
    #[error("{} (option webhook_secret_file) cannot be used", path.display())]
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
pub(crate) struct Receiver {
    url: HttpUrl,
    net: Arc<dyn Net>,
    /// Whether an answer with this status is worth another attempt.
    is_temporary: fn(StatusCode) -> bool,
    pub(crate) dependency: Dependency,
}

/// An attempt that failed.
#[derive(Debug)]
struct Failure {
    why: String,
    /// The least pause before the next attempt; `None` if it would fail again.
    retry_after: Option<Duration>,
}

impl Receiver {
    /// With `https` it trusts the authorities of the machine, and presents no certificate: those of
    /// the node are for its cluster.
    pub(crate) fn new(
        name: String,
        url: &HttpUrl,
        net: &Arc<dyn Net>,
        breaker: BreakerSettings,
    ) -> Result<Self, TlsError> {
        let mut net = Arc::clone(net);
        if url.endpoint.is_secured() {
            net = Arc::new(TlsNet::new(net, Files::default(), Protocol::Http1)?);
        }
        let dependency = Dependency::new(name, url.to_string(), breaker, 1);
        let is_temporary = |status: StatusCode| matches!(status.as_u16(), 408 | 429 | 500..=599);
        Ok(Self { url: url.clone(), net, is_temporary, dependency })
    }

    /// Retries only the answers that OTLP permits to be retried.
    pub(crate) fn of_otlp(self) -> Self {
        Self { is_temporary: |status| matches!(status.as_u16(), 429 | 502..=504), ..self }
    }

    /// Posts `body` until the server accepts it, refuses it permanently, or `deadline` passes;
    /// returns whether it was accepted. `headers` is called for each attempt.
    pub(crate) async fn deliver(
        &self,
        body: &Bytes,
        headers: impl Fn() -> HeaderMap + Send + Sync,
        deadline: Instant,
    ) -> bool {
        let attempts = async {
            let mut backoff = Backoff::new(PAUSES.0, PAUSES.1);
            loop {
                let call = self.dependency.wait_to_enter().await;
                let Err(failure) = self.attempt(body.clone(), headers()).await else {
                    call.finish(Outcome::Succeeded);
                    return true;
                };
                call.finish(Outcome::Failed(failure.why));
                let Some(pause) = failure.retry_after else { return false };
                sleep(backoff.wait(random_u64()).max(pause)).await;
            }
        };
        let left = deadline.since(Instant::now());
        !left.is_zero() && timeout(left, attempts).await.unwrap_or(false)
    }

    async fn attempt(&self, body: Bytes, mut headers: HeaderMap) -> Result<(), Failure> {
        headers.insert(HOST, self.url.host.clone());
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.url.path.clone().into();
        *request.headers_mut() = headers;
        let why = match timeout(ATTEMPT_MAX, self.exchange(request)).await {
            Ok(Ok(answer)) => return judge(&answer, self.is_temporary),
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => format!("there was no answer within {} s", ATTEMPT_MAX.as_secs()),
        };
        Err(Failure { why, retry_after: Some(Duration::ZERO) })
    }

    /// Drives the connection in this task, so that dropping the future closes it.
    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<()>, Box<dyn std::error::Error + Send + Sync>> {
        let stream = self.url.endpoint.connect(self.net.as_ref()).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut answer = pin!(sender.send_request(request));
        let answer = tokio::select! {
            biased;
            answer = &mut answer => answer,
            // The connection has ended, so it has already delivered the answer or its error.
            _ended = connection => answer.await,
        };
        Ok(answer?.map(drop))
    }
}

fn judge(answer: &Response<()>, is_temporary: fn(StatusCode) -> bool) -> Result<(), Failure> {
    let status = answer.status();
    if status.is_success() {
        return Ok(());
    }
    let said = answer.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
    let pause = said.and_then(|said| requested_pause(said, wall_clock_ms())).unwrap_or_default();
    let retry_after = is_temporary(status).then_some(pause.min(RETRY_AFTER_MAX));
    Err(Failure { why: format!("it answered {status}"), retry_after })
}

/// The value of `Retry-After`: a number of seconds, or a date.
fn requested_pause(said: &str, now_ms: u64) -> Option<Duration> {
    said.parse().ok().map(Duration::from_secs).or_else(|| {
        let at_ms = u64::try_from(DateTime::parse_from_rfc2822(said).ok()?.timestamp_millis());
        Some(Duration::from_millis(at_ms.ok()?.saturating_sub(now_ms)))
    })
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Mutex};

    use mainstay_world::{Listener, NetFuture, Stream, spawn};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// A network whose connections get these answers in turn, and no answer after them.
    struct Scripted(Mutex<std::slice::Iter<'static, &'static str>>);

    impl Net for Scripted {
        fn connect<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Stream> {
            let (ours, mut theirs) = duplex(4_096);
            let answer = self.0.lock().unwrap().next();
            spawn(async move {
                theirs.read_u8().await?;
                if let Some(answer) = answer {
                    theirs.write_all(format!("HTTP/1.1 {answer}\r\n\r\n").as_bytes()).await?;
                }
                theirs.read_to_end(&mut Vec::new()).await
            });
            Box::pin(async { Ok(Box::new(ours) as Stream) })
        }

        fn bind<'a>(&'a self, _address: &'a str) -> NetFuture<'a, Box<dyn Listener>> {
            Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
        }
    }

    /// Whether a message is accepted, after how many failures, and when.
    async fn delivery(answers: &'static [&'static str]) -> (bool, u64, Duration) {
        delivery_by(|receiver| receiver, answers).await
    }

    async fn delivery_by(
        adapt: fn(Receiver) -> Receiver,
        answers: &'static [&'static str],
    ) -> (bool, u64, Duration) {
        let net: Arc<dyn Net> = Arc::new(Scripted(Mutex::new(answers.iter())));
        let url = "http://localhost/hook".parse().unwrap();
        let receiver =
            adapt(Receiver::new(String::new(), &url, &net, BreakerSettings::default()).unwrap());
        let started = Instant::now();
        let accepted = receiver.deliver(&"{}".into(), HeaderMap::new, started + HOUR).await;
        (accepted, receiver.dependency.report().failed, started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn temporary_failures_are_retried_after_the_pause_that_the_server_requests() {
        let answers = &["503 Busy", "no HTTP", "429 Later\r\nretry-after: 30", "204 Taken"];
        let (accepted, failures, took) = delivery(answers).await;
        assert_eq!((accepted, failures), (true, 3));
        assert!((31..=33).contains(&took.as_secs()), "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_collector_is_called_again_only_after_the_answers_that_otlp_names() {
        let answers = &["502 Gateway", "504 Gateway", "500 Bug", "200 OK"];
        assert!(delivery(answers).await.0);
        let (accepted, failures, _took) = delivery_by(Receiver::of_otlp, answers).await;
        assert_eq!((accepted, failures), (false, 3));
    }

    #[test]
    fn a_pause_is_requested_in_seconds_or_as_a_date() {
        let pause = |said| requested_pause(said, 1_767_225_600_000).map(|pause| pause.as_secs());
        assert_eq!(pause("7"), Some(7));
        assert_eq!(pause("Thu, 01 Jan 2026 00:00:20 GMT"), Some(20));
        assert_eq!(pause("Wed, 31 Dec 2025 23:00:00 GMT"), Some(0));
        assert_eq!(pause("soon"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_and_redirects_are_final() {
        for answers in [&["401 Who", "200 OK"], &["302 There\r\nlocation: /other", "200 OK"]] {
            assert_eq!(delivery(answers).await, (false, 1, Duration::ZERO));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_gets_less_than_a_call_a_minute_until_the_deadline() {
        let (accepted, failures, took) = delivery(&[]).await;
        assert_eq!((accepted, took), (false, HOUR));
        assert!((45..60).contains(&failures), "{failures}");
    }
}
