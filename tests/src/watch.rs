//! Watches over server-sent events, with a parser of their own.

use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;

use crate::{client::Client, from_base64, wait::WAIT_TIMEOUT};

/// The maximum size of a message in bytes.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A watch on one node.
#[derive(Debug)]
pub struct Watch {
    response: reqwest::Response,
    buffer: Vec<u8>,
}

/// A watch message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A part of the state with which the watch begins.
    Initial(Value),
    /// The node has no leader.
    Stale,
    /// All events of one revision.
    Change(Change),
    /// Everything up to this revision was sent.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// The start revision is compacted, and the stream ends.
    Compacted {
        /// The compaction revision.
        compact_revision: u64,
    },
    /// The node cancelled the watch, and the stream ends.
    Cancelled {
        /// The reason.
        reason: String,
    },
}

/// All events of one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The revision, which is also the id of the message.
    pub revision: u64,
    /// The events.
    pub events: Vec<Event>,
}

/// One event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// `put` or `delete`.
    pub kind: String,
    /// The key.
    pub key: String,
    /// The value of a put, empty for a delete.
    pub value: String,
    /// The revision of the event.
    pub mod_revision: u64,
}

impl Watch {
    /// Opens `GET /v1/watch?{query}`, optionally with the header `Last-Event-ID`.
    ///
    /// # Errors
    /// The reason, if the watch cannot be opened.
    pub async fn open(
        client: &Client,
        query: &str,
        last_event_id: Option<u64>,
    ) -> Result<Self, String> {
        let mut request = client.request("GET", &format!("/v1/watch?{query}"));
        if let Some(id) = last_event_id {
            request = request.header("Last-Event-ID", &id.to_string());
        }
        let response = match timeout(WAIT_TIMEOUT, request.stream()).await {
            Ok(response) => response.map_err(|error| error.to_string())?,
            Err(_elapsed) => return Err("the watch was not opened in time".to_owned()),
        };
        if response.status() == 200 {
            return Ok(Self { response, buffer: Vec::new() });
        }
        let status = response.status();
        Err(format!("{status}: {}", response.text().await.unwrap_or_default()))
    }

    /// Receives the next message.
    ///
    /// # Errors
    /// The reason, if the stream ended, broke, or had no message for `silence_max`.
    ///
    /// # Panics
    /// If a message does not conform to the API.
    pub async fn next(&mut self, silence_max: Duration) -> Result<Message, String> {
        loop {
            if let Some(message) = self.take() {
                return Ok(message);
            }
            assert!(self.buffer.len() < MESSAGE_BYTES_MAX, "a message without an end");
            match timeout(silence_max, self.response.chunk()).await {
                Ok(Ok(Some(chunk))) => self.buffer.extend_from_slice(&chunk),
                Ok(Ok(None)) => return Err("the stream ended".to_owned()),
                Ok(Err(error)) => return Err(format!("the stream broke: {error}")),
                Err(_elapsed) => return Err("the stream was silent".to_owned()),
            }
        }
    }

    /// Receives the next change. Progress notifications are skipped.
    ///
    /// # Panics
    /// If another message arrives, or none.
    pub async fn change(&mut self) -> Change {
        loop {
            match self.next(WAIT_TIMEOUT).await {
                Ok(Message::Change(change)) => return change,
                Ok(Message::Progress { .. }) => {}
                Ok(other) => panic!("a change should come, not {other:?}"),
                Err(error) => panic!("a change should come: {error}"),
            }
        }
    }

    /// Parses a complete message in the buffer. Comments and unknown fields are skipped, as defined
    /// by the HTML standard (9.2.6).
    fn take(&mut self) -> Option<Message> {
        loop {
            let end = self.buffer.windows(2).position(|two| two == b"\n\n")?;
            let block = String::from_utf8(self.buffer.drain(..end + 2).collect());
            let block = block.expect("server-sent events are text");
            let (mut event, mut id, mut data) = (None, None, None);
            for line in block.lines() {
                match line.split_once(':').map(|(name, value)| (name, value.trim_start())) {
                    Some(("event", value)) => event = Some(value.to_owned()),
                    Some(("id", value)) => id = Some(value.to_owned()),
                    Some(("data", value)) => data = Some(value.to_owned()),
                    _ => {}
                }
            }
            if let Some(event) = event {
                return Some(message(&event, id.as_deref(), &data.unwrap_or_default()));
            }
        }
    }
}

fn message(event: &str, id: Option<&str>, data: &str) -> Message {
    let id = || -> u64 {
        let id = id.unwrap_or_else(|| panic!("a {event} without an id: {data}"));
        id.parse().unwrap_or_else(|_error| panic!("an id that is no revision: {id}"))
    };
    let document = || -> Value {
        serde_json::from_str(data).unwrap_or_else(|error| panic!("{error}: {data}"))
    };
    match event {
        "change" => Message::Change(change(id(), &document())),
        "initial" => Message::Initial(document()),
        "stale" => Message::Stale,
        "progress" => Message::Progress { revision: id() },
        "compacted" => {
            Message::Compacted { compact_revision: number(&document(), "compact_revision") }
        }
        "cancelled" => Message::Cancelled { reason: text(&document(), "reason").to_owned() },
        other => panic!("an event of an unknown kind: {other} {data}"),
    }
}

fn change(id: u64, document: &Value) -> Change {
    let revision = number(document, "revision");
    assert_eq!(id, revision, "the id of a change is its revision");
    let Some(events) = document["events"].as_array() else { panic!("no events: {document}") };
    let events = events.iter().map(|event| {
        let bytes = |name: &str| match event[name].as_str() {
            Some(text) => String::from_utf8_lossy(&from_base64(text)).into_owned(),
            None => String::new(),
        };
        let mod_revision = number(event, "mod_revision");
        assert_eq!(mod_revision, revision, "an event belongs to its message's revision");
        let kind = text(event, "type").to_owned();
        Event { kind, key: bytes("key"), value: bytes("value"), mod_revision }
    });
    let events: Vec<_> = events.collect();
    assert!(!events.is_empty(), "a change without events: {document}");
    Change { revision, events }
}

fn text<'a>(document: &'a Value, name: &str) -> &'a str {
    document[name].as_str().unwrap_or_else(|| panic!("no {name}: {document}"))
}

fn number(document: &Value, name: &str) -> u64 {
    text(document, name).parse().expect("a decimal string")
}
