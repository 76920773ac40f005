//! Examples for the rules of line protocol, and fuzzing.

use super::{TimePrecision::Nanoseconds, *};
use crate::tests::{LIMITS, assert_refused, assert_too_large, fuzz_decoder, print_samples};

const VALID: &str = "# a \"comment\n\r\n cpu,z=1,a=é f=1.5e1,i=-2i,u=3u,l=9223372036854775808u,b=T  -5 \r\n\
    a\\ b\\,,k\\==x\\ y\\z s=\"q\\\"\\\\\n, \\n\"\n\
    cpu,a=é,z=1 f=1,a=false,f=\"\" 6";

fn parse(body: impl AsRef<[u8]>) -> LineBatch {
    decode(body.as_ref(), Nanoseconds, 99, &LIMITS).unwrap()
}

fn print_lines(batch: &LineBatch) -> Vec<String> {
    let mut lines = Vec::new();
    for own in &batch.measurements {
        assert!(!own.lines.is_empty());
        for line in &own.lines {
            let cells = own.cells[line.cells.clone()].iter().map(|cell| {
                let key = &own.keys[cell.key as usize];
                match cell.value {
                    CellValue::Tag(span) => format!("|{key}:{}", batch.text(span)),
                    CellValue::Text(span) => format!("|{key}='{}'", batch.text(span)),
                    other => format!("|{key}={other:?}"),
                }
            });
            lines.push(format!(
                "{} {}{} @{}",
                line.number,
                own.name,
                String::from_iter(cells),
                line.nanos
            ));
        }
    }
    assert!(!lines.concat().contains('\0'));
    lines
}

#[test]
fn lines_are_grouped_and_unescaped() {
    let batch = parse(VALID);
    let expected = [
        "3 cpu|a:é|z:1|f=Float(15.0)|i=Integer(-2)|u=Integer(3)|l=Large(9223372036854775808)|b=Boolean(true) @-5",
        "6 cpu|a:é|z:1|f=''|a=Boolean(false) @6",
        "4 a b,|k=:x y\\z|s='q\"\\\n, \\n' @99",
    ];
    assert_eq!(print_lines(&batch), expected);
    assert_eq!(batch.refused.count, 0);
    assert_eq!(batch.measurements[0].keys, ["a", "z", "f", "i", "u", "l", "b"]);
    assert_eq!([0, 1, 2, 3].map(|line| line_text(b"a\r\nb\0", line)), ["", "a", "b\u{fffd}", ""]);
}

#[test]
fn stored_hashes_and_names_stay() {
    let batch = parse("m,a=1,b=2 f=1\nm,b=2,a=1 f=1\nm,a=1\\,b\\=2 f=1");
    let series = [0, 1, 2].map(|at| batch.measurements[0].lines[at].series);
    assert_eq!(series[..2], [-7_679_067_577_235_574_830; 2]);
    assert_ne!(series[0], series[2]);
    let long = format!("x{}", "é".repeat(32));
    let short = format!("{}_a4f7e86d", &long[..53]);
    assert_eq!(
        print_lines(&parse(format!("{long} {long}=t"))),
        [format!("1 {short}|{short}=Boolean(true) @99")]
    );
    assert_eq!(short_name(&long[..63]), &long[..63]);
}

#[test]
fn a_bad_line_costs_only_itself() {
    let many = format!("x{} f=1", String::from_iter((0..13).map(|n| format!(",t{n}=1"))));
    let long = format!("x,t={} f=1", "v".repeat(1000));
    for (line, cause) in [
        (&b"x"[..], "expected a field"),
        (b"x f=1,", "expected a field"),
        (b",t=1 f=1", "empty"),
        (b"x,t f=1", "no value"),
        (b"x,t=1,t=1 f=1", "twice"),
        (b"x,time=1 f=1", "reserved"),
        (b"x _series=1", "reserved"),
        (b"x s=\"\ninner f=1\n\",_nanos=1", "reserved"),
        (b"x f=NaN", "invalid value"),
        (b"x f=-1u", "invalid value"),
        (b"x f=9223372036854775808i", "invalid value"),
        (b"x f=\"\0\"", "NUL"),
        (b"x\xff f=1", "UTF-8"),
        (b"x f=\"open", "quotes"),
        (b"x f=1 1 1", "unexpected"),
        (b"x f=1 1.5", "timestamp"),
        (b"x f=1 2000000000000001000", "ingest_max_seconds_ahead"),
        (many.as_bytes(), "ingest_max_labels"),
        (long.as_bytes(), "ingest_max_series_bytes"),
    ] {
        for last in ["m f=1", "m f=\"a\nb\"", "m f=\" 5\"", "m f=\"\""] {
            let batch = parse([b"m f=1\n", line, b"\nm f=2\n", last.as_bytes()].concat());
            assert_refused(&batch.refused, 1, cause);
            assert_eq!(batch.refused.causes[0].0, 2);
            assert_eq!((batch.measurements.len(), print_lines(&batch).len()), (1, 3));
        }
    }
}

/// The first line's scan fails only at the end of the body. Quadratic parsing would exceed the time of a test.
#[test]
fn unclosed_quotes_take_linear_time() {
    let limits = IngestLimits { decoded_bytes: 1 << 26, ..LIMITS };
    for (line, refused) in [("m a=\",b=\"\n", 1), ("m a=\\\"\n", 50_001)] {
        let body = format!("m a=\"\n{}", line.repeat(50_000));
        let batch = decode(body.as_bytes(), Nanoseconds, 0, &limits).unwrap();
        assert_refused(&batch.refused, refused, "line 1: a string has unbalanced quotes");
    }
}

#[test]
fn precision_scales_timestamps() {
    let scale = |version, text, time| TimePrecision::parse(version, text).unwrap().to_nanos(time);
    assert_eq!(scale(1, Some("h"), 2), Some(7_200_000_000_000));
    assert_eq!(scale(1, Some("µ"), 2), Some(2000));
    assert_eq!(scale(2, None, 2), Some(2));
    assert_eq!(scale(3, Some("second"), i64::MIN), None);
    for digits in [9, 12, 15, 18] {
        assert_eq!(scale(3, None, 10_i64.pow(digits)), Some(10_i64.pow(18)));
    }
    assert!(TimePrecision::parse(2, Some("h")).is_err());
}

#[test]
fn fields_become_series() {
    let body = b"m,z=1,time=2 value=1i,up=f,s=\"x\",up=t -1\nm,__name__=n f=1";
    let batch = decode_samples(body, Nanoseconds, 0, &LIMITS).unwrap();
    assert_eq!(print_samples(&batch), ["m_up{time=2,z=1} 1 @-1", "m{time=2,z=1} 1 @-1"]);
    assert_refused(&batch.refused, 2, "line 1: the field \"s\" is a text");
}

#[test]
fn memory_is_bounded() {
    assert!(parse("m f=1\n".repeat(12_000)).memory_bytes() <= LIMITS.decoded_bytes);
    let names = String::from_iter((0..5000).map(|n| format!("m{n} f=1\n")));
    for body in [names, "m f=1\n".repeat(20_000), ",".repeat(50_000)] {
        assert_too_large(decode(body.as_bytes(), Nanoseconds, 0, &LIMITS), "memory-mib");
    }
    let fields = String::from_iter((0..2000).map(|n| format!(",f{n}=1")));
    let body = format!("m,t={} f=1{fields}", "v".repeat(900));
    assert_too_large(decode_samples(body.as_bytes(), Nanoseconds, 0, &LIMITS), "memory-mib");
}

#[test]
fn mutated_bodies_keep_the_next_line() {
    fuzz_decoder(VALID.as_bytes(), |body| {
        let lines = print_lines(&parse([body, b"\nlast s=\"x\""].concat()));
        assert!(lines.last().unwrap().ends_with(" last|s='x' @99"));
        decode_samples(body, TimePrecision::Auto, 0, &LIMITS).map(|own| print_samples(&own))
    });
}
