//! Examples for the rules of OTLP, and fuzzing. The generated messages of `opentelemetry-proto` check the field numbers.

use opentelemetry_proto::tonic::collector::metrics::v1::{
    ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use prost::Message;

use super::{
    OtlpFormat::{Json, Protobuf},
    *,
};
use crate::tests::{LIMITS, assert_refused, assert_too_large, fuzz_decoder, print_samples};

const ALL_SHAPES: &str = r#"
{"name":"io","unit":"By","description":"Help","sum":{"aggregationTemporality":2,"isMonotonic":true,"dataPoints":[
  {TIME,"startTimeUnixNano":"1000","asInt":-3,"exemplars":[{"asInt":2,"timeUnixNano":"4000"}]}]}},
{"name":"g","gauge":{"dataPoints":[{TIME,"flags":1,"attributes":[
  {"key":"a_b","value":{"boolValue":true}},{"key":"a.b","value":{"intValue":"-1"}},
  {"key":"1é","value":{"bytesValue":"+/8ABA=="}},{"key":"_l","value":{"arrayValue":{"values":[{"doubleValue":0.5},
    {"kvlistValue":{"values":[{"key":"z","value":{"stringValue":"s"}},{"key":"k","value":{}}]}}]}}}]}]}},
{"name":"h","histogram":{"aggregationTemporality":2,"dataPoints":[{TIME,LABEL,"count":"6","sum":4.5,
  "bucketCounts":["1","2","3"],"explicitBounds":[0.5,1.0],"exemplars":[{"asDouble":1.0,"spanId":"00000000000000Ab",
  "traceId":"0102030405060708090a0b0c0d0e0f10","filteredAttributes":[{"key":"u","value":{"intValue":1}}]}]},
  {TIME,"flags":1}]}},
{"name":"e","exponentialHistogram":{"aggregationTemporality":1,"dataPoints":[{TIME,LABEL,"count":"11","sum":2.0,
  "scale":9,"zeroCount":"1","zeroThreshold":0.25,"positive":{"offset":-1,"bucketCounts":["1","2","3","0"]},
  "negative":{"bucketCounts":["4"]},"exemplars":[{"asDouble":1.0}]},{TIME,"flags":1}]}},
{"name":"s","summary":{"dataPoints":[{TIME,LABEL,"count":"2","quantileValues":[{"quantile":0.9,"value":7.0}]}]}}"#;
const GAUGE: &str = r#"{"name":"g","gauge":{"dataPoints":[{TIME,"asInt":1}]}}"#;

fn request(resource: &[(&str, &str)], metrics: &str) -> Vec<u8> {
    let attributes =
        resource.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}}));
    let resource = json!({"attributes": Vec::from_iter(attributes)});
    format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"metrics":[{metrics}]}}],"resource":{resource}}}]}}"#)
        .replace("TIME", r#""timeUnixNano":"5999""#)
        .replace("LABEL", r#""attributes":[{"key":"a","value":{"stringValue":"b"}}]"#)
        .into_bytes()
}

fn to_protobuf(json: &[u8]) -> Vec<u8> {
    serde_json::from_slice::<ExportMetricsServiceRequest>(json).unwrap().encode_to_vec()
}

fn parse(metrics: &str) -> Result<SampleBatch, BodyError> {
    Json.decode(&request(&[], metrics), &LIMITS)
}

#[test]
fn all_shapes_translate_alike_in_both_formats() {
    let expected = r#"io_bytes_total{} -3 @5
g{a_b=-1;true,key_1_=+/8ABA==,key_l=[0.5,{"k":null,"z":"s"}]} stale @5
h_sum{a=b} 4.5 @5
h_count{a=b} 6 @5
h_bucket{a=b,le=0.5} 1 @5
h_bucket{a=b,le=1} 3 @5
h_bucket{a=b,le=+Inf} 6 @5
h_sum{} stale @5
h_count{} stale @5
h_bucket{le=+Inf} stale @5
s{a=b,quantile=0.9} 7 @5
s_sum{a=b} 0 @5
s_count{a=b} 2 @5
e{__temporality__=delta,a=b} 2/11 schema 8 [(1, 4.0)] 1 [(0, 1.0), (1, 5.0)] @5
e{__temporality__=delta} stale @5
io_bytes_total{} 2 {} @4
h_bucket{a=b,le=1} 1 {span_id: 00000000000000ab, trace_id: 0102030405060708090a0b0c0d0e0f10, u: 1} @5
e{__temporality__=delta,a=b} 1 {} @5
# e unknown []
# g gauge []
# h histogram []
# io_bytes_total counter [bytes] Help
# s summary []"#;
    let json = request(&[], ALL_SHAPES);
    for (format, body) in [(Json, &json), (Protobuf, &to_protobuf(&json))] {
        let batch = format.decode(body, &LIMITS).unwrap();
        assert_eq!(batch.refused, RefusedPoints::default());
        assert_eq!(print_samples(&batch).join("\n").replace("[] ", "[]"), expected);
        assert_eq!(batch.samples[0].start_micros, Some(1));
        assert_eq!(batch.histograms[0].value.as_ref().unwrap().zero_threshold, 0.25);
        assert!(format.decode(b"", &LIMITS).unwrap().series.is_empty());
    }
}

#[test]
fn names_get_suffixes() {
    for (name, unit, shape, temporality, expected) in [
        ("http..server:time", "s", "gauge", 0, "http_server:time_seconds"),
        ("2.bytes.read", "By/s", "gauge", 0, "_2_bytes_read_per_second"),
        ("load", "1", "gauge", 0, "load_ratio"),
        ("total.calls", "{call}", "sum", 2, "calls_total"),
        ("calls", "1", "sum", 1, "calls"),
    ] {
        let data = format!(
            r#""isMonotonic":true,"aggregationTemporality":{temporality},"dataPoints":[{{TIME,"asInt":1}}]"#
        );
        let batch =
            parse(&format!(r#"{{"name":"{name}","unit":"{unit}","{shape}":{{{data}}}}}"#)).unwrap();
        assert_eq!(batch.metric(&batch.series[0]), expected);
    }
}

#[test]
fn resources_become_targets() {
    let decode =
        |resource: &[_]| Protobuf.decode(&to_protobuf(&request(resource, GAUGE)), &LIMITS).unwrap();
    let named =
        decode(&[("service.name", "s"), ("service.namespace", "n"), ("service.instance.id", "i")]);
    assert_eq!(print_samples(&named), ["g{instance=i,job=n/s} 1 @5", "# g gauge [] "]);
    let hashed = decode(&[("service.name", "s"), ("host.name", "h")]);
    assert_eq!(
        print_samples(&hashed)[1],
        "target_info{host_name=h,instance=4112e2fa643240d9,job=s} 1 @5"
    );
    let long = decode(&[("command", &"x".repeat(1000))]);
    assert_refused(&long.refused, 0, "target_info");
    assert_eq!(long.samples.len(), 1);
}

#[test]
fn json_takes_every_form_of_a_number() {
    let metric = r#"{"name":"m","unit":null,"new":[{}],"gauge":null,"sum":{
        "aggregation_temporality":"AGGREGATION_TEMPORALITY_CUMULATIVE","dataPoints":[
        {TIME,"asInt":"7"},{"timeUnixNano":5e3,"asInt":8,"attributes":null},{TIME,"asDouble":"NaN"},
        {TIME,"asDouble":"-Infinity"},{TIME,"asDouble":"1.5"},{TIME,"asDouble":0.21291890726713458}]}}"#;
    let expected = ["7", "8", "NaN", "-inf", "1.5", "0.21291890726713458"]
        .map(|own| format!("m{{}} {own} @5"));
    assert_eq!(print_samples(&parse(metric).unwrap())[..6], expected);
    let deep = format!("{}{{}}{}", r#"{"arrayValue":{"values":["#.repeat(34), "]}}".repeat(34));
    for bad in ["1.5", "\"x\"", "{}", "1e30", &format!(r#"1,"attributes":[{{"value":{deep}}}]"#)] {
        assert!(matches!(parse(&GAUGE.replace('1', bad)), Err(BodyError::Invalid(_))), "{bad}");
    }
}

#[test]
fn a_bad_point_costs_only_itself() {
    for (shape, temporality, point, cause) in [
        ("other", 2, "", "exactly one of"),
        ("sum", 0, "", "temporality"),
        ("gauge", 0, "", "no time"),
        ("gauge", 0, "TIME", "no value"),
        ("gauge", 0, r#""timeUnixNano":18446744073709551615"#, "ahead"),
        (
            "summary",
            0,
            r#"TIME,"attributes":[{"key":"a","value":{"stringValue":"\u0000"}}]"#,
            "NUL",
        ),
        ("histogram", 2, r#"TIME,"bucketCounts":[1,2]"#, "2 buckets for 0 bounds"),
        ("histogram", 2, r#"TIME,"explicitBounds":[1,1]"#, "ascend"),
        ("histogram", 2, r#"TIME,"bucketCounts":[1,2],"explicitBounds":[1e300]"#, "series_bytes"),
        ("exponentialHistogram", 2, r#"TIME,"scale":-5"#, "below -4"),
        ("exponentialHistogram", 2, r#"TIME,"scale":-53"#, "bounds"),
    ] {
        let data = format!(r#""aggregationTemporality":{temporality},"dataPoints":[{{{point}}}]"#);
        let batch =
            parse(&format!(r#"{{"name":"{}","{shape}":{{{data}}}}},{GAUGE}"#, "m".repeat(800)))
                .unwrap();
        assert_refused(&batch.refused, 1, cause);
        assert_eq!(print_samples(&batch), ["g{} 1 @5", "# g gauge [] "]);
    }
}

#[test]
fn memory_is_bounded() {
    let body = request(&[("service.name", &"s".repeat(900))], &[GAUGE; 1200].join(","));
    assert_too_large(Json.decode(&body, &LIMITS), "memory-mib");
    let buckets = format!(
        r#"{{"histogram":{{"dataPoints":[{{"bucketCounts":[{}0]}}]}}}}"#,
        "0,".repeat(120_000)
    );
    assert_too_large(parse(&buckets), "memory-mib");
}

#[test]
fn responses_follow_the_format() {
    assert_eq!(OtlpFormat::of("application/JSON; charset=utf-8"), Ok(Json));
    assert!(matches!(OtlpFormat::of("text/plain"), Err(BodyError::Unsupported(_))));
    let mut refused = RefusedPoints::default();
    assert_eq!([Json, Protobuf].map(|own| own.encode_success(&refused)), [&b"{}"[..], b""]);
    refused.add(2, 0, "bad");
    let response = ExportMetricsServiceResponse::decode(&*Protobuf.encode_success(&refused));
    let partial = response.unwrap().partial_success.unwrap();
    assert_eq!((partial.rejected_data_points, &*partial.error_message), (2, "bad"));
    let response: serde_json::Value =
        serde_json::from_slice(&Json.encode_success(&refused)).unwrap();
    assert_eq!(
        response["partialSuccess"],
        json!({"rejectedDataPoints": "2", "errorMessage": "bad"})
    );
    assert_eq!(Protobuf.encode_status(3, "x"), b"\x08\x03\x12\x01x");
    assert_eq!(Json.encode_status(3, "x"), br#"{"code":3,"message":"x"}"#);
}

#[test]
fn mutated_bodies_do_not_panic() {
    let json = request(&[("service.name", "s"), ("host", "h")], ALL_SHAPES);
    for (format, body) in [(Json, &json), (Protobuf, &to_protobuf(&json))] {
        fuzz_decoder(body, |body| format.decode(body, &LIMITS).map(|own| print_samples(&own)));
    }
}
