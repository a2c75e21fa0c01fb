//! Sends alerts to webhooks, signed by the scheme of Standard Webhooks.
//!
//! Each webhook has a queue of its own and gets its notifications in order, so one that is down
//! delays no other. A notification may arrive twice; its id stays the same. The queues are in memory.

use std::{convert::Infallible, fs::File, io, io::Read as _, path::Path, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat};
use hmac::{Hmac, Mac as _};
use http::{HeaderMap, HeaderValue};
use mainstay_api::decode_base64;
use mainstay_world::{Instant, random_u64, wall_clock_ms};
use serde_json::json;
use sha2::Sha256;
use tracing::warn;

use super::alerts::Change;
use crate::outbound::{Outbox, Receiver};

/// The notifications that may wait for one webhook.
const WAITING_MAX: usize = 100;

/// A notification of this age is given up.
const AGE_MAX: Duration = Duration::from_secs(60 * 60);

/// The length of a secret in bytes.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 24..=64;

/// The most that is read of the file with the secret.
const SECRET_FILE_BYTES_MAX: u64 = 1_024;

/// The key of the signatures.
#[derive(Clone)]
pub(super) struct SigningKey(Hmac<Sha256>);

impl SigningKey {
    /// Reads a secret in base64, with or without the usual prefix `whsec_`.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let mut text = Vec::new();
        File::open(path)?.take(SECRET_FILE_BYTES_MAX).read_to_end(&mut text)?;
        let why = "it must contain 24 to 64 bytes in base64, as from openssl rand -base64 32";
        Self::parse(&text).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, why))
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let text: Vec<u8> = text.iter().copied().filter(|it| !it.is_ascii_whitespace()).collect();
        let secret = decode_base64(text.strip_prefix(b"whsec_").unwrap_or(&text))?;
        let key = Hmac::new_from_slice(&secret).ok()?;
        SECRET_BYTES.contains(&secret.len()).then_some(Self(key))
    }

    /// The headers of an attempt at `seconds` since 1970. The time is signed, so that a receiver can
    /// refuse a replay.
    fn headers(&self, id: &str, seconds: u64, body: &[u8]) -> HeaderMap {
        let mac = self.0.clone().chain_update(format!("{id}.{seconds}.")).chain_update(body);
        let signature = format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()));
        let value = |text: &str| HeaderValue::from_str(text).expect("it is printable ASCII");
        let mut headers = HeaderMap::new();
        headers.insert("webhook-id", value(id));
        headers.insert("webhook-timestamp", seconds.into());
        headers.insert("webhook-signature", value(&signature));
        headers
    }
}

/// One webhook.
pub(super) struct Webhook {
    pub(super) receiver: Receiver,
    key: SigningKey,
    waiting: Outbox<Notification>,
}

struct Notification {
    id: String,
    body: Bytes,
    deadline: Instant,
}

impl Webhook {
    pub(super) fn new(receiver: Receiver, key: SigningKey) -> Self {
        Self { receiver, key, waiting: Outbox::new(WAITING_MAX) }
    }

    /// Queues the notification of a change on `node`.
    pub(super) fn notify(&self, change: &Change, cluster_id: u64, node: &str) {
        let notification = Notification {
            id: format!("msg_{:016x}{:016x}", random_u64(), random_u64()),
            body: body(change, cluster_id, node),
            deadline: Instant::now() + AGE_MAX,
        };
        if self.waiting.push(notification).is_some() {
            self.give_up();
        }
    }

    /// Sends what is queued. Never returns.
    pub(super) async fn send(&self) -> Infallible {
        loop {
            for Notification { id, body, deadline } in self.waiting.take(1).await {
                let headers = || self.key.headers(&id, wall_clock_ms() / 1_000, &body);
                if !self.receiver.deliver(&body, headers, deadline).await {
                    self.give_up();
                }
            }
        }
    }

    fn give_up(&self) {
        let dependency = &self.receiver.dependency;
        dependency.count_dropped(1);
        let last_error = dependency.report().last_error;
        warn!(webhook = dependency.name(), last_error, "a notification was not delivered");
    }
}

fn body(Change { alert, fires }: &Change, cluster_id: u64, node: &str) -> Bytes {
    let state = if *fires { "firing" } else { "resolved" };
    let document = json!({
        "type": format!("alert.{state}"),
        "timestamp": rfc_3339(wall_clock_ms()),
        // For receivers that show a line of text, such as chats.
        "text": format!("[{state}] {} on {node}: {}", alert.name, alert.summary),
        "data": {"cluster_id": cluster_id.to_string(), "node": node, "alert": alert},
    });
    Bytes::from(document.to_string())
}

fn rfc_3339(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.unwrap_or_default().to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";

    #[test]
    fn the_signature_is_the_one_that_the_python_library_of_the_standard_computes() {
        for text in [format!("{SECRET}\r\n"), format!("whsec_{SECRET}")] {
            let key = SigningKey::parse(text.as_bytes()).expect("is a secret");
            let headers = key.headers("msg_1", 1_800_000_000, b"{\"a\":1}");
            assert_eq!(
                headers["webhook-signature"],
                "v1,O2kaVQoWVDYs+sewmyOB0oPvCNM4vWcomRTk+fD1+u0="
            );
        }
    }

    #[test]
    fn a_short_or_malformed_secret_is_refused() {
        for text in ["", "whsec_", &SECRET[..28], &SECRET.repeat(3), &"!".repeat(32)] {
            assert!(SigningKey::parse(text.as_bytes()).is_none(), "{text}");
        }
    }
}
