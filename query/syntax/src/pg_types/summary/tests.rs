//! Merge laws of summaries, and damaged values. The script `summary_format` of the crate `query` pins their bytes.

use proptest::prelude::*;

use super::*;

/// Time in seconds, value, and the node that has the row.
type Row = (i64, i32, usize);

const NODES: usize = 3;

fn point(&(seconds, value, _): &Row) -> TimedValue {
    TimedValue::new(seconds * 1_000_000, value.into()).unwrap()
}

fn merge_all<S: MergeableState>(states: impl Iterator<Item = S>) -> Option<S> {
    states.reduce(|mut all, state| {
        all.merge(state).unwrap();
        all
    })
}

/// Returns the results of one node with all rows, and of several nodes that send partials.
fn results<S: MergeableState>(rows: &[Row], state: fn(TimedValue) -> S) -> [String; 2] {
    let of_node = |node| merge_all(rows.iter().filter(|row| row.2 == node).map(point).map(state));
    let sent = (0..NODES).filter_map(of_node).map(|own| S::from_text(&own.to_text()).unwrap());
    [merge_all(rows.iter().map(point).map(state)), merge_all(sent)]
        .map(|whole| whole.unwrap().to_result().unwrap())
}

fn percentiles(point: TimedValue) -> PercentileSketch {
    let mut sketch = PercentileSketch::new(20, 0.001).unwrap();
    sketch.add(point.value);
    sketch
}

fn distinct(point: TimedValue) -> DistinctSketch {
    let mut sketch = DistinctSketch::new(256).unwrap();
    sketch.add(&point.value.to_le_bytes());
    sketch
}

fn weight(point: TimedValue) -> SeriesPartial<TimeWeightSummary> {
    SeriesPartial::of_row(TimeWeightSummary::new(WeightMethod::Linear, point))
}

fn counter(point: TimedValue) -> SeriesPartial<CounterSummary> {
    SeriesPartial::of_row(CounterSummary::new(point, None))
}

fn candlestick(point: TimedValue) -> CandlestickSummary {
    CandlestickSummary::of_trade(point, Some(2.0))
}

fn rows() -> impl Strategy<Value = Vec<Row>> {
    prop::collection::vec((-50..50_i64, -500..500, 0..NODES), 1..80)
}

proptest! {
    #[test]
    fn results_do_not_depend_on_the_placement_of_rows(rows in rows()) {
        let count = |text: String| DistinctSketch::from_text(&text).unwrap().estimate_count().to_string();
        for [whole, merged] in [
            results(&rows, percentiles),
            results(&rows, weight),
            results(&rows, counter),
            results(&rows, candlestick),
            results(&rows, distinct).map(count),
        ] {
            prop_assert_eq!(whole, merged);
        }
    }

    #[test]
    fn percentiles_are_within_their_error(mut rows in rows(), fraction in 0.0..1.0_f64) {
        let sketch = PercentileSketch::from_text(&results(&rows, percentiles)[1]).unwrap();
        rows.sort_by_key(|row| row.1);
        let exact = f64::from(rows[(rows.len() as f64 * fraction) as usize].1);
        let estimate = sketch.estimate_percentile(fraction).unwrap();
        prop_assert!((estimate - exact).abs() <= exact.abs() * sketch.error() + 1e-9);
    }

    #[test]
    fn merged_moments_follow_their_definitions(rows in rows()) {
        let [_, merged] = results(&rows, |point| CentralMoments::of(point.value));
        let merged = CentralMoments::from_text(&merged).unwrap();
        let moment = |mean: f64, power| {
            rows.iter().map(|row| (f64::from(row.1) - mean).powi(power)).sum::<f64>() / rows.len() as f64
        };
        let [second, third, fourth] = [2, 3, 4].map(|power| moment(moment(0.0, 1), power));
        prop_assume!(second > 0.0);
        let method = StatisticsMethod::Population;
        prop_assert!((merged.variance(method).unwrap() - second).abs() < 1e-6);
        prop_assert!((merged.skewness(method).unwrap() - third / second.powf(1.5)).abs() < 1e-9);
        prop_assert!((merged.kurtosis(method).unwrap() - fourth / second.powi(2)).abs() < 1e-9);
    }
}

/// Cuts and changes the bytes of results. Each is refused, or is a value that can be used.
fn damage_results<S: MergeableState>(state: fn(TimedValue) -> S, use_value: fn(&S)) {
    // The sketch of distinct values has another form for each of these counts.
    for count in [3, 12, 60] {
        let rows: Vec<Row> = (0..count).map(|at| (at.into(), at * 7 - 9, 0)).collect();
        let [text, _] = results(&rows, state);
        let bytes = STANDARD.decode(&text).unwrap();
        for at in 0..bytes.len() {
            let cut = STANDARD.encode(&bytes[..at]);
            assert_eq!(check_summary(S::TYPE, &cut).unwrap_err().state.0, "22P02");
            for byte in [0, 1, 4, 0x3f, 0x7f, 0x80, 0xff] {
                let mut changed = bytes.clone();
                changed[at] = byte;
                let Ok(mut value) = S::from_result(&STANDARD.encode(changed)) else { continue };
                use_value(&value);
                match value.merge(S::from_result(&text).unwrap()).and_then(|()| value.to_result()) {
                    Ok(_) => use_value(&value),
                    Err(error) => assert!(error.state.0.starts_with("22"), "{error}"),
                }
            }
        }
    }
}

#[test]
fn damaged_values_cause_no_panic() {
    damage_results(percentiles, |sketch| _ = sketch.estimate_percentile(1.0));
    damage_results(distinct, |sketch| _ = sketch.estimate_count());
    damage_results(|point| PairMoments::of(point.value, 1.0), |pairs| _ = pairs.x_intercept());
    damage_results(weight, |partial| _ = partial.options.average());
    damage_results(counter, |partial| _ = partial.options.zero_time());
    damage_results(candlestick, |candlestick| _ = candlestick.average_price());
}
