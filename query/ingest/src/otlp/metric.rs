//! The name, unit and type that a metric has in Prometheus.

use crate::{
    checks::{PointResult, check_series_size, check_text, refuse},
    protobuf::{WireResult, pick_fields},
    samples::builder::SampleBuilder,
};

/// UCUM's symbols and Prometheus' words for them, including its spelling of `TiBy`.
#[rustfmt::skip]
const UNIT_WORDS: &[(&str, &str)] = &[
    ("1", ""), ("%", "percent"), ("A", "amperes"), ("Cel", "celsius"), ("g", "grams"), ("Hz", "hertz"),
    ("J", "joules"), ("m", "meters"), ("V", "volts"), ("W", "watts"),
    ("ns", "nanoseconds"), ("us", "microseconds"), ("ms", "milliseconds"), ("s", "seconds"),
    ("min", "minutes"), ("h", "hours"), ("d", "days"),
    ("By", "bytes"), ("KBy", "kilobytes"), ("MBy", "megabytes"), ("GBy", "gigabytes"), ("TBy", "terabytes"),
    ("KiBy", "kibibytes"), ("MiBy", "mebibytes"), ("GiBy", "gibibytes"), ("TiBy", "tibibytes"),
];

#[rustfmt::skip]
const DIVISOR_WORDS: &[(&str, &str)] = &[
    ("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year"),
];

/// The properties that the points of a metric share.
pub(super) struct MetricFamily {
    pub name: String,
    pub unit: String,
    /// The type in the metadata.
    pub kind: &'static str,
    pub shape: DataShape,
    pub is_delta: bool,
}

/// The alternatives of a metric's data, with their field numbers.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum DataShape {
    Gauge = 5,
    Sum = 7,
    Histogram = 9,
    Exponential = 10,
    Summary = 11,
}

impl MetricFamily {
    /// Returns the data of a `Metric` message, unless it has none or several kinds.
    pub(super) fn find_data(message: &[u8]) -> WireResult<Option<(DataShape, &[u8])>> {
        use DataShape::{Exponential, Gauge, Histogram, Sum, Summary};
        let shapes = [Gauge, Sum, Histogram, Exponential, Summary];
        let values = pick_fields(message, shapes.map(|shape| shape as u32))?;
        let mut present = shapes.into_iter().zip(values).filter(|own| own.1.is_present());
        match (present.next(), present.next()) {
            (Some((shape, data)), None) => Ok(Some((shape, data.bytes()?))),
            _ => Ok(None),
        }
    }

    pub(super) fn read(
        name: &[u8],
        unit: &[u8],
        data: Option<(DataShape, &[u8])>,
        out: &SampleBuilder,
    ) -> PointResult<Self> {
        let Some((shape, data)) = data else {
            refuse!(
                "expected exactly one of gauge, sum, histogram, exponential histogram and summary"
            );
        };
        check_series_size(0, name.len() + unit.len(), out.limits)?;
        let _words = out.budget.lend((name.len() + unit.len()) * 20)?;
        let [temporality, monotonic] = pick_fields(data, [2, 3])?;
        let (kind, is_delta) = match (shape, temporality.varint()?) {
            (DataShape::Gauge, _) => ("gauge", false),
            (DataShape::Summary, _) => ("summary", false),
            (_, 1) => ("unknown", true),
            (DataShape::Sum, 2) if monotonic.varint()? != 0 => ("counter", false),
            (DataShape::Sum, 2) => ("gauge", false),
            (DataShape::Histogram | DataShape::Exponential, 2) => ("histogram", false),
            (_, 0 | 3..) => refuse!("the aggregation temporality is neither delta nor cumulative"),
        };
        let is_ratio = shape == DataShape::Gauge && unit == b"1";
        let ending = (kind == "counter").then_some("total").or(is_ratio.then_some("ratio"));
        let units = translate_unit(check_text(unit)?);
        let name = translate_name(check_text(name)?, &units, ending)?;
        Ok(Self { name, unit: units.join("_"), kind, shape, is_delta })
    }
}

fn translate_name(name: &str, units: &[String], ending: Option<&str>) -> PointResult<String> {
    let mut words = split_words(name);
    if words.is_empty() {
        refuse!("a metric name has no ASCII letter or digit");
    }
    for unit in units {
        if !words.contains(&unit.as_str()) {
            words.push(unit);
        }
    }
    words.retain(|word| Some(*word) != ending);
    words.extend(ending);
    let name = words.join("_");
    Ok(if name.starts_with(|own: char| own.is_ascii_digit()) { format!("_{name}") } else { name })
}

/// Returns the suffixes for a unit: `bytes` and `per_second` for `By/s`.
fn translate_unit(unit: &str) -> Vec<String> {
    let parts = unit.splitn(2, '/').map(str::trim).zip([("", UNIT_WORDS), ("per_", DIVISOR_WORDS)]);
    let suffixes = parts.filter_map(|(symbol, (prefix, known))| {
        let words =
            split_words(known.iter().find(|own| own.0 == symbol).map_or(symbol, |own| own.1));
        (!words.is_empty() && !symbol.contains(['{', '}']))
            .then(|| [prefix, &words.join("_")].concat())
    });
    suffixes.collect()
}

fn split_words(text: &str) -> Vec<&str> {
    let words = text.split(|own: char| !own.is_ascii_alphanumeric() && own != ':');
    words.filter(|word| !word.is_empty()).collect()
}
