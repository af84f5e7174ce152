//! The values of one scrape, and their text.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{self, DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::{Registry, Unit};
use raft::measure::Distribution;
use std::fmt;
use std::time::Duration;

/// Buckets that end before this are shown as part of the one that ends here.
const FIRST_BUCKET: Duration = Duration::from_micros(64);

/// The text formats of a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    OpenMetrics,
    /// The older one of Prometheus, for those who do not ask for the other.
    Prometheus,
}

impl Format {
    /// The format for a client with this header `Accept`.
    pub(crate) fn accepted(accept: &str) -> Format {
        match accept.contains("application/openmetrics-text") {
            true => Format::OpenMetrics,
            false => Format::Prometheus,
        }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

#[derive(Debug)]
enum Value {
    Whole(u64),
    Real(f64),
    Times(Box<Distribution>),
}

/// A metric, with a value for each set of labels.
#[derive(Debug)]
pub(super) struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    series: Vec<(Vec<(&'static str, String)>, Value)>,
}

type Labels<'a> = &'a [(&'static str, &'a str)];

impl Family {
    fn add(&mut self, labels: Labels, value: Value) -> &mut Family {
        let labels = labels.iter().map(|(name, text)| (*name, text.to_string()));
        self.series.push((labels.collect(), value));
        self
    }

    /// Adds a count, a size or a truth.
    pub(super) fn whole(&mut self, labels: Labels, value: impl TryInto<u64>) -> &mut Family {
        self.add(labels, Value::Whole(value.try_into().unwrap_or(0)))
    }

    pub(super) fn seconds(&mut self, labels: Labels, time: Duration) -> &mut Family {
        self.add(labels, Value::Real(time.as_secs_f64()))
    }

    /// Adds to a histogram.
    pub(super) fn times(&mut self, labels: Labels, times: Distribution) -> &mut Family {
        self.add(labels, Value::Times(Box::new(times)))
    }

    fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        // The encoder appends the unit to the name.
        let (name, unit) = match self.name.rsplit_once('_') {
            Some((name, "bytes")) => (name, Some(Unit::Bytes)),
            Some((name, "seconds")) => (name, Some(Unit::Seconds)),
            _ => (self.name, None),
        };
        let mut family = encoder.encode_descriptor(name, self.help, unit.as_ref(), self.kind)?;
        for (labels, value) in &self.series {
            match labels.is_empty() {
                true => value.encode(self.kind, &mut family)?,
                false => value.encode(self.kind, &mut family.encode_family(labels)?)?,
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, kind: MetricType, encoder: &mut MetricEncoder) -> fmt::Result {
        let counts = matches!(kind, MetricType::Counter);
        match self {
            Value::Whole(n) if counts => encoder.encode_counter::<NoLabelSet, _, u64>(n, None),
            Value::Real(n) if counts => encoder.encode_counter::<NoLabelSet, _, u64>(n, None),
            Value::Whole(n) => encoder.encode_gauge(n),
            Value::Real(n) => encoder.encode_gauge(n),
            Value::Times(times) => {
                let (mut buckets, mut count) = (Vec::new(), 0);
                for (end, more) in times.buckets() {
                    count += more;
                    if end.is_none_or(|end| end >= FIRST_BUCKET) {
                        // One rounding, so that the label is the decimal that people would write.
                        let end = end.map_or(f64::INFINITY, |end| end.as_micros() as f64 / 1e6);
                        buckets.push((end, std::mem::take(&mut count)));
                    }
                }
                let sum = times.sum().as_secs_f64();
                encoder.encode_histogram::<NoLabelSet>(sum, times.count(), &buckets, None)
            }
        }
    }
}

/// All metrics of a server at one moment. A name includes its unit; that of a counter lacks
/// `_total`.
#[derive(Debug, Default)]
pub(super) struct Sheet(Vec<Family>);

impl Sheet {
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.family(name, help, MetricType::Counter)
    }

    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.family(name, help, MetricType::Gauge)
    }

    pub(super) fn histogram(&mut self, name: &'static str, help: &'static str) -> &mut Family {
        self.family(name, help, MetricType::Histogram)
    }

    fn family(&mut self, name: &'static str, help: &'static str, kind: MetricType) -> &mut Family {
        let (at, series) = (self.0.len(), Vec::new());
        self.0.push(Family {
            name,
            help,
            kind,
            series,
        });
        &mut self.0[at]
    }

    /// The text, in which every value has the labels `group` and `node`.
    pub(super) fn into_text(self, group: Option<u64>, node: u64, format: Format) -> String {
        // A spare has no group.
        let labels = group
            .map(|group| [("group", group), ("node", node)])
            .into_iter()
            .flatten();
        let labels = labels.map(|(name, number)| (name.into(), number.to_string().into()));
        let mut registry = Registry::with_labels(labels);
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = match format {
            Format::OpenMetrics => encoding::text::encode(&mut text, &registry),
            Format::Prometheus => encoding::prometheus_text::encode(&mut text, &registry),
        };
        text
    }
}

impl Collector for Sheet {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        self.0.iter().try_for_each(|one| one.encode(&mut encoder))
    }
}
