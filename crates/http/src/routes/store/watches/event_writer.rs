//! Writes the messages of a watch as server-sent events.
//!
//! An event is converted to JSON once for all watches. Small revisions that are ready together
//! leave in one write, and a large one leaves in parts, so that no watch has a copy of it.
//!
//! An `EventSource` with `initial=true` keeps a view of the keys, and resumes with the last id that it
//! has seen. So each of its ids is followed by a `position`, whose id also names the history. A message
//! after which it cannot resume has the id [`NO_POSITION`], with which it gets the state again.

use std::{collections::VecDeque, fmt::Display};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use mainstay_api::{CancelReason, Cancelled, EventForm, StartCompacted, WatchProgress};
use mainstay_kv::{Event, QueryError};
use mainstay_service::{
    Consistency, EventEncoding, LeaderContact, Service, ServiceError, Watch, WatchEventBatch,
    WatchMessage,
};
use mainstay_world::{Instant, PollWhenWoken, sleep_until};
use serde::Serialize;

use super::{
    initial_state::InitialPages,
    position::{HistorySource, NO_POSITION},
};
use crate::{request::event_source::RETRY, response::key_text};

/// The most bytes of one revision that are copied at a time.
const PART_BYTES: usize = 64 * 1024;

const END_OF_CHANGE: &[u8] = b"]}\n\n";

/// How a watch was asked for.
pub(super) struct EventOptions {
    pub(super) previous: bool,
    pub(super) consistency: Consistency,
    /// If the response ends with its first messages that have an id: when it ends without any.
    pub(super) once: Option<Instant>,
    pub(super) as_text: bool,
    /// The cluster of which the client keeps a view, if it is an `EventSource` with `initial=true`.
    pub(super) view_of: Option<HistorySource>,
}

/// The response of one watch.
pub(super) struct EventWriter {
    service: Service,
    /// `None` after the last message.
    watch: Option<Watch>,
    initial: Option<Box<InitialPages>>,
    options: EventOptions,
    /// A message that is sent before all others.
    opening: Option<Vec<u8>>,
    /// The history that `position` messages name, once it is known.
    history_id: Option<u64>,
    /// All earlier changes are written.
    next_revision: u64,
    contact: LeaderContact,
    next_contact: PollWhenWoken<'static, LeaderContact>,
    /// The rest of a large revision, which is held so that its memory stays counted.
    large: Option<(WatchEventBatch, VecDeque<Bytes>)>,
}

impl EventWriter {
    pub(super) fn new(
        service: Service,
        watch: Watch,
        initial: Option<Box<InitialPages>>,
        options: EventOptions,
    ) -> Self {
        let contact = LeaderContact::Current;
        Self {
            next_contact: PollWhenWoken::new(service.leader_contact_after(contact)),
            next_revision: watch.from_revision(),
            watch: Some(watch),
            large: None,
            service,
            initial,
            options,
            opening: None,
            history_id: None,
            contact,
        }
    }

    /// Begins with an id, so that a client that reconnects before the first change misses nothing.
    pub(super) fn begin_with_position(&mut self) {
        let revision = self.next_revision - 1;
        self.opening = Some(match self.options.view_of {
            Some(_) => self.position(),
            None => message("progress", Some(&revision), &self.progress(revision)),
        });
    }

    /// Sends only that the client's revisions are not those of this store.
    pub(super) fn end_as_replaced(&mut self) {
        self.opening = Some(self.cancel(CancelReason::StoreReplaced, 0));
    }

    /// The next bytes of the response; `None` at its end.
    pub(super) async fn next_part(&mut self) -> Option<Bytes> {
        if let Some(opening) = self.opening.take().filter(|opening| !opening.is_empty()) {
            return Some(opening.into());
        }
        if let Some(part) = self.large.as_mut().and_then(|(_held, rest)| take_part(rest)) {
            return Some(part);
        }
        self.large = None;
        if let Some(pages) = self.initial.take() {
            let page = Box::pin(self.initial_page(pages)).await;
            self.watch.take_if(|_watch| self.options.once.is_some());
            return Some(page.into());
        }
        loop {
            let watch = self.watch.as_mut()?;
            let part = tokio::select! {
                biased;
                contact = &mut self.next_contact => self.report(contact),
                message = watch.next() => {
                    let part = self.write(message?);
                    self.watch.take_if(|_watch| self.options.once.is_some());
                    Some(part)
                }
                Some(()) = OptionFuture::from(self.options.once.map(|end| Box::pin(sleep_until(end)))) => return None,
            };
            if let Some(part) = part {
                return Some(part.into());
            }
        }
    }

    /// Only the last part of the state has an id, so a client that resumes has all of it.
    async fn initial_page(&mut self, mut pages: Box<InitialPages>) -> Vec<u8> {
        match pages.next(&self.service).await {
            Ok(state) => {
                self.initial = state.more.then_some(pages);
                let data = self.options.in_wanted_form(json(&state).into());
                if state.more {
                    return raw_message("initial", None, &data);
                }
                [raw_message("initial", Some(&state.revision), &data), self.position()].concat()
            }
            Err(ServiceError::Query(QueryError::Compacted { compact_revision, .. })) => {
                self.compacted(compact_revision)
            }
            Err(_other) => self.cancel(CancelReason::StateIncomplete, 0),
        }
    }

    /// What the client is told about a change of the node's contact to its leader.
    fn report(&mut self, contact: LeaderContact) -> Option<Vec<u8>> {
        let was_current = std::mem::replace(&mut self.contact, contact) == LeaderContact::Current;
        self.next_contact = match contact {
            // The watch itself reports that.
            LeaderContact::Stopping => PollWhenWoken::new(std::future::pending()),
            _ => PollWhenWoken::new(self.service.leader_contact_after(contact)),
        };
        match contact {
            LeaderContact::Lost if self.options.consistency != Consistency::Stale => {
                Some(self.cancel(CancelReason::NoLeader, self.next_revision))
            }
            LeaderContact::Stale | LeaderContact::Lost if was_current => {
                Some(message("stale", None, &self.progress(self.next_revision - 1)))
            }
            _ => None,
        }
    }

    fn write(&mut self, next: WatchMessage) -> Vec<u8> {
        match next {
            WatchMessage::Changes(first) => self.write_changes(first),
            WatchMessage::Progress { revision } => {
                self.next_revision = self.next_revision.max(revision + 1);
                let progress = message("progress", Some(&revision), &self.progress(revision));
                [progress, self.position()].concat()
            }
            WatchMessage::Compacted { compact_revision } => self.compacted(compact_revision),
            WatchMessage::Cancelled { reason, resume_revision } => {
                self.cancel(reason.as_str().into(), resume_revision)
            }
        }
    }

    /// Writes the revisions that are waiting, up to the beginning of a large one. The data of each
    /// is a [`Change`](mainstay_api::Change).
    fn write_changes(&mut self, first: WatchEventBatch) -> Vec<u8> {
        let (mut part, previous) = (Vec::new(), self.options.previous);
        let ready = self.watch.iter_mut().flat_map(Watch::ready_changes);
        for changes in std::iter::once(first).chain(ready) {
            self.next_revision = changes.revision() + 1;
            begin_change(&mut part, changes.revision());
            let encode = |event: &Event| json(&EventForm::new(event, previous));
            let events = changes.encoded_events(EventEncoding::Json, previous, encode);
            let events = events.map(|event| self.options.in_wanted_form(event));
            let pieces = events.flat_map(|event| [Bytes::from_static(b","), event]).skip(1);
            let pieces = pieces.chain([Bytes::from_static(END_OF_CHANGE)]);
            if changes.bytes() > PART_BYTES {
                let rest = pieces.collect();
                self.large = Some((changes, rest));
                break;
            }
            pieces.for_each(|piece| part.extend_from_slice(&piece));
        }
        let position = self.position();
        match &mut self.large {
            Some((_held, rest)) => rest.push_back(position.into()),
            None => part.extend(position),
        }
        part
    }

    /// The message that gives a view an id with the history; empty for other watches.
    fn position(&mut self) -> Vec<u8> {
        let Some(history) = &self.options.view_of else { return Vec::new() };
        self.history_id = self.history_id.or_else(|| history.settled_id());
        let revision = self.next_revision - 1;
        let id = self.history_id.map(|history| format!("{revision}@{history}"));
        id.map(|id| message("position", Some(&id), &self.progress(revision))).unwrap_or_default()
    }

    fn progress(&self, revision: u64) -> WatchProgress {
        let mut progress = WatchProgress::default();
        progress.revision = revision;
        progress.stale = matches!(self.contact, LeaderContact::Stale | LeaderContact::Lost);
        progress
    }

    fn compacted(&mut self, compact_revision: u64) -> Vec<u8> {
        self.last_message("compacted", false, &StartCompacted { compact_revision })
    }

    fn cancel(&mut self, reason: CancelReason, resume_revision: u64) -> Vec<u8> {
        let can_resume = !matches!(reason, CancelReason::StoreReplaced | CancelReason::TooLarge);
        let cancelled = Cancelled { reason: reason.to_string(), resume_revision };
        self.last_message("cancelled", can_resume, &cancelled)
    }

    fn last_message(&mut self, name: &str, can_resume: bool, data: &impl Serialize) -> Vec<u8> {
        self.watch = None;
        if self.options.view_of.is_none() || can_resume {
            return message(name, None, data);
        }
        [RETRY.as_bytes(), &message(name, Some(&NO_POSITION), data)].concat()
    }
}

impl EventOptions {
    /// The JSON of events, with keys and values as the client wants them.
    fn in_wanted_form(&self, json: Bytes) -> Bytes {
        if self.as_text { key_text::convert(json, key_text::OF_PAIRS) } else { json }
    }
}

/// The next of `pieces` if that is large, or else as many as make one part.
fn take_part(pieces: &mut VecDeque<Bytes>) -> Option<Bytes> {
    if pieces.front()?.len() > PART_BYTES {
        return pieces.pop_front();
    }
    let mut part = Vec::new();
    while let Some(piece) = pieces.pop_front_if(|piece| part.len() + piece.len() <= PART_BYTES) {
        part.extend_from_slice(&piece);
    }
    Some(part.into())
}

fn begin_change(part: &mut Vec<u8>, revision: u64) {
    let revision = revision.to_string();
    let head = [
        "event: change\nid: ",
        &revision,
        "\ndata: {\"revision\":\"",
        &revision,
        "\",\"events\":[",
    ];
    for text in head {
        part.extend_from_slice(text.as_bytes());
    }
}

fn message(name: &str, id: Option<&dyn Display>, data: &impl Serialize) -> Vec<u8> {
    raw_message(name, id, &json(data))
}

fn raw_message(name: &str, id: Option<&dyn Display>, data: &[u8]) -> Vec<u8> {
    let id = id.map_or_else(String::new, |id| format!("id: {id}\n"));
    [format!("event: {name}\n{id}data: ").as_bytes(), data, b"\n\n"].concat()
}

/// Compact JSON, which has no line break.
fn json(data: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(data).expect("events have string keys")
}
