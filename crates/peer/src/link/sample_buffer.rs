//! Durations that wait for a task which collects them every few seconds.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;

/// The number of durations that are kept; older ones are dropped.
const SAMPLES_MAX: usize = 256;

/// The newest durations that were not taken yet.
#[derive(Debug, Default)]
pub struct SampleBuffer(Mutex<VecDeque<Duration>>);

impl SampleBuffer {
    /// Adds a sample.
    pub fn record(&self, sample: Duration) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// Removes and returns the samples.
    pub fn take(&self) -> Vec<Duration> {
        self.0.lock().drain(..).collect()
    }
}
