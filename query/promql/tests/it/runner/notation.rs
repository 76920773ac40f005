//! Notation of series in scripts: `name{label="value"} 1 _ stale 2+3x4 {{count:1 buckets:[1]}}x2`.

use std::{collections::BTreeMap, sync::LazyLock};

use hypertide_promql::{HistogramParts, LabelSet, STALE_BITS};
use promql_parser::util::unquote_string;
use regex::Regex;

const TEXT: &str = r#""(?:[^"\\]|\\.)*"|'[^']*'"#;
const VALUE: &str = r"\{\{.*?\}\}|[+-]?(?i:inf|nan|[0-9.]+(?:e[+-]?[0-9]+)?)|stale|_";
static SERIES: LazyLock<Regex> =
    LazyLock::new(|| compile(&format!(r#"^([[:word:]:]*) *(\{{(?:{TEXT}|[^"'{{}}])*\}})?(.*)"#)));
static LABEL: LazyLock<Regex> =
    LazyLock::new(|| compile(&format!("(?:([[:word:]]+|{TEXT}) *= *)?({TEXT})")));
static RUN: LazyLock<Regex> =
    LazyLock::new(|| compile(&format!("({VALUE})(?:([+-])({VALUE}))?(?:x([0-9]+))?")));
static FIELD: LazyLock<Regex> = LazyLock::new(|| compile(r"([a-z_]+): *(\[.*?\]|[^ }]+)"));

pub(super) type SampleStore = BTreeMap<LabelSet, BTreeMap<i64, ScriptValue>>;

#[derive(Clone)]
pub(super) enum ScriptValue {
    Float(f64),
    Histogram(HistogramParts),
}

impl ScriptValue {
    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "_" => return None,
            "stale" => Self::Float(f64::from_bits(STALE_BITS)),
            _ if text.starts_with('{') => Self::Histogram(parse_histogram(text)),
            _ => Self::Float(text.parse().expect("a number")),
        })
    }

    fn add(&mut self, other: &Self, sign: f64) {
        match (self, other) {
            (Self::Float(own), Self::Float(other)) => *own += sign * other,
            (Self::Histogram(own), Self::Histogram(other)) => {
                own.count += sign * other.count;
                own.sum += sign * other.sum;
                own.zero_count += sign * other.zero_count;
                let shift = other.bucket_schema - own.bucket_schema;
                let sums = [0, 1].map(|side| {
                    let mut sums = read_side(own, side);
                    for (index, count) in read_side(other, side) {
                        *sums.entry(((index - 1) >> shift) + 1).or_default() += sign * count;
                    }
                    sums.into_iter().unzip()
                });
                [
                    (own.negative_indexes, own.negative_counts),
                    (own.positive_indexes, own.positive_counts),
                ] = sums;
            }
            _ => panic!("a run mixes floats and histograms"),
        }
    }

    /// Lists the numbers in the order of the JSON.
    pub(super) fn to_numbers(&self) -> Vec<f64> {
        let parts = match self {
            Self::Float(value) => return vec![*value],
            Self::Histogram(parts) => parts,
        };
        let bounds = [&[f64::NEG_INFINITY], &parts.bounds[..], &[f64::INFINITY]].concat();
        let edge = |index: i32| match parts.bucket_schema {
            -53 => bounds[(index + 1) as usize],
            schema => f64::from(-schema).exp2().exp2().powi(index).max(parts.zero_threshold),
        };
        let negative =
            read_side(parts, 0).into_iter().rev().map(|(i, count)| [-edge(i), -edge(i - 1), count]);
        let zero = [-parts.zero_threshold, parts.zero_threshold, parts.zero_count];
        let positive =
            read_side(parts, 1).into_iter().map(|(i, count)| [edge(i - 1), edge(i), count]);
        let buckets = negative.chain([zero]).chain(positive).filter(|bucket| bucket[2] != 0.0);
        [parts.count, parts.sum].into_iter().chain(buckets.flatten()).collect()
    }
}

pub(super) fn parse_series(
    line: &str,
    start_ms: i64,
    step_ms: i64,
) -> (LabelSet, BTreeMap<i64, ScriptValue>) {
    if let Ok(scalar) = line.parse() {
        return (LabelSet::new(), [(start_ms, ScriptValue::Float(scalar))].into());
    }
    let series = SERIES.captures(line).expect("all parts are optional");
    let mut labels = LabelSet::from([("__name__".into(), series[1].into())]);
    let unquote = |text: &str| unquote_string(text).unwrap_or(text.into());
    for label in LABEL.captures_iter(series.get(2).map_or("", Into::into)) {
        labels.insert(unquote(label.get(1).map_or("__name__", Into::into)), unquote(&label[2]));
    }
    labels.retain(|_, value| !value.is_empty());
    let mut values = Vec::new();
    for run in RUN.captures_iter(series[3].split('#').next().unwrap_or("")) {
        let mut value = ScriptValue::parse(&run[1]);
        let increment = run.get(3).and_then(|text| ScriptValue::parse(text.as_str()));
        let repeats = run.get(4).map(|count| count.as_str().parse::<usize>().expect("a count"));
        for _ in 0..repeats.map_or(1, |repeats| repeats + usize::from(value.is_some())) {
            values.push(value.clone());
            if let (Some(value), Some(increment)) = (&mut value, &increment) {
                value.add(increment, if &run[2] == "+" { 1.0 } else { -1.0 });
            }
        }
    }
    let points =
        (0..).zip(values).filter_map(|(step, value)| Some((start_ms + step * step_ms, value?)));
    (labels, points.collect())
}

fn parse_histogram(text: &str) -> HistogramParts {
    let fields = FIELD.captures_iter(text).map(|field| field.extract::<2>().1.into());
    let fields: BTreeMap<&str, &str> = fields.collect();
    let list = |name| -> Vec<f64> {
        let words = fields.get(name).unwrap_or(&"").trim_matches(['[', ']']).split_whitespace();
        words.map(|word| word.parse().expect("a number")).collect()
    };
    let number = |name| list(name).pop().unwrap_or(0.0);
    let indexes = |offset, counts| (number(offset) as i32..).take(list(counts).len()).collect();
    let hints = ["unknown", "reset", "not_reset", "gauge"];
    let hint = hints.iter().position(|hint| fields.get("counter_reset_hint") == Some(hint));
    HistogramParts {
        count: number("count"),
        sum: number("sum"),
        bucket_schema: number("schema") as i32,
        zero_threshold: number("z_bucket_w"),
        zero_count: number("z_bucket"),
        positive_indexes: indexes("offset", "buckets"),
        positive_counts: list("buckets"),
        negative_indexes: indexes("n_offset", "n_buckets"),
        negative_counts: list("n_buckets"),
        bounds: list("custom_values"),
        reset_hint: hint.unwrap_or(0) as i16,
    }
}

/// Builds native histograms with custom buckets from the series `_bucket`, `_sum` and `_count`.
pub(super) fn convert_classic_histograms(classic: &SampleStore) -> SampleStore {
    let mut found = BTreeMap::<_, (HistogramParts, Vec<(f64, f64)>)>::new();
    for (labels, points) in classic {
        let Some((name, suffix)) = labels["__name__"].rsplit_once('_') else { continue };
        let mut labels = labels.clone();
        let bound = labels.remove("le").and_then(|bound| bound.parse().ok());
        labels.insert("__name__".into(), name.into());
        for (time, value) in points {
            let (parts, buckets) = found.entry((labels.clone(), *time)).or_default();
            match (suffix, value, bound) {
                ("bucket", ScriptValue::Float(count), Some(bound)) => buckets.push((bound, *count)),
                ("sum", ScriptValue::Float(sum), _) => parts.sum = *sum,
                ("count", ScriptValue::Float(count), _) => parts.count = *count,
                _ => {}
            }
        }
    }
    let mut native = SampleStore::new();
    for ((labels, time), (mut parts, mut buckets)) in found {
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        let Some((_, highest)) = buckets.last() else { continue };
        parts.count = parts.count.max(*highest);
        buckets.push((f64::INFINITY, parts.count));
        buckets.dedup_by_key(|bucket| bucket.0);
        parts.bucket_schema = -53;
        let mut below = 0.0;
        for (index, (bound, count)) in (0..).zip(buckets) {
            parts.bounds.extend((bound < f64::INFINITY).then_some(bound));
            parts.positive_indexes.push(index);
            parts.positive_counts.push(count - std::mem::replace(&mut below, count));
        }
        native.entry(labels).or_default().insert(time, ScriptValue::Histogram(parts));
    }
    native
}

/// Returns the negative (0) or positive (1) buckets.
fn read_side(parts: &HistogramParts, side: usize) -> BTreeMap<i32, f64> {
    let indexes = [&parts.negative_indexes, &parts.positive_indexes][side].iter().copied();
    indexes.zip([&parts.negative_counts, &parts.positive_counts][side].clone()).collect()
}

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}
