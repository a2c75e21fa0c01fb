//! Encodes metrics into the page of one scrape.

use std::{fmt, time::Duration};

use mainstay_replica::histogram::DurationCounts;
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

/// The label set of a metric without labels.
type NoLabels = [(&'static str, &'static str); 0];

/// The name, description and value of a metric. The text format appends `_total` to the name of a
/// counter, and a full stop to the description.
pub(super) type Number<'a> = (&'a str, &'a str, u64);

/// The page of one scrape.
pub(super) struct MetricsEncoder<'a>(pub(super) DescriptorEncoder<'a>);

impl MetricsEncoder<'_> {
    pub(super) fn gauges(&mut self, numbers: &[Number<'_>]) -> fmt::Result {
        for (name, help, value) in numbers {
            let metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)).encode(metric)?;
        }
        Ok(())
    }

    pub(super) fn counters(&mut self, numbers: &[Number<'_>]) -> fmt::Result {
        for (name, help, value) in numbers {
            let metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(*value).encode(metric)?;
        }
        Ok(())
    }

    pub(super) fn float_gauges(&mut self, numbers: &[(&str, &str, f64)]) -> fmt::Result {
        for (name, help, value) in numbers {
            let metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(*value).encode(metric)?;
        }
        Ok(())
    }

    pub(super) fn float_counter(&mut self, name: &str, help: &str, value: f64) -> fmt::Result {
        let metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(metric)
    }

    /// A gauge for each set of labels.
    pub(super) fn labelled_gauge<'l, const LABELS: usize>(
        &mut self,
        (name, help): (&str, &str),
        values: impl IntoIterator<Item = ([(&'l str, String); LABELS], f64)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, value) in values {
            ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }

    /// A counter for each set of labels.
    pub(super) fn labelled_counter<'l, const LABELS: usize>(
        &mut self,
        (name, help): (&str, &str),
        values: impl IntoIterator<Item = ([(&'l str, String); LABELS], u64)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (labels, value) in values {
            ConstCounter::new(value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }

    pub(super) fn histogram(&mut self, name: &str, help: &str, counts: &Histogram) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        metric.encode_histogram::<NoLabels>(counts.sum, counts.count(), &counts.buckets, None)
    }

    /// A histogram for each set of labels.
    pub(super) fn labelled_histogram<'l, const LABELS: usize>(
        &mut self,
        (name, help): (&str, &str),
        values: impl IntoIterator<Item = ([(&'l str, String); LABELS], Histogram)>,
    ) -> fmt::Result {
        let mut metric = self.0.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (labels, counts) in values {
            metric.encode_family(&labels)?.encode_histogram::<NoLabels>(
                counts.sum,
                counts.count(),
                &counts.buckets,
                None,
            )?;
        }
        Ok(())
    }
}

/// Durations in seconds, in buckets that are not cumulative. The last bucket has no upper bound.
pub(super) struct Histogram {
    pub(super) sum: f64,
    pub(super) buckets: Vec<(f64, u64)>,
}

impl From<&DurationCounts> for Histogram {
    fn from(counts: &DurationCounts) -> Self {
        let seconds = |bound: Duration| {
            if bound == Duration::MAX { f64::INFINITY } else { bound.as_secs_f64() }
        };
        let buckets = counts.buckets.iter().map(|(bound, count)| (seconds(*bound), *count));
        Self { sum: counts.sum.as_secs_f64(), buckets: buckets.collect() }
    }
}

impl Histogram {
    fn count(&self) -> u64 {
        self.buckets.iter().map(|(_bound, count)| count).sum()
    }
}
