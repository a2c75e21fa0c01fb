//! The state that all routes share: the store, the running requests, and the bodies that are
//! arriving.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use http::StatusCode;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use mainstay_etcd::EtcdApi;
use mainstay_service::Door;
use tokio::sync::Notify;

use crate::{
    problem::Problem, request_body::RequestBody, requests::Requests, site_drain::SiteDrain,
    stamp::Stamp,
};

/// The longest time to receive the body of a request.
const BODY_MAX: Duration = Duration::from_secs(30);

/// The limit on the bytes of incomplete bodies over all requests. A body that arrives together with
/// the head does not count, because it is in the buffer of the connection.
const ARRIVING_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The state that all routes share.
pub struct Front {
    /// The store.
    pub door: Door,
    /// The common headers of answers.
    pub stamp: Stamp,
    /// The counters of requests.
    pub requests: Arc<Requests>,
    /// The etcd API.
    pub etcd: EtcdApi,
    pub(crate) site_drain: SiteDrain,
    all_done: Notify,
    stopping: AtomicBool,
    arriving_bytes: AtomicUsize,
}

impl Front {
    /// The front of the native API on `door`, and of `etcd`.
    #[must_use]
    pub fn new(door: Door, etcd: EtcdApi) -> Self {
        Self {
            stamp: Stamp::new(door.consensus().clone()),
            door,
            requests: Arc::new(Requests::new()),
            etcd,
            site_drain: SiteDrain::default(),
            all_done: Notify::new(),
            stopping: AtomicBool::new(false),
            arriving_bytes: AtomicUsize::new(0),
        }
    }

    /// Whether the node is stopping.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Refuses new requests from now on and ends watches; the node is no longer ready.
    pub(crate) fn refuse_work(&self) {
        self.stopping.store(true, Ordering::Release);
        self.etcd.stop();
        self.door.close_watches();
    }

    /// Waits until no request is running.
    pub(crate) async fn finished(&self) {
        loop {
            let done = self.all_done.notified();
            if self.running() == 0 {
                return;
            }
            done.await;
        }
    }

    /// The number of running requests.
    pub fn running(&self) -> usize {
        self.requests.running.load(Ordering::Acquire)
    }

    /// Reads the body of a request. One larger than `limit` bytes is refused as early as possible.
    pub async fn read_body(&self, mut body: RequestBody, limit: usize) -> Result<Bytes, Problem> {
        let too_large = || Problem::too_large("the body", limit);
        let read = async {
            if body.size_hint().lower() > limit as u64 {
                return Err(too_large());
            }
            let mut first = Bytes::new();
            while first.is_empty() && !body.is_end_stream() {
                match next_data(&mut body).await? {
                    Some(data) => first = data,
                    None => return Ok(first),
                }
            }
            if body.is_end_stream() && first.len() <= limit {
                return Ok(first);
            }
            let mut arriving = Arriving { front: self, bytes: 0 };
            let mut whole = BytesMut::new();
            let mut part = first;
            loop {
                if whole.len() + part.len() > limit {
                    return Err(too_large());
                }
                arriving.grow(part.len())?;
                whole.extend_from_slice(&part);
                match next_data(&mut body).await? {
                    Some(data) => part = data,
                    None => return Ok(whole.freeze()),
                }
            }
        };
        mainstay_world::timeout(BODY_MAX, read).await.unwrap_or_else(|_elapsed| {
            let title = "The request did not arrive";
            let detail = "the body did not arrive within 30 seconds";
            Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "bad_request", title, detail))
        })
    }
}

/// Reads the next part of a body.
async fn next_data(body: &mut RequestBody) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else {
            return Err(Problem::bad_request("bad_request", "the body broke off"));
        };
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// A running request.
pub(crate) struct Running<'a>(&'a Front);

impl<'a> Running<'a> {
    pub(crate) fn enter(front: &'a Front) -> Self {
        front.requests.running.fetch_add(1, Ordering::AcqRel);
        Self(front)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if self.0.requests.running.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.all_done.notify_waiters();
        }
    }
}

/// The bytes of an incomplete body, released when dropped.
struct Arriving<'a> {
    front: &'a Front,
    bytes: usize,
}

impl Arriving<'_> {
    fn grow(&mut self, bytes: usize) -> Result<(), Problem> {
        self.bytes += bytes;
        if self.front.arriving_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes
            > ARRIVING_BYTES_MAX
        {
            let detail = format!(
                "the requests that are arriving have more than {} MiB; nothing was done",
                ARRIVING_BYTES_MAX >> 20
            );
            return Err(Problem::overloaded(detail, Duration::from_millis(500)));
        }
        Ok(())
    }
}

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        self.front.arriving_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The limit for bodies that only have a few fields.
pub const SMALL_BODY_BYTES_MAX: usize = 64 * 1024;

/// The front as passed to handlers behind the router.
pub(crate) type SharedFront = Arc<Front>;
