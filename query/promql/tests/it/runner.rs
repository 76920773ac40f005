//! Runner for scripts in the format of Prometheus' `.test` files.
//!
//! It evaluates each query with push-down on and off, and an instant query also as the middle step of a range. It
//! reads the JSON of the answer, which has no reset hints. It checks that errors and notes occur, but not their words.
#![allow(clippy::indexing_slicing, reason = "a malformed script stops the runner")]

mod notation;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use hypertide_promql::{
    LabelSet, NativeHistogram, PromqlQuery, Result, SelectedData, SeriesProgram, SeriesSamples,
    SeriesSelection, StepPartial, StepRange, parse_duration_ms,
};
use serde_json::{Value, json};

use self::notation::{SampleStore, ScriptValue, convert_classic_histograms, parse_series};

/// Series with the numbers of each point: a float, or a histogram's count, sum and buckets.
type SeriesList = Vec<(LabelSet, BTreeMap<i64, Vec<f64>>)>;

#[derive(Debug, Default)]
pub(crate) struct ScriptReport {
    pub passed: usize,
    /// Passed evaluations in which a program ran.
    pub pushed: usize,
    pub refusals: BTreeMap<String, usize>,
    /// Evaluations with another result that read series with `@st`, which the evaluator does not take.
    pub need_start_times: usize,
    pub failures: Vec<String>,
}

impl ScriptReport {
    pub(crate) fn run(&mut self, name: &str, script: &str) {
        let mut database = ScriptDatabase::default();
        let lines = (1..).zip(script.lines().map(str::trim));
        let lines: Vec<_> =
            lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).collect();
        let commands = ["load ", "load_with_nhcb ", "eval ", "eval_fail "];
        let is_command =
            |line: &str| line == "clear" || commands.iter().any(|c| line.starts_with(c));
        for block in lines.chunk_by(|_, next| !is_command(next.1)) {
            let (number, head) = block[0];
            let body: Vec<_> = block[1..].iter().map(|(_, line)| *line).collect();
            match head.split_once(' ') {
                None => database = ScriptDatabase::default(),
                Some(("load", step)) => database.load(parse_ms(step), &body, false),
                Some(("load_with_nhcb", step)) => database.load(parse_ms(step), &body, true),
                Some(_) => self.judge(
                    &database,
                    &ScriptCase::new(head, &body),
                    &format!("{name}:{number}"),
                ),
            }
        }
    }

    fn judge(&mut self, database: &ScriptDatabase, case: &ScriptCase, place: &str) {
        let outcome = case.check(database, false).and_then(|()| case.check(database, true));
        let has_pushed = database.has_pushed.take();
        match (outcome, database.has_read_start_times.take()) {
            (Ok(()), _) => {
                self.passed += 1;
                self.pushed += usize::from(has_pushed);
            }
            (Err(fault), _) if is_refusal(&fault) => *self.refusals.entry(fault).or_default() += 1,
            (Err(_), true) => self.need_start_times += 1,
            (Err(fault), false) => {
                self.failures.push(format!("{place}: {}\n  {fault}", case.query))
            }
        }
    }
}

#[derive(Default)]
struct ScriptDatabase {
    samples: SampleStore,
    with_start_times: BTreeSet<LabelSet>,
    has_read_start_times: Cell<bool>,
    has_pushed: Cell<bool>,
}

impl ScriptDatabase {
    fn load(&mut self, step_ms: i64, lines: &[&str], adds_native: bool) {
        let mut loaded = SampleStore::new();
        for line in lines {
            if let Some((series, _)) = line.split_once("@st") {
                self.with_start_times.insert(parse_series(series, 0, 0).0);
            } else {
                loaded.extend([parse_series(line, 0, step_ms)]);
            }
        }
        let native = adds_native.then(|| convert_classic_histograms(&loaded));
        for (labels, points) in loaded.into_iter().chain(native.into_iter().flatten()) {
            self.samples.entry(labels).or_default().extend(points);
        }
    }

    fn query(&self, text: &str, range: StepRange, pushes: bool) -> Result<Value> {
        let query = PromqlQuery::new(text, range, 300_000)?;
        let data = query.selections().iter().map(|selection| self.select(selection, pushes));
        let answer = query.evaluate(data.collect::<Result<_>>()?, 50_000_000, &|| false)?;
        Ok(serde_json::from_str(&answer.to_json(None)).expect("the answer is JSON"))
    }

    fn select(&self, selection: &SeriesSelection, pushes: bool) -> Result<SelectedData> {
        let mut found = Vec::new();
        for (labels, points) in self.samples.iter().rev() {
            if !selection.matchers.iter().all(|m| m.matches(labels.get(&m.name).map_or("", |v| v)))
            {
                continue;
            }
            self.has_read_start_times.update(|has| has || self.with_start_times.contains(labels));
            let mut series = SeriesSamples { labels: labels.clone(), ..SeriesSamples::default() };
            for (time, value) in points.range(selection.start_ms..=selection.end_ms) {
                match value {
                    ScriptValue::Float(value) => {
                        series.times.push(*time);
                        series.values.push(*value);
                    }
                    ScriptValue::Histogram(parts) => series
                        .histograms
                        .push((*time, Some(NativeHistogram::from_parts(parts.clone())?))),
                }
            }
            found.push(series);
        }
        let has_histograms = found.iter().any(|series| !series.histograms.is_empty());
        if !pushes || has_histograms || selection.program.is_none() {
            return Ok(SelectedData::Samples(found));
        }
        self.has_pushed.update(|has| has || !found.is_empty());
        run_on_two_nodes(selection, &found)
    }
}

fn run_on_two_nodes(selection: &SeriesSelection, all: &[SeriesSamples]) -> Result<SelectedData> {
    let program: SeriesProgram =
        serde_json::from_str(&json!(selection.program).to_string()).expect("it survives JSON");
    let mut groups = BTreeMap::new();
    for (number, series) in all.iter().enumerate() {
        let is_delta = series.labels.get("__temporality__").is_some_and(|value| value == "delta");
        let mut partial = program.run(&series.times, &series.values, is_delta)?;
        let key = (number % 2, selection.group_of(&series.labels));
        groups.get(&key).map(|earlier| partial.merge(earlier)).transpose()?;
        groups.insert(key, StepPartial::from_bytes(&partial.to_bytes())?);
    }
    Ok(SelectedData::Partials(groups.into_iter().map(|(key, partial)| (key.1, partial)).collect()))
}

/// One command `eval`.
struct ScriptCase<'a> {
    query: &'a str,
    range: StepRange,
    start_ms: i64,
    /// The first word after each `expect`, and the rest of its line.
    expects: BTreeMap<&'a str, &'a str>,
    series: SeriesList,
}

impl<'a> ScriptCase<'a> {
    fn new(head: &'a str, body: &[&'a str]) -> Self {
        let words: Vec<_> = head.split_whitespace().collect();
        let start_ms = parse_ms(words[3]);
        let mut grid = (start_ms, 0);
        let (range, skipped) = if words[1] == "instant" {
            (StepRange::instant(start_ms), 4)
        } else {
            grid.1 = parse_ms(words[7]);
            (StepRange::range(start_ms, parse_ms(words[5]), grid.1).expect("a valid range"), 8)
        };
        let query =
            words[..skipped].iter().fold(head, |rest, word| rest[word.len()..].trim_start());
        let expects = body
            .iter()
            .filter_map(|line| line.strip_prefix("expect "))
            .chain(words[0].strip_prefix("eval_"));
        let expects: BTreeMap<_, _> =
            expects.map(|rest| rest.split_once(' ').unwrap_or((rest, ""))).collect();
        if let Some(rest) = expects.get("range") {
            let words: Vec<_> = rest.split_whitespace().collect();
            grid = (parse_ms(words[2]), parse_ms(words[6]));
        }
        let series = body.iter().filter(|line| !line.starts_with("expect ")).map(|line| {
            let (labels, points) = parse_series(line, grid.0, grid.1);
            (labels, points.iter().map(|(time, value)| (*time, value.to_numbers())).collect())
        });
        Self { query, range, start_ms, expects, series: series.collect() }
    }

    fn check(&self, database: &ScriptDatabase, pushes: bool) -> Result<(), String> {
        let expects = |word| self.expects.contains_key(word);
        let query = |range| database.query(self.query, range, pushes).map_err(|e| e.to_string());
        let body = match query(self.range) {
            Err(error) if expects("fail") && !is_refusal(&error) => return Ok(()),
            Ok(body) if expects("fail") => return Err(format!("expected an error: {body}")),
            other => other?,
        };
        for (field, some, none) in [("warnings", "warn", "no_warn"), ("infos", "info", "no_info")] {
            if expects(if body[field].is_null() { some } else { none }) {
                return Err(format!("expected other {field}: {body}"));
            }
        }
        let data = &body["data"];
        if let Some(text) = self.expects.get("string") {
            let is_equal = data["result"][1] == text.trim_matches(['"', '`']);
            return if is_equal { Ok(()) } else { Err(format!("expected {text}: {body}")) };
        }
        self.compare(read_series(data), expects("ordered"))?;
        if data["resultType"] == "matrix"
            || ["start()", "end()"].iter().any(|word| self.query.contains(word))
        {
            return Ok(());
        }
        let range = StepRange::range(self.start_ms - 60_000, self.start_ms + 60_000, 60_000);
        let mut series = read_series(&query(range.expect("a valid range"))?["data"]);
        series.iter_mut().for_each(|(_, points)| points.retain(|time, _| *time == self.start_ms));
        series.retain(|(_, points)| !points.is_empty());
        self.compare(series, false).map_err(|fault| format!("as a range: {fault}"))
    }

    fn compare(&self, mut actual: SeriesList, is_ordered: bool) -> Result<(), String> {
        let mut expected = self.series.clone();
        expected.retain(|(_, points)| !points.is_empty());
        if !is_ordered {
            actual.sort_by(|a, b| a.0.cmp(&b.0));
            expected.sort_by(|a, b| a.0.cmp(&b.0));
        }
        let is_equal = actual.len() == expected.len()
            && actual.iter().zip(&expected).all(|(a, b)| {
                a.0 == b.0
                    && a.1.keys().eq(b.1.keys())
                    && a.1.values().zip(b.1.values()).all(|(a, b)| are_close(a, b))
            });
        if is_equal { Ok(()) } else { Err(format!("expected {expected:?}\n  found {actual:?}")) }
    }
}

fn read_series(data: &Value) -> SeriesList {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let is_scalar = data["resultType"] == "scalar";
    let all = if is_scalar {
        vec![json!({"metric": {}, "value": data["result"]})]
    } else {
        list(&data["result"])
    };
    let read_point = |point: &Value| {
        let value = &point[1];
        let buckets: Vec<_> = list(&value["buckets"]).iter().flat_map(list).collect();
        let texts = [value, &value["count"], &value["sum"]]
            .into_iter()
            .chain(&buckets)
            .filter_map(Value::as_str);
        let numbers = texts.map(|text| text.parse().expect("a number")).collect();
        Some(((point[0].as_f64()? * 1000.0).round() as i64, numbers))
    };
    let series = all.iter().map(|series| {
        let points = [list(&series["values"]), list(&series["histograms"])].concat();
        let points = points.iter().chain([&series["value"], &series["histogram"]]);
        let labels = serde_json::from_value(series["metric"].clone()).expect("labels are texts");
        (labels, points.filter_map(read_point).collect())
    });
    series.collect()
}

fn are_close(a: &[f64], b: &[f64]) -> bool {
    let is_close =
        |(a, b): (&f64, &f64)| a == b || (a.is_nan() && b.is_nan()) || (a / b - 1.0).abs() < 2e-6;
    a.len() == b.len() && a.iter().zip(b).all(is_close)
}

fn is_refusal(message: &str) -> bool {
    message.ends_with(" is not supported")
}

fn parse_ms(text: &str) -> i64 {
    parse_duration_ms(text.trim()).expect("a duration")
}
