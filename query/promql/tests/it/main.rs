//! Tests through the public interface: a script, limits, formats and random input.
#![cfg(test)]

mod runner;

use hypertide_promql::*;
use proptest::{collection::vec, prelude::*, sample::select};

use self::runner::ScriptReport;

/// Evaluates at 1.5 s over two series.
fn evaluate(text: &str, is_cancelled: bool) -> Result<QueryAnswer> {
    let query = PromqlQuery::new(text, StepRange::instant(1500), 300_000)?;
    let series = ["2", "\""].map(|value| SeriesSamples {
        labels: [("a".into(), value.into())].into(),
        times: vec![-500, 1000],
        values: vec![0.5, 2.0],
        histograms: Vec::new(),
    });
    let data = vec![SelectedData::Samples(series.into()); query.selections().len()];
    query.evaluate(data, 1_000_000, &|| is_cancelled)
}

fn plan_program(text: &str, step_ms: i64) -> SeriesProgram {
    let query = PromqlQuery::new(text, StepRange::range(0, 50, step_ms).unwrap(), 5).unwrap();
    query.selections()[0].program.clone().unwrap()
}

#[test]
fn the_script_passes_and_a_wrong_one_fails() {
    let script = include_str!("harbour.test");
    let mut report = ScriptReport::default();
    report.run("harbour", script);
    assert_eq!(report.passed, script.matches("\neval ").count(), "{report:#?}");
    assert!(report.pushed > 10);
    for wrong in ["{} 2", "{a=\"b\"} 1", "", "expect fail", "expect warn\n{} 1"] {
        report.run("wrong", &format!("eval instant at 0 vector(1)\n{wrong}"));
    }
    assert_eq!(report.failures.len(), 5);
}

#[test]
fn errors_name_the_feature_or_limit() {
    fn is_shareable<T: Send + Sync>() {}
    is_shareable::<(PromqlQuery, QueryAnswer, SelectedData)>();
    let growing = format!("{}m{}", "label_join(".repeat(40), ",'a','','a','a')".repeat(40));
    for (text, word) in [
        ("rate(m[1m] anchored)", "anchored"),
        ("m[1m * 2]", "arithmetic"),
        ("limitk(1, m)", "limitk"),
        ("mad_over_time(m[1m])", "mad_over_time"),
        ("m + fill(0) m", "fill"),
        ("m[1e300]", "300 years"),
        ("m[99999999999s1ms]", "300 years"),
        ("m offset -Inf", "duration"),
        ("m @ 1e15", "1970"),
        ("m[100y:1ms]", "points"),
        ("{a=~'.*'}", "empty"),
        ("m{a=~'a)|(b'}", "regular expression"),
        ("m{a=~'(.{999}){999}'}", "regular expression"),
        (r"m{a=~'\ä'}", "escape"),
        (&growing, "label"),
        (&"m".repeat(300_000), "bytes"),
    ] {
        let error = evaluate(text, false).unwrap_err().to_string();
        assert!(error.contains(word), "{text}: {error}");
    }
    assert_eq!(evaluate("m", true).unwrap_err(), PromqlError::Cancelled);
}

#[test]
fn the_deepest_queries_fit_a_small_stack() {
    let shapes = [
        ("(", ")"),
        ("-", ""),
        ("m^", ""),
        ("", " or m"),
        ("abs(", ")"),
        ("sum(", ")"),
        ("absent_over_time(", "[1s:1s])"),
    ];
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(move || {
        for (before, after) in shapes {
            let nest = |depth| format!("{}m{}", before.repeat(depth), after.repeat(depth));
            let depth = if after.contains('[') { 64 } else { 128 };
            evaluate(&nest(depth), false).unwrap();
            assert!(evaluate(&nest(depth + 1), false).unwrap_err().to_string().contains("nests"));
        }
    });
    thread.unwrap().join().unwrap();
}

#[test]
fn answers_have_the_form_of_the_api() {
    let expected = r#"{"status":"success","data":{"resultType":"matrix","result":[{"metric":{"a":"\""},
        "values":[[-0.500,"0.5"],[1,"2"]]}]},"warnings":["the limit keeps 1 of 2 series"]}"#;
    assert_eq!(
        evaluate("m[5s]", false).unwrap().to_json(Some(1)),
        expected.lines().map(str::trim).collect::<String>()
    );
    for text in
        "0 -0 -12 0.000001 1.5e-07 1e-10 100000000000000000000 -1e+21 +Inf -Inf NaN".split(' ')
    {
        assert_eq!(format_value(text.parse().unwrap()), text);
    }
}

#[test]
fn times_and_durations_are_bounded() {
    assert_eq!(parse_duration_ms("1h1m5ms"), Ok(3_660_005));
    assert_eq!(parse_time_ms("1970-01-01T01:00:01.5+01:00"), parse_time_ms("1.5"));
    for text in ["", "1s1m", "1m5", "NaN", "1e99", "-1e99", "1µs"] {
        assert!(parse_duration_ms(text).is_err() && parse_time_ms(text).is_err(), "{text}");
    }
    assert!(StepRange::range(0, 11_000, 1).is_ok() && StepRange::range(0, 11_001, 1).is_err());
    assert!(PromqlQuery::new("m", StepRange::instant(i64::MIN), 1).is_err());
}

#[test]
fn regular_expressions_follow_re2() {
    for (pattern, accepted, rejected) in [
        ("a|b.", "b\n", "ab"),
        (r"[\w-]{2}", "a-", "aä"),
        (r"/{id}/\Q.(\E", "/{id}/.(", "/{id}/x("),
        (r"[][)&&[:digit:]]+\p{Greek}", "[)&1]α", "aα"),
    ] {
        let matcher = &parse_selector(&format!("{{a=~`{pattern}`}} # )")).unwrap()[0];
        assert!(matcher.matches(accepted) && !matcher.matches(rejected), "{pattern}");
    }
}

#[test]
fn foreign_programs_partials_and_histograms_are_checked() {
    let program = plan_program("sum(rate(m[7ms]))", 10);
    assert!(
        program.run(&[1, 1], &[1.0, 2.0], false).is_err() && program.run(&[1], &[], false).is_err()
    );
    let json = serde_json::to_string(&program).unwrap();
    for field in ["start_ms\":0", "step_ms\":10", "count\":6", "first_end_ms\":0", "range_ms\":7"] {
        let huge = format!("{}{}", field.trim_end_matches(char::is_numeric), i64::MAX);
        let changed: SeriesProgram = serde_json::from_str(&json.replace(field, &huge)).unwrap();
        assert!(changed.run(&[], &[], false).is_err(), "{field}");
    }
    let mut partial = program.run(&[i64::MIN, i64::MAX], &[1.0, 2.0], false).unwrap();
    let bytes = partial.to_bytes();
    assert!((0..bytes.len()).all(|length| StepPartial::from_bytes(&bytes[..length]).is_err()));
    for other in [plan_program("max(m)", 10), plan_program("sum(m)", 5)] {
        assert!(partial.merge(&other.run(&[], &[], false).unwrap()).is_err());
    }
    for (bucket_schema, positive_indexes) in
        [(9, vec![0]), (-53, vec![1]), (0, vec![i32::MIN]), (0, vec![])]
    {
        let parts = HistogramParts {
            bucket_schema,
            positive_indexes,
            positive_counts: vec![1.0],
            ..HistogramParts::default()
        };
        assert!(NativeHistogram::from_parts(parts).is_err());
    }
}

proptest! {
    #[test]
    fn sliding_windows_equal_single_ones(
        values in vec((0..9).prop_map(f64::from), 0..50),
        function in select(&["sum_over_time", "avg_over_time", "min_over_time", "rate"][..]),
        range_ms in 1..30,
        step_ms in 2..12_i64,
    ) {
        let times: Vec<_> = (0..values.len() as i64).collect();
        let run = |suffix: &str, step_ms| {
            let program = plan_program(&format!("{function}(m[{range_ms}ms] {suffix})"), step_ms);
            program.run(&times, &values, false).unwrap().to_bytes().split_off(4)
        };
        let step = 40 / step_ms;
        let single = run(&format!("offset -{}ms", step * step_ms), 100);
        prop_assert_eq!(&run("", step_ms)[8 * step as usize..][..8], single);
    }

    #[test]
    fn no_edit_of_a_query_panics(edits in vec((0..40_usize, 0..3_usize, 0..32_usize), 8)) {
        let query = "topk ( 1 , rate ( ( m { a =~ 'x' } @ 1 ) [ 5 : 1 ] offset - 1 ) ) \
            > bool on ( a ) group_left exp ( - m ) + 1";
        let words = "( ) [ ] { } : , ' \" ` \\ # @ - + =~ ä 'ä\\ä' 0 0x1e 1e99 NaN Inf 1ms . \
            offset or m time() 'a' [1m]";
        for (position, removed, word) in edits {
            let mut tokens: Vec<_> = query.split(' ').collect();
            tokens.splice(position..tokens.len().min(position + removed), words.split(' ').nth(word));
            drop(evaluate(&tokens.join(" "), false).map(|answer| answer.to_json(None)));
        }
    }
}
