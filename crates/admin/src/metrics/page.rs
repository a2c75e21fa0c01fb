//! Writes metrics into the page of one scrape.

use std::{fmt, time::Duration};

use mainstay_api::{Field, ReportPart, Unit, Value};
use mainstay_replica::histogram::DurationCounts;
use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric as _, MetricEncoder},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

/// The labels of one value.
type Labels<const N: usize> = [(&'static str, String); N];

/// The page of one scrape. The text format appends `_total` to the name of a counter.
pub(super) struct Page<'a> {
    encoder: DescriptorEncoder<'a>,
    /// The first error, after which nothing is written.
    result: fmt::Result,
}

/// A value that a metric can have.
pub(super) trait Sample {
    fn encode(self, kind: MetricType, encoder: MetricEncoder<'_>) -> fmt::Result;
}

impl<'a> Page<'a> {
    pub(super) const fn new(encoder: DescriptorEncoder<'a>) -> Self {
        Self { encoder, result: Ok(()) }
    }

    pub(super) fn finish(self) -> fmt::Result {
        self.result
    }

    /// The metrics that a part of the report declares.
    pub(super) fn part(&mut self, part: &impl ReportPart) {
        self.parts([([], part)]);
    }

    /// The same for several parts of one kind, each with its labels.
    pub(super) fn parts<'p, P: ReportPart + 'p, const N: usize>(
        &mut self,
        parts: impl IntoIterator<Item = (Labels<N>, &'p P)>,
    ) {
        let rows = parts.into_iter().map(|(labels, part)| (labels, part.values()));
        self.fields(P::FIELDS, &rows.collect::<Vec<_>>());
    }

    fn fields<const N: usize>(&mut self, fields: &[Field], rows: &[(Labels<N>, Vec<Value>)]) {
        for (at, field) in fields.iter().enumerate() {
            let Some(name) = field.metric else { continue };
            let kind = if field.is_counter { MetricType::Counter } else { MetricType::Gauge };
            let known = rows.iter().filter_map(|(labels, values)| {
                Some(match in_base_unit(field, &values[at])? {
                    // As in `gauges`, a gauge with labels is always written as a fraction.
                    Value::Whole(number) if N > 0 && !field.is_counter => {
                        (labels.clone(), Value::Real(number as f64))
                    }
                    value => (labels.clone(), value),
                })
            });
            let known: Vec<_> = known.collect();
            if N > 0 || !known.is_empty() {
                self.family(kind, (name, field.help.trim_end_matches('.')), known);
            }
        }
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.family(MetricType::Gauge, (name, help), [([], value.into())]);
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, value: impl Into<Value>) {
        self.family(MetricType::Counter, (name, help), [([], value.into())]);
    }

    /// A gauge for each set of labels.
    pub(super) fn gauges<const N: usize>(
        &mut self,
        name_and_help: (&str, &str),
        values: impl IntoIterator<Item = (Labels<N>, f64)>,
    ) {
        let values = values.into_iter().map(|(labels, value)| (labels, Value::Real(value)));
        self.family(MetricType::Gauge, name_and_help, values);
    }

    /// A counter for each set of labels.
    pub(super) fn counters<const N: usize>(
        &mut self,
        name_and_help: (&str, &str),
        values: impl IntoIterator<Item = (Labels<N>, u64)>,
    ) {
        let values = values.into_iter().map(|(labels, value)| (labels, Value::Whole(value)));
        self.family(MetricType::Counter, name_and_help, values);
    }

    /// A histogram for each set of labels.
    pub(super) fn histograms<const N: usize>(
        &mut self,
        name_and_help: (&str, &str),
        values: impl IntoIterator<Item = (Labels<N>, Histogram)>,
    ) {
        self.family(MetricType::Histogram, name_and_help, values);
    }

    fn family<const N: usize>(
        &mut self,
        kind: MetricType,
        (name, help): (&str, &str),
        samples: impl IntoIterator<Item = (Labels<N>, impl Sample)>,
    ) {
        self.result = self.result.and_then(|()| {
            let mut metric = self.encoder.encode_descriptor(name, help, None, kind)?;
            for (labels, sample) in samples {
                if N == 0 {
                    return sample.encode(kind, metric);
                }
                sample.encode(kind, metric.encode_family(&labels)?)?;
            }
            Ok(())
        });
    }
}

/// A value in seconds, or as a share from 0 to 1; `None` if the metric is to be missing.
fn in_base_unit(field: &Field, value: &Value) -> Option<Value> {
    let divisor = match field.unit {
        Unit::Plain | Unit::Count | Unit::Bytes => None,
        Unit::Milliseconds | Unit::Duration | Unit::Time | Unit::WriteTime => Some(1_000.0),
        Unit::Percent => Some(100.0),
    };
    match (value, divisor) {
        (Value::Unknown, _) if field.is_zero_if_unknown => in_base_unit(field, &Value::Whole(0)),
        (Value::Unknown, _) => None,
        (Value::Whole(number), Some(divisor)) => Some(Value::Real(*number as f64 / divisor)),
        (Value::Real(number), Some(divisor)) => Some(Value::Real(number / divisor)),
        (value, _) => Some(value.clone()),
    }
}

/// A time in milliseconds, in the unit of metrics.
pub(super) fn seconds(ms: u64) -> f64 {
    Duration::from_millis(ms).as_secs_f64()
}

impl Sample for Value {
    fn encode(self, kind: MetricType, encoder: MetricEncoder<'_>) -> fmt::Result {
        match (kind, self) {
            (_, Self::Flag(is_set)) => Self::Whole(is_set.into()).encode(kind, encoder),
            (MetricType::Counter, Self::Whole(count)) => ConstCounter::new(count).encode(encoder),
            (MetricType::Counter, Self::Real(sum)) => ConstCounter::new(sum).encode(encoder),
            (_, Self::Whole(number)) => {
                ConstGauge::new(i64::try_from(number).unwrap_or(i64::MAX)).encode(encoder)
            }
            (_, Self::Real(number)) => ConstGauge::new(number).encode(encoder),
            (_, Self::Unknown | Self::Text(_)) => Err(fmt::Error),
        }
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

impl Sample for Histogram {
    fn encode(self, _kind: MetricType, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let count = self.buckets.iter().map(|(_bound, count)| count).sum();
        encoder.encode_histogram::<Labels<0>>(self.sum, count, &self.buckets, None)
    }
}
