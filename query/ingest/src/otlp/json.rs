//! The conversion of OTLP's JSON into protobuf, as a stream and without a tree of values.
//!
//! The serde support of `opentelemetry-proto` does not fit: it reads a metric with one unexpected value as a metric
//! without data, and its memory has no bound.

use std::{cell::Cell, fmt};

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::value::RawValue;

use self::FieldType::{
    Boolean, Double, Fixed64, Hex, Int64, List, Message, Sfixed64, Sint32, Temporality, Text,
    Uint64,
};
use crate::{
    BodyError,
    budget::MemoryBudget,
    protobuf::{close_message, put_bytes, put_fixed64, put_varint, to_zigzag},
};

/// A bound for the key of a field with its number or length.
const FIELD_BYTES_MAX: usize = 16;

/// The name, number and type of a field. The tables list only the fields that the translation reads.
type FieldSchema = (&'static str, u32, FieldType);

#[derive(Clone, Copy)]
enum FieldType {
    Message(&'static [FieldSchema]),
    List(&'static FieldType),
    Text,
    Hex,
    Boolean,
    Temporality,
    Double,
    Int64,
    Uint64,
    Sint32,
    Fixed64,
    Sfixed64,
}

const REQUEST: &[FieldSchema] = &[("resourceMetrics", 1, List(&Message(RESOURCE_METRICS)))];
const RESOURCE_METRICS: &[FieldSchema] = &[
    ("resource", 1, Message(&[("attributes", 1, ATTRIBUTES)])),
    ("scopeMetrics", 2, List(&Message(&[("metrics", 2, List(&Message(METRIC)))]))),
];
const METRIC: &[FieldSchema] = &[
    ("name", 1, Text),
    ("description", 2, Text),
    ("unit", 3, Text),
    ("gauge", 5, Message(&[("dataPoints", 1, NUMBERS)])),
    ("sum", 7, Message(&[("dataPoints", 1, NUMBERS), TEMPORALITY, ("isMonotonic", 3, Boolean)])),
    ("histogram", 9, Message(&[("dataPoints", 1, HISTOGRAMS), TEMPORALITY])),
    ("exponentialHistogram", 10, Message(&[("dataPoints", 1, EXPONENTIALS), TEMPORALITY])),
    ("summary", 11, Message(&[("dataPoints", 1, SUMMARIES)])),
];
const TEMPORALITY: FieldSchema = ("aggregationTemporality", 2, Temporality);
const START: FieldSchema = ("startTimeUnixNano", 2, Fixed64);
const TIME: FieldSchema = ("timeUnixNano", 3, Fixed64);
const COUNT: FieldSchema = ("count", 4, Fixed64);
const SUM: FieldSchema = ("sum", 5, Double);
const NUMBERS: FieldType = List(&Message(&[
    START,
    TIME,
    ("asDouble", 4, Double),
    ("exemplars", 5, EXEMPLARS),
    ("asInt", 6, Sfixed64),
    ("attributes", 7, ATTRIBUTES),
    ("flags", 8, Uint64),
]));
const HISTOGRAMS: FieldType = List(&Message(&[
    START,
    TIME,
    COUNT,
    SUM,
    ("bucketCounts", 6, List(&Fixed64)),
    ("explicitBounds", 7, List(&Double)),
    ("exemplars", 8, EXEMPLARS),
    ("attributes", 9, ATTRIBUTES),
    ("flags", 10, Uint64),
]));
const EXPONENTIALS: FieldType = List(&Message(&[
    ("attributes", 1, ATTRIBUTES),
    START,
    TIME,
    COUNT,
    SUM,
    ("scale", 6, Sint32),
    ("zeroCount", 7, Fixed64),
    ("positive", 8, BUCKETS),
    ("negative", 9, BUCKETS),
    ("flags", 10, Uint64),
    ("exemplars", 11, EXEMPLARS),
    ("zeroThreshold", 14, Double),
]));
const BUCKETS: FieldType = Message(&[("offset", 1, Sint32), ("bucketCounts", 2, List(&Uint64))]);
const SUMMARIES: FieldType = List(&Message(&[
    START,
    TIME,
    COUNT,
    SUM,
    ("quantileValues", 6, List(&Message(&[("quantile", 1, Double), ("value", 2, Double)]))),
    ("attributes", 7, ATTRIBUTES),
    ("flags", 8, Uint64),
]));
const EXEMPLARS: FieldType = List(&Message(&[
    ("timeUnixNano", 2, Fixed64),
    ("asDouble", 3, Double),
    ("spanId", 4, Hex),
    ("traceId", 5, Hex),
    ("asInt", 6, Sfixed64),
    ("filteredAttributes", 7, ATTRIBUTES),
]));
const ATTRIBUTES: FieldType = List(&KEY_VALUE);
static KEY_VALUE: FieldType = Message(&[("key", 1, Text), ("value", 2, Message(&ANY_VALUE))]);
static ANY_VALUE: [FieldSchema; 7] = [
    ("stringValue", 1, Text),
    ("boolValue", 2, Boolean),
    ("intValue", 3, Int64),
    ("doubleValue", 4, Double),
    ("arrayValue", 5, Message(&[("values", 1, List(&Message(&ANY_VALUE)))])),
    ("kvlistValue", 6, Message(&[("values", 1, List(&KEY_VALUE))])),
    // A label holds bytes in base64, as JSON does, so they pass as a string.
    ("bytesValue", 1, Text),
];

pub(super) fn to_protobuf(body: &[u8], budget: &MemoryBudget) -> Result<Vec<u8>, BodyError> {
    let mut out = Vec::new();
    if body.trim_ascii().is_empty() {
        return Ok(out);
    }
    // The parser copies one string at a time, and twice if it has escapes.
    let _loan = budget.lend(body.len() * if body.contains(&b'\\') { 3 } else { 1 })?;
    let exceeded = Cell::new(None);
    let field = ("the request", 0, Message(REQUEST));
    let writer = FieldWriter { field, out: &mut out, budget, exceeded: &exceeded };
    let mut parser = serde_json::Deserializer::from_slice(body);
    writer.deserialize(&mut parser).and_then(|()| parser.end()).map_err(|error| {
        exceeded.take().unwrap_or_else(|| BodyError::Invalid(format!("invalid OTLP JSON: {error}")))
    })?;
    Ok(out)
}

/// A visitor that appends one JSON value as a field. The number 0 stands for the outermost message.
struct FieldWriter<'a> {
    field: FieldSchema,
    out: &'a mut Vec<u8>,
    budget: &'a MemoryBudget,
    /// The error of the budget, which serde's error cannot carry.
    exceeded: &'a Cell<Option<BodyError>>,
}

impl FieldWriter<'_> {
    fn for_field(&mut self, field: FieldSchema) -> FieldWriter<'_> {
        FieldWriter { field, out: self.out, ..*self }
    }

    fn reserve<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.budget.reserve(self.out, bytes + FIELD_BYTES_MAX).map_err(|error| {
            self.exceeded.set(Some(error));
            E::custom("out of memory")
        })
    }

    fn mismatch<E: Error>(&self) -> E {
        E::custom(format_args!("invalid value for {}", self.field.0))
    }

    /// Appends a scalar from its JSON text. Numbers may be quoted; serde_json would not round floats exactly.
    fn write_scalar(&mut self, json: &str) -> Option<()> {
        let (_, number, kind) = self.field;
        let out = &mut *self.out;
        let text = json.trim_matches('"');
        match kind {
            _ if json == "null" => {}
            Text => put_bytes(out, number, serde_json::from_str::<String>(json).ok()?.as_bytes()),
            Hex if text.is_empty() => {}
            Hex => {
                let bytes = u128::from_str_radix(text, 16).ok()?.to_be_bytes();
                put_bytes(out, number, bytes.get(32_usize.checked_sub(text.len())? / 2..)?);
            }
            Boolean => put_varint(out, number, text.parse::<bool>().ok()?.into()),
            Temporality => match text.trim_start_matches("AGGREGATION_TEMPORALITY_") {
                "UNSPECIFIED" => {}
                "DELTA" => put_varint(out, number, 1),
                "CUMULATIVE" => put_varint(out, number, 2),
                _ => put_varint(out, number, parse_integer::<i32>(text)? as u64),
            },
            Double => put_fixed64(out, number, text.parse::<f64>().ok()?.to_bits()),
            Int64 => put_varint(out, number, parse_integer::<i64>(text)? as u64),
            Uint64 => put_varint(out, number, parse_integer(text)?),
            Sint32 => put_varint(out, number, to_zigzag(parse_integer::<i32>(text)?.into())),
            Fixed64 => put_fixed64(out, number, parse_integer(text)?),
            Sfixed64 => put_fixed64(out, number, parse_integer::<i64>(text)? as u64),
            Message(_) | List(_) => return None,
        }
        Some(())
    }
}

impl<'de> DeserializeSeed<'de> for FieldWriter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(mut self, parser: D) -> Result<(), D::Error> {
        if matches!(self.field.2, Message(_) | List(_)) {
            return parser.deserialize_any(self);
        }
        let json = <&RawValue>::deserialize(parser)?.get();
        self.reserve(json.len())?;
        self.write_scalar(json).ok_or_else(|| self.mismatch())
    }
}

impl<'de> Visitor<'de> for FieldWriter<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "an object or array for {}", self.field.0)
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    /// Replaces serde's error, which would quote the whole string.
    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Err(self.mismatch())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        let (name, number, List(element)) = self.field else { return Err(self.mismatch()) };
        while list.next_element_seed(self.for_field((name, number, *element)))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let Message(fields) = self.field.2 else { return Err(self.mismatch()) };
        let start = self.out.len();
        while let Some(mut key) = map.next_key::<String>()? {
            // Some senders use protobuf's own names, such as `data_points`.
            key.retain(|own| own != '_');
            match fields.iter().find(|own| own.0.eq_ignore_ascii_case(&key)) {
                Some(field) => map.next_value_seed(self.for_field(*field))?,
                None => map.next_value().map(|IgnoredAny| ())?,
            }
        }
        if self.field.1 != 0 {
            self.reserve(0)?;
            close_message(self.out, self.field.1, start);
        }
        Ok(())
    }
}

/// Parses an integer, which may also have the form `1.0` or `1e3`.
fn parse_integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let whole = || text.parse::<f64>().ok().filter(|own| own.fract() == 0.0).map(|own| own as i128);
    text.parse::<i128>().ok().or_else(whole)?.try_into().ok()
}
