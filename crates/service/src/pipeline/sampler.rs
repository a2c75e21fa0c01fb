//! Chooses the writes whose stages are timed or traced.
//!
//! Timing serves the latency budget and is limited by time, so its cost does not grow with the
//! load. Tracing follows the decision of the client's trace, and a ratio where there is none. With
//! both off, a write costs two atomic loads here.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use mainstay_consensus::{StageTimes, WriteRecorder, WriteStopwatch};
use mainstay_peer::message::SpanContext;
use mainstay_world::{Instant, random_bytes, random_u64};
use parking_lot::Mutex;

use crate::context::RequestContext;

/// The shortest time between two timed writes.
const TIMING_INTERVAL: Duration = Duration::from_millis(10);

/// The most timings that are buffered until they are collected.
const TIMINGS_MAX: usize = 4_096;

const MILLION: u32 = 1_000_000;

/// The ratio that stands for no tracing at all.
const OFF: u32 = u32::MAX;

/// Chooses the writes that are timed or traced, and buffers their timings.
#[derive(Debug)]
pub(crate) struct WriteSampler {
    recorder: Arc<WriteRecorder>,
    traced_per_million: AtomicU32,
    is_timing: AtomicBool,
    timings: Mutex<WriteTimings>,
}

#[derive(Debug)]
struct WriteTimings {
    next: Instant,
    finished: Vec<StageTimes>,
}

/// A write that was chosen.
#[derive(Debug)]
pub(crate) struct WriteSample {
    stopwatch: Arc<WriteStopwatch>,
    is_timed: bool,
}

impl WriteSample {
    /// Ends the admission. A wait for a rate is intended, so it stays out of the latency budget.
    pub(crate) fn admitted(&mut self, was_throttled: bool) -> Arc<WriteStopwatch> {
        self.is_timed &= !was_throttled;
        self.stopwatch.admitted();
        Arc::clone(&self.stopwatch)
    }
}

impl WriteSampler {
    pub(crate) fn new(recorder: Arc<WriteRecorder>) -> Self {
        Self {
            recorder,
            traced_per_million: AtomicU32::new(OFF),
            is_timing: AtomicBool::new(false),
            timings: Mutex::new(WriteTimings { next: Instant::now(), finished: Vec::new() }),
        }
    }

    pub(crate) fn set_timing(&self, on: bool) {
        self.is_timing.store(on, Relaxed);
    }

    pub(crate) fn set_tracing(&self, per_million: Option<u32>) {
        self.traced_per_million.store(per_million.map_or(OFF, |ratio| ratio.min(MILLION)), Relaxed);
        self.recorder.set_tracing(per_million.is_some());
    }

    /// Starts to time the write, if it is chosen.
    pub(crate) fn sample(&self, context: &RequestContext) -> Option<WriteSample> {
        let (parent, is_timed) =
            (self.parent(context), self.is_timing.load(Relaxed) && self.is_due());
        (is_timed || parent.is_some())
            .then(|| WriteSample { stopwatch: self.recorder.start(parent), is_timed })
    }

    /// Ends the timing of a write.
    pub(crate) fn finish(&self, sample: &WriteSample, operation: &'static str, failed: bool) {
        let times = sample.stopwatch.finish(operation, failed);
        let finished = &mut self.timings.lock().finished;
        if sample.is_timed && !failed && finished.len() < TIMINGS_MAX {
            finished.push(times);
        }
    }

    pub(crate) fn take_timings(&self) -> Vec<StageTimes> {
        std::mem::take(&mut self.timings.lock().finished)
    }

    /// The span that the write becomes a part of, if it is traced.
    fn parent(&self, context: &RequestContext) -> Option<SpanContext> {
        let ratio = Some(self.traced_per_million.load(Relaxed)).filter(|ratio| *ratio != OFF)?;
        let mut trace_id = context.trace_id;
        if trace_id != [0; 16] {
            return context.sampled_span.map(|span_id| SpanContext { trace_id, span_id });
        }
        (random_u64() % u64::from(MILLION) < u64::from(ratio)).then(|| {
            random_bytes(&mut trace_id);
            SpanContext { trace_id, span_id: [0; 8] }
        })
    }

    fn is_due(&self) -> bool {
        let (now, mut timings) = (Instant::now(), self.timings.lock());
        let is_due = now >= timings.next;
        if is_due {
            timings.next = now + TIMING_INTERVAL;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::{Identity, Priority};

    fn context(traceparent: &str) -> RequestContext {
        let client: std::net::SocketAddr = ([127, 0, 0, 1], 1).into();
        let mut context =
            RequestContext::new(Identity::Anonymous, client, Instant::now(), Priority::Write);
        context.join_trace(traceparent.as_bytes());
        context
    }

    #[test]
    fn the_sampling_decision_of_the_client_overrides_the_ratio() {
        let sampler = WriteSampler::new(Arc::default());
        let parent = |flags| format!("00-{}-{}-{flags}", "a".repeat(32), "b".repeat(16));
        let contexts = [context(&parent("01")), context(&parent("00")), context("")];
        for (ratio, expected) in [
            (None, [false; 3]),
            (Some(0), [true, false, false]),
            (Some(MILLION), [true, false, true]),
        ] {
            sampler.set_tracing(ratio);
            assert_eq!(contexts.each_ref().map(|one| sampler.sample(one).is_some()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_write_in_ten_milliseconds_is_timed_and_makes_no_span() {
        let sampler = WriteSampler::new(Arc::default());
        sampler.set_timing(true);
        for _write in 0..100 {
            if let Some(sample) = sampler.sample(&context("")) {
                sampler.finish(&sample, "put", false);
            }
            mainstay_world::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!((sampler.take_timings().len(), sampler.recorder.take_spans().len()), (10, 0));
        let mut throttled = sampler.sample(&context("")).expect("is due");
        throttled.admitted(true);
        sampler.finish(&throttled, "put", false);
        assert!(sampler.take_timings().is_empty(), "a wait for a rate is no latency of the node");
    }
}
