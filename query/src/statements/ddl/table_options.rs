//! `ALTER TABLE … SET (…)` and `RESET (…)`: compression settings of a hypertable.
//!
//! PostgreSQL's storage parameters are accepted but have no effect.

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, Compression, Hypertable, OrderBy, Table};
use hypertide_sql::{
    parser::{self, table_options::TableOptions},
    pg_types::boolean::parse_bool,
};
use sqlparser::{keywords::Keyword, parser::Parser, tokenizer::Token};

use crate::{Error, Session, admin::create_hypertable, session::resolve_table::find};

/// Prefix of the options for hypertables.
const OWN: &str = "timescaledb";
const COMPRESS: &str = "compress";
const SEGMENT_BY: &str = "compress_segmentby";
const ORDER_BY: &str = "compress_orderby";
const CHUNK_INTERVAL: &str = "compress_chunk_time_interval";
/// Prefixes of PostgreSQL's storage parameters.
const STORAGE: [&str; 10] = [
    "fillfactor",
    "toast_tuple_target",
    "parallel_workers",
    "autovacuum_",
    "vacuum_",
    "log_autovacuum_",
    "user_catalog_table",
    "toast.",
    "n_distinct",
    "buffering",
];

/// Returns the options for hypertables without their prefix. Refuses unknown options, and a mix with storage
/// parameters.
fn own(options: &TableOptions) -> Result<Vec<(&str, Option<&str>)>, Error> {
    let (mut ours, mut others) = (Vec::new(), 0);
    for (name, value) in &options.options {
        if let Some((OWN, name)) = name.split_once('.') {
            if ![COMPRESS, SEGMENT_BY, ORDER_BY, CHUNK_INTERVAL].contains(&name) {
                return Err(unrecognized(&format!("{OWN}.{name}")));
            }
            if ours.iter().any(|(known, _)| *known == name) {
                let message = format_args!("parameter \"{OWN}.{name}\" specified more than once");
                return Err(Error::of("22023", message));
            }
            ours.push((name, value.as_deref()));
        } else if STORAGE.iter().any(|known| name.starts_with(known)) {
            others += 1;
        } else {
            return Err(unrecognized(name));
        }
    }
    if !ours.is_empty() && others > 0 {
        return Err(Error::of("0A000", "incompatible sub-commands in single statement")
            .with_hint("Set PostgreSQL options and timescaledb options in separate statements."));
    }
    Ok(ours)
}

fn unrecognized(name: &str) -> Error {
    Error::of("22023", format_args!("unrecognized parameter \"{name}\""))
}

/// Runs the statement.
pub(crate) async fn run(session: &mut Session, options: &TableOptions) -> Result<(), Error> {
    let snapshot = session.snapshot().await?;
    let path = &session.search_path();
    let table = match find(&snapshot.image, &options.table, path) {
        Err(error) if options.if_exists && error.state.0 == "42P01" => {
            let message = format!("{}, skipping", error.message);
            session.notice("NOTICE", "00000", message);
            return Ok(());
        }
        found => found?,
    };
    let ours = own(options)?;
    if ours.is_empty() {
        return Ok(());
    }
    let Some(made) = table.hypertable() else {
        let message = format_args!("table \"{}\" is not a hypertable", table.name);
        return Err(Error::of("TS001", message));
    };
    let mut wanted = match (options.reset, &made.compression) {
        (true, None) => return Ok(()),
        (true, Some(now)) => reset(&ours, made, now.clone()),
        (false, now) => set(&ours, (&table, made), now.clone())?,
    };
    if let Some((_, Some(text))) = ours.iter().find(|(name, _)| *name == CHUNK_INTERVAL) {
        let interval = chunk_interval(&table, text)?;
        wanted = wanted.map(|wanted| Compression { chunk_interval: Some(interval), ..wanted });
        let message = format!(
            "{OWN}.{CHUNK_INTERVAL} has no effect: chunks are compressed one by one, not merged"
        );
        session.notice("WARNING", "01000", message);
    }
    session.propose(Command::SetCompression { table: table.id, compression: wanted }).await?;
    Ok(())
}

/// Applies RESET; returns `None` if this turns compression off.
fn reset(
    ours: &[(&str, Option<&str>)],
    made: &Hypertable,
    mut now: Compression,
) -> Option<Compression> {
    for (name, _) in ours {
        match *name {
            COMPRESS => return None,
            SEGMENT_BY => now.segment_by.clear(),
            ORDER_BY => now.order_by = with_time(Vec::new(), made),
            _ => now.chunk_interval = None,
        }
    }
    Some(now)
}

/// Applies SET; options that are not given stay as they are.
fn set(
    ours: &[(&str, Option<&str>)],
    (table, made): (&Table, &Hypertable),
    now: Option<Compression>,
) -> Result<Option<Compression>, Error> {
    let given = |wanted: &str| ours.iter().find(|(name, _)| *name == wanted).map(|given| given.1);
    let compress = match given(COMPRESS) {
        None => now.is_some(),
        Some(None) => true,
        Some(Some(text)) => parse_bool(text).ok_or_else(|| {
            Error::of("22023", format_args!("invalid value for {OWN}.{COMPRESS} '{text}'"))
                .with_hint("The value must be a boolean.")
        })?,
    };
    if !compress {
        if ours.iter().any(|(name, _)| *name != COMPRESS) {
            let message = format_args!(
                "the option {OWN}.{COMPRESS} must be set to true to enable compression"
            );
            return Err(Error::of("22023", message));
        }
        return Ok(None);
    }
    let Compression { mut segment_by, mut order_by, chunk_interval } = now.unwrap_or_default();
    if let Some(text) = given(SEGMENT_BY) {
        segment_by = segment_columns(text.unwrap_or_default(), table)?;
    }
    if let Some(text) = given(ORDER_BY) {
        order_by = order_columns(text.unwrap_or_default(), table)?;
    }
    let order_by = with_time(order_by, made);
    if let Some(both) = order_by.iter().find(|by| segment_by.contains(&by.column)) {
        let message =
            format_args!("cannot use column \"{}\" for both ordering and segmenting", both.column);
        return Err(Error::of("42601", message).with_hint(format_args!(
            "Use separate columns for the {OWN}.{ORDER_BY} and {OWN}.{SEGMENT_BY} options."
        )));
    }
    Ok(Some(Compression { segment_by, order_by, chunk_interval }))
}

/// Appends the time column in descending order, unless the order already contains it.
fn with_time(mut order: Vec<OrderBy>, made: &Hypertable) -> Vec<OrderBy> {
    let time = made.dimensions.first().map(|dimension| dimension.column.clone());
    if let Some(column) = time.filter(|time| order.iter().all(|by| by.column != *time)) {
        order.push(OrderBy { column, descending: true, nulls_first: true });
    }
    order
}

/// Parses a list of columns such as `a, "B"`.
fn segment_columns(text: &str, table: &Table) -> Result<Vec<String>, Error> {
    let option = format!("{OWN}.{SEGMENT_BY}");
    let bad = || {
        Error::of("42601", format_args!("unable to parse segmenting option \"{text}\"")).with_hint(
            format_args!("The {option} option must be a set of columns separated by commas."),
        )
    };
    let items = items(text, |parser| parser.parse_identifier().ok()).ok_or_else(bad)?;
    let mut columns = Vec::with_capacity(items.len());
    for column in items.iter().map(parser::fold) {
        check(&column, columns.contains(&column), (&option, table))?;
        columns.push(column);
    }
    Ok(columns)
}

/// Parses an order such as `a DESC NULLS LAST, b`.
fn order_columns(text: &str, table: &Table) -> Result<Vec<OrderBy>, Error> {
    let option = format!("{OWN}.{ORDER_BY}");
    let bad = || {
        Error::of("42601", format_args!("unable to parse ordering option \"{text}\"")).with_hint(
            format_args!("The {option} option must be a set of column names with sort options, separated by commas. It is the same format as an ORDER BY clause."),
        )
    };
    let items = items(text, order_item).ok_or_else(bad)?;
    for (at, by) in items.iter().enumerate() {
        let twice = items.iter().take(at).any(|other| other.column == by.column);
        check(&by.column, twice, (&option, table))?;
    }
    Ok(items)
}

fn order_item(parser: &mut Parser<'_>) -> Option<OrderBy> {
    let column = parser::fold(&parser.parse_identifier().ok()?);
    let descending = parser.parse_one_of_keywords(&[Keyword::ASC, Keyword::DESC]);
    let descending = descending == Some(Keyword::DESC);
    // As in PostgreSQL, NULL sorts as greater than all other values.
    let nulls_first = match parser.parse_keyword(Keyword::NULLS) {
        false => descending,
        true => parser.parse_one_of_keywords(&[Keyword::FIRST, Keyword::LAST])? == Keyword::FIRST,
    };
    Some(OrderBy { column, descending, nulls_first })
}

/// Parses a list separated by commas; `None` if a part of the text is invalid.
fn items<T>(text: &str, read: fn(&mut Parser<'_>) -> Option<T>) -> Option<Vec<T>> {
    let mut parser = parser::parser(text).ok()?;
    let mut items = Vec::new();
    if parser.peek_token().token == Token::EOF {
        return Some(items);
    }
    loop {
        items.push(read(&mut parser)?);
        if parser.peek_token().token == Token::EOF {
            return Some(items);
        }
        if !parser.consume_token(&Token::Comma) {
            return None;
        }
    }
}

fn check(column: &str, twice: bool, (option, table): (&str, &Table)) -> Result<(), Error> {
    if table.columns.column(column).is_none() {
        return Err(Error::of("42703", format_args!("column \"{column}\" does not exist"))
            .with_hint(format_args!("The {option} option must reference a valid column.")));
    }
    if twice {
        return Err(Error::of("42701", format_args!("duplicate column name \"{column}\""))
            .with_hint(format_args!("The {option} option must reference distinct columns.")));
    }
    Ok(())
}

/// Parses an interval to the unit of the time column.
fn chunk_interval(table: &Table, text: &str) -> Result<i64, Error> {
    let time = table.hypertable().and_then(|made| made.dimensions.first());
    let time = time.and_then(|dimension| table.columns.column(&dimension.column));
    let integer = time.is_some_and(|column| column.column_type.integer());
    let value = match text.parse() {
        Ok(number) if integer => ScalarValue::Int64(Some(number)),
        _ => ScalarValue::Utf8(Some(text.to_owned())),
    };
    create_hypertable::interval(&value, integer)
}
