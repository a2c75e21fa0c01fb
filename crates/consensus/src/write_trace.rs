//! Times the stages of single writes, for latency budgets and traces.
//!
//! A sampled write carries a [`WriteStopwatch`]. Inside openraft a write has no identity, so while
//! any stopwatch runs, the [`WriteRecorder`] notes when log indexes become durable and committed;
//! the write looks its index up once it is applied. Without a stopwatch, each of these places costs
//! one atomic load.
//!
//! Nothing is exported from here: spans wait in a bounded buffer until they are taken.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_peer::message::SpanContext;
use mainstay_world::{Instant, wall_clock_ns};
use parking_lot::Mutex;

/// The stages of a write, whose times add up to its latency. `sync` ends when the leader's disk has
/// the entry or it is committed, and `replication` is the remaining wait for a quorum. On a
/// follower, `forwarding` includes all that the leader does.
pub const WRITE_STAGES: [&str; 7] =
    ["admission", "queue", "forwarding", "sync", "replication", "apply", "answer"];

/// The time that a write spent in each of [`WRITE_STAGES`].
pub type StageTimes = [Duration; WRITE_STAGES.len()];

/// Spans that wait to be taken.
const SPANS_MAX: usize = 16 * 1024;

/// Milestones that are remembered; a batch has about five.
const MILESTONES_MAX: usize = 256;

/// Traced writes for which followers may still report a sync, and for how long.
const AWAITING_SYNCS_MAX: usize = 256;
const LATE_SYNC_WAIT: Duration = Duration::from_secs(2);

/// An index in [`WRITE_STAGES`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum WriteStage {
    Admission,
    Queue,
    Forwarding,
    Sync,
    Replication,
    Apply,
    PeerResponse,
}

/// What happened to the log up to an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogTraceEvent {
    /// It is on this node's disk.
    Synced,
    /// This follower has reported it on its disk.
    SyncedBy(u64),
    Committed,
}

/// A finished part of a trace. It contains no key and no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceSpan {
    /// The trace.
    pub trace_id: [u8; 16],
    /// This span.
    pub span_id: [u8; 8],
    /// The span that it is part of; zero for none.
    pub parent_id: [u8; 8],
    /// The operation or the stage.
    pub name: &'static str,
    /// Whether it is the whole request, and the parent of the stages.
    pub is_request: bool,
    /// The follower of a `follower_sync`.
    pub member: Option<u64>,
    /// The start on this node's wall clock, in nanoseconds since 1970.
    pub start_unix_ns: u64,
    /// The end, likewise.
    pub end_unix_ns: u64,
    /// Whether the request failed.
    pub failed: bool,
}

/// The milestones and spans of one node.
#[derive(Debug, Default)]
pub struct WriteRecorder {
    /// Running stopwatches, and entries of `awaiting_syncs`.
    watched_writes: AtomicUsize,
    traces: AtomicBool,
    recorded: Mutex<WriteRecorderState>,
}

#[derive(Debug, Default)]
struct WriteRecorderState {
    milestones: VecDeque<Milestone>,
    awaiting_syncs: VecDeque<TracedWrite>,
    spans: Vec<TraceSpan>,
    spans_dropped: u64,
}

/// The time at which `event` happened to the log up to the index `upto`.
#[derive(Debug, Clone, Copy)]
struct Milestone {
    event: LogTraceEvent,
    upto: u64,
    at: Instant,
}

/// A traced write that was applied. Followers outside of its quorum report later.
#[derive(Debug)]
struct TracedWrite {
    trace: WriteTrace,
    index: u64,
    sent: Instant,
    reported: Vec<u64>,
}

/// The request's span, and one reading of both clocks from which all its times are derived.
#[derive(Debug, Clone, Copy)]
struct WriteTrace {
    request: SpanContext,
    began: Instant,
    began_unix_ns: u64,
}

/// Times one write.
#[derive(Debug)]
pub struct WriteStopwatch {
    recorder: Arc<WriteRecorder>,
    trace: Option<WriteTrace>,
    /// The client's span.
    parent_id: [u8; 8],
    laps: Mutex<Laps>,
}

#[derive(Debug, Clone, Copy)]
struct Laps {
    /// When the last stage ended.
    last_end: Instant,
    times: StageTimes,
}

impl WriteRecorder {
    /// Starts to time a write; with a `parent`, its stages become spans, too.
    #[must_use]
    pub fn start(self: &Arc<Self>, parent: Option<SpanContext>) -> Arc<WriteStopwatch> {
        self.stopwatch(parent.map(SpanContext::child), parent.map_or([0; 8], |span| span.span_id))
    }

    /// Continues the trace of a forwarded write, if this node traces.
    pub(crate) fn resume(self: &Arc<Self>, request: SpanContext) -> Option<Arc<WriteStopwatch>> {
        self.traces.load(Relaxed).then(|| self.stopwatch(Some(request), [0; 8]))
    }

    /// Sets whether spans are recorded for writes that other nodes forward.
    pub fn set_tracing(&self, traces: bool) {
        self.traces.store(traces, Relaxed);
    }

    /// Removes and returns the finished spans.
    #[must_use]
    pub fn take_spans(&self) -> Vec<TraceSpan> {
        std::mem::take(&mut self.recorded.lock().spans)
    }

    /// The number of spans dropped because the buffer was full.
    #[must_use]
    pub fn spans_dropped(&self) -> u64 {
        self.recorded.lock().spans_dropped
    }

    /// Records a *milestone*: the time at which the log up to `index` was synced by some node, or
    /// committed. Does nothing while no write is timed or traced.
    ///
    /// A timed write looks up its milestones when it is applied. A node may sync the entry later
    /// than that. If the write is traced, the span for such a late sync is made here.
    pub(crate) fn reached(&self, event: LogTraceEvent, index: u64) {
        if self.watched_writes.load(Relaxed) == 0 {
            return;
        }
        let reached = Milestone { event, upto: index, at: Instant::now() };
        let mut recorded = self.recorded.lock();
        if recorded.milestones.len() == MILESTONES_MAX {
            recorded.milestones.pop_front();
        }
        recorded.milestones.push_back(reached);
        // Forgets the applied writes that have waited long enough for late syncs.
        let has_expired = |write: &mut TracedWrite| reached.at.since(write.sent) > LATE_SYNC_WAIT;
        while recorded.awaiting_syncs.pop_front_if(has_expired).is_some() {
            self.watched_writes.fetch_sub(1, Relaxed);
        }
        let writes = recorded.awaiting_syncs.iter_mut();
        let spans: Vec<_> = writes.filter_map(|write| write.span_of(reached)).collect();
        recorded.keep(spans);
    }

    /// Starts a stopwatch. If `request` is given, the write is traced under that span, whose parent
    /// is `parent_id`.
    fn stopwatch(
        self: &Arc<Self>,
        request: Option<SpanContext>,
        parent_id: [u8; 8],
    ) -> Arc<WriteStopwatch> {
        self.watched_writes.fetch_add(1, Relaxed);
        let began = Instant::now();
        let trace =
            request.map(|request| WriteTrace { request, began, began_unix_ns: wall_clock_ns() });
        let laps = Mutex::new(Laps { last_end: began, times: StageTimes::default() });
        Arc::new(WriteStopwatch { recorder: Arc::clone(self), trace, parent_id, laps })
    }

    /// Makes a span for each node that has synced `write` so far, and remembers the write, so that
    /// followers that sync later get their spans too.
    fn trace_syncs(&self, mut write: TracedWrite) {
        let mut recorded = self.recorded.lock();
        let milestones = recorded.milestones.iter();
        let spans: Vec<_> = milestones.filter_map(|reached| write.span_of(*reached)).collect();
        recorded.keep(spans);
        // If the new write displaces the oldest, the number of watched writes stays the same.
        if recorded.awaiting_syncs.len() == AWAITING_SYNCS_MAX {
            recorded.awaiting_syncs.pop_front();
        } else {
            self.watched_writes.fetch_add(1, Relaxed);
        }
        recorded.awaiting_syncs.push_back(write);
    }

    /// The time of the first `wanted` event (a sync or a commit) that included the entry `index`.
    /// Events before `sent`, when the entry was handed to openraft, are ignored. `None` if no such
    /// event is recorded.
    fn time_of(&self, wanted: LogTraceEvent, index: u64, sent: Instant) -> Option<Instant> {
        let recorded = self.recorded.lock();
        let since_sent = recorded.milestones.iter().filter(|milestone| milestone.at >= sent);
        let mut matching = since_sent.filter(|milestone| milestone.event == wanted);
        matching.find(|milestone| milestone.upto >= index).map(|milestone| milestone.at)
    }
}

impl WriteRecorderState {
    /// Buffers finished spans until they are taken. Those beyond [`SPANS_MAX`] are dropped and
    /// counted.
    fn keep(&mut self, spans: impl IntoIterator<Item = TraceSpan>) {
        for span in spans {
            if self.spans.len() < SPANS_MAX {
                self.spans.push(span);
            } else {
                self.spans_dropped += 1;
            }
        }
    }
}

impl TracedWrite {
    /// The span from sending this write until a node has synced it, if the milestone is that node's
    /// first sync that covers the write.
    fn span_of(&mut self, Milestone { event, upto, at }: Milestone) -> Option<TraceSpan> {
        let (name, member) = match event {
            LogTraceEvent::Synced => ("leader_sync", None),
            LogTraceEvent::SyncedBy(member) => ("follower_sync", Some(member)),
            LogTraceEvent::Committed => return None,
        };
        // No member has the id 0.
        let node = member.unwrap_or(0);
        (upto >= self.index && at >= self.sent && !self.reported.contains(&node)).then(|| {
            self.reported.push(node);
            TraceSpan { member, ..self.trace.span(name, self.sent, at) }
        })
    }
}

impl WriteTrace {
    /// A new child span of the request, with `start` and `end` converted to wall-clock time.
    fn span(&self, name: &'static str, start: Instant, end: Instant) -> TraceSpan {
        let unix_ns = |at: Instant| {
            let since = u64::try_from(at.since(self.began).as_nanos()).unwrap_or(u64::MAX);
            self.began_unix_ns.saturating_add(since)
        };
        TraceSpan {
            trace_id: self.request.trace_id,
            span_id: self.request.child().span_id,
            parent_id: self.request.span_id,
            name,
            is_request: false,
            member: None,
            start_unix_ns: unix_ns(start),
            end_unix_ns: unix_ns(end),
            failed: false,
        }
    }
}

impl WriteStopwatch {
    /// Ends the admission stage: the write has been admitted or refused.
    pub fn admitted(&self) {
        self.lap(WriteStage::Admission);
    }

    /// Ends the last stage, because the response is ready. Emits the span of the whole request if
    /// it is traced, and returns the time of each stage.
    pub fn finish(&self, operation: &'static str, failed: bool) -> StageTimes {
        self.lap(WriteStage::PeerResponse);
        let Laps { last_end: end, times } = *self.laps.lock();
        self.emit(|trace| TraceSpan {
            span_id: trace.request.span_id,
            parent_id: self.parent_id,
            is_request: true,
            failed,
            ..trace.span(operation, trace.began, end)
        });
        times
    }

    /// The request's span, if the write is traced.
    pub(crate) fn span(&self) -> Option<SpanContext> {
        self.trace.map(|trace| trace.request)
    }

    /// Ends `stage` now: the time since the previous stage is counted for it, and becomes a span if
    /// the write is traced.
    pub(crate) fn lap(&self, stage: WriteStage) {
        let now = Instant::now();
        let start = self.end_stage_at(stage, now);
        self.emit(|trace| trace.span(WRITE_STAGES[stage as usize], start, now));
    }

    /// Called when the write has been applied as the entry `index`. Splits the time since it left
    /// the queue into the stages sync, replication and apply, by when the log was synced and
    /// committed up to that index.
    pub(crate) fn applied(&self, index: u64) {
        let sent = self.laps.lock().last_end;
        let time_of = |event| self.recorder.time_of(event, index, sent);
        // If no commit time was recorded, the current time is used.
        let committed = time_of(LogTraceEvent::Committed).unwrap_or_else(Instant::now);
        // Followers can commit the entry before this node has synced it. The sync stage then ends
        // at the commit.
        let synced = time_of(LogTraceEvent::Synced).unwrap_or(committed).min(committed);
        self.end_stage_at(WriteStage::Sync, synced);
        self.end_stage_at(WriteStage::Replication, committed);
        self.lap(WriteStage::Apply);
        if let Some(trace) = self.trace {
            self.recorder.trace_syncs(TracedWrite { trace, index, sent, reported: Vec::new() });
        }
    }

    /// Counts the time from the end of the previous stage until `end` for `stage`. Returns when
    /// that time began.
    fn end_stage_at(&self, stage: WriteStage, end: Instant) -> Instant {
        let Laps { last_end, times } = &mut *self.laps.lock();
        times[stage as usize] += end.since(*last_end);
        std::mem::replace(last_end, end)
    }

    /// Builds a span and buffers it, if this write is traced.
    fn emit(&self, span: impl FnOnce(&WriteTrace) -> TraceSpan) {
        if let Some(trace) = &self.trace {
            self.recorder.recorded.lock().keep([span(trace)]);
        }
    }
}

impl Drop for WriteStopwatch {
    fn drop(&mut self) {
        self.recorder.watched_writes.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: SpanContext = SpanContext { trace_id: [1; 16], span_id: [2; 8] };

    async fn after(ms: u64, step: impl FnOnce()) {
        tokio::time::advance(Duration::from_millis(ms)).await;
        step();
    }

    #[tokio::test(start_paused = true)]
    async fn a_trace_has_every_stage_and_also_the_follower_that_syncs_after_the_response() {
        let recorder = Arc::new(WriteRecorder::default());
        let stopwatch = recorder.start(Some(CLIENT));
        after(1, || stopwatch.admitted()).await;
        after(2, || stopwatch.lap(WriteStage::Queue)).await;
        after(1, || recorder.reached(LogTraceEvent::Synced, 6)).await;
        after(2, || recorder.reached(LogTraceEvent::Synced, 9)).await;
        after(4, || recorder.reached(LogTraceEvent::SyncedBy(20), 7)).await;
        recorder.reached(LogTraceEvent::Committed, 7);
        after(5, || stopwatch.applied(7)).await;
        let times = stopwatch.finish("put", false);
        assert_eq!(times.map(|time| time.as_millis()), [1, 2, 0, 3, 4, 5, 0]);
        drop(stopwatch);
        after(8, || recorder.reached(LogTraceEvent::SyncedBy(30), 9)).await;
        recorder.reached(LogTraceEvent::SyncedBy(20), 9);
        let spans = recorder.take_spans();
        let line = |span: &TraceSpan| {
            format!("{} {}", span.name, (span.end_unix_ns - span.start_unix_ns) / 1_000_000)
        };
        assert_eq!(
            spans.iter().map(line).collect::<Vec<_>>().join(", "),
            "admission 1, queue 2, apply 5, leader_sync 3, follower_sync 7, answer 0, put 15, \
             follower_sync 20"
        );
        let request = spans.iter().find(|span| span.is_request).expect("is there");
        assert_eq!(request.parent_id, CLIENT.span_id);
        assert!(spans.iter().all(|span| span.is_request || span.parent_id == request.span_id));
        after(2_000, || recorder.reached(LogTraceEvent::Synced, 10)).await;
        assert_eq!(recorder.watched_writes.load(Relaxed), 0, "nothing is recorded any more");
    }

    #[test]
    fn spans_that_nobody_takes_are_dropped_and_counted() {
        let recorder = Arc::new(WriteRecorder::default());
        let stopwatch = recorder.start(Some(CLIENT));
        (0..SPANS_MAX + 3).for_each(|_| stopwatch.admitted());
        assert_eq!((recorder.take_spans().len(), recorder.spans_dropped()), (SPANS_MAX, 3));
    }
}
