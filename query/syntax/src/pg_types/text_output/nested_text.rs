//! Writes ranges and composite values, whose parts are held as texts of the default style, in the style of a session.

use super::{
    TextStyle, array_needs_quotes, quote, record_needs_quotes, write_bytes, write_styled_date,
    write_styled_timestamp,
};
use crate::pg_types::{
    array_literal::read_array,
    catalog::catalog,
    composite::CompositeInput,
    datetime_parse::{parse_date, parse_timestamp, parse_timestamptz},
    interval::parse_interval,
    pg_type::PgType,
    range::RangeType,
    text_input::parse_bytea,
    time_zone::Zone,
};

pub(super) fn write_restyled(text: &str, pg_type: PgType, style: &TextStyle, out: &mut Vec<u8>) {
    let is_final = !pg_type.holds_composites() && *style == TextStyle::default();
    if is_final || write_parsed(text, pg_type, style, out).is_none() {
        out.extend_from_slice(text.as_bytes());
    }
}

/// Returns `None`, and writes nothing, for a text that is the same in every style or that is already a client's.
fn write_parsed(text: &str, pg_type: PgType, style: &TextStyle, out: &mut Vec<u8>) -> Option<()> {
    match pg_type {
        PgType::DATE => write_styled_date(parse_date(text, Zone::UTC).ok()?, style, out),
        PgType::TIMESTAMP => {
            write_styled_timestamp(parse_timestamp(text, Zone::UTC).ok()?, false, style, out)
        }
        PgType::TIMESTAMPTZ => {
            write_styled_timestamp(parse_timestamptz(text, Zone::UTC).ok()?, true, style, out)
        }
        PgType::INTERVAL => {
            let span = parse_interval(text, -1).ok()?;
            style.interval_format.write(span.months.into(), span.days.into(), span.micros, out);
        }
        PgType::BYTEA => write_bytes(&parse_bytea(text).ok()?, style.bytea_escape, out),
        own if own.is_composite() => write_composite(text, style, out)?,
        own if let Some(range) = RangeType::of(own) => {
            range.write(&range.decode(text).ok()?, style, out)
        }
        own => write_elements(text, catalog().element_of(own)?, style, out)?,
    }
    Some(())
}

fn write_composite(text: &str, style: &TextStyle, out: &mut Vec<u8>) -> Option<()> {
    let CompositeInput::Value(attributes) = CompositeInput::decode(text)? else { return None };
    out.push(b'(');
    for (at, attribute) in attributes.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        if let Some(text) = attribute.text {
            let start = out.len();
            write_restyled(text, attribute.pg_type, style, out);
            quote(start, out, record_needs_quotes, |byte| byte);
        }
    }
    out.push(b')');
    Some(())
}

fn write_elements(text: &str, element: PgType, style: &TextStyle, out: &mut Vec<u8>) -> Option<()> {
    let elements = read_array(text).ok()?;
    out.push(b'{');
    for (at, text) in elements.iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        let Some(text) = text else {
            out.extend_from_slice(b"NULL");
            continue;
        };
        let start = out.len();
        write_restyled(text, element, style, out);
        quote(start, out, array_needs_quotes, |_| b'\\');
    }
    out.push(b'}');
    Some(())
}
