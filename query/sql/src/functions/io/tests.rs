//! Compares values and errors with those of a PostgreSQL 15 server.

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions},
    datatypes::{DataType, Schema},
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    execution::context::ExecutionProps,
    logical_expr::{Expr, lit, physical_planning_context::PhysicalPlanningContext},
    physical_expr::create_physical_expr,
};
use sqlparser::{dialect::PostgreSqlDialect, parser::Parser};

use super::*;
use crate::{
    Error,
    functions::call::{KernelCalls, TypedExpr},
    pg_types::{pg_type::PgType, type_names::named_type},
    recorded::assert_answers,
};

/// Type, text of the literal, and the answer in a session with the zone Europe/Berlin.
const LITERALS: &str = include_str!("tests/literals.tsv");
const ZONE: &str = "Europe/Berlin";

fn type_of(name: &str) -> PgType {
    let mut parser = Parser::new(&PostgreSqlDialect {}).try_with_sql(name).expect("it has tokens");
    named_type(&parser.parse_data_type().expect("it is a type")).expect("the type exists")
}

fn calls() -> KernelCalls {
    let now = ScalarValue::TimestampMicrosecond(Some(0), Some("UTC".into()));
    KernelCalls { style: lit(ZONE), now: lit(now) }
}

/// Reads a literal and adjusts it to the modifier of its type, as the binder does.
fn typed(text: &str, name: &str) -> Result<TypedExpr, Error> {
    let pg_type = type_of(name);
    let value = TypedExpr {
        expr: lit(read_constant(pg_type, text, ZONE.parse()?, 0)?),
        pg_type: PgType::of(pg_type.oid),
    };
    if pg_type.modifier < 0 {
        return Ok(value);
    }
    Ok(TypedExpr { expr: fit(&calls(), value, pg_type, true)?, pg_type })
}

fn evaluate(expr: &Expr) -> Result<ArrayRef, Error> {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    let empty = RecordBatch::try_new_with_options(Schema::empty().into(), vec![], &options)?;
    let physical = create_physical_expr(
        expr,
        &DFSchema::empty(),
        &ExecutionProps::new(),
        &PhysicalPlanningContext::default(),
    )?;
    Ok(physical.evaluate(&empty)?.into_array(1)?)
}

fn output(value: TypedExpr) -> Result<String, Error> {
    let texts = evaluate(&to_text(&calls(), value)?)?;
    Ok(texts.as_string::<i32>().value(0).to_owned())
}

#[test]
fn literals_are_read_and_written_as_in_postgres() {
    assert_answers(LITERALS, |fields| {
        let [name, text] = fields else { panic!("a literal has a type and a text") };
        typed(text, name).and_then(output).map(Some)
    });
}

#[test]
fn modifiers_adjust_values() {
    for (text, name, expected) in [
        ("abcdef", "varchar(3)", "abc"),
        ("ab", "char(4)", "ab  "),
        ("12.345", "numeric(4,1)", "12.3"),
        ("2024-01-01 00:00:00.56", "timestamp(0)", "2024-01-01 00:00:01"),
        ("10:00:00.567", "time(1)", "10:00:00.6"),
        ("1 day 00:00:01.27", "interval(1)", "1 day 00:00:01.3"),
        ("5", "interval minute", "00:05:00"),
        ("{abc,d}", "varchar(2)[]", "{ab,d}"),
        ("{1.25,2}", "numeric(3,1)[]", "{1.3,2.0}"),
        ("{ab}", "char(3)[]", "{\"ab \"}"),
    ] {
        assert_eq!(typed(text, name).and_then(output).as_deref(), Ok(expected), "{text} {name}");
    }
}

#[test]
fn texts_of_rows_are_read() {
    let texts = ScalarValue::Utf8(Some("{1,2}".to_owned()));
    let text = TypedExpr { expr: lit(texts), pg_type: PgType::TEXT };
    let expr = from_text(&calls(), text, PgType::INT8_ARRAY).expect("it can be read");
    let value = TypedExpr { expr, pg_type: PgType::INT8_ARRAY };
    assert_eq!(output(value).as_deref(), Ok("{1,2}"));
    let error = from_text(&calls(), typed("x", "text").expect("it is text"), type_of("point"));
    assert_eq!(error.unwrap_err().message, "type point is not supported");
}

#[test]
fn values_take_the_arrow_type_of_their_new_type() {
    let relabeled = |text, from, to| {
        let expr = relabel(&calls(), typed(text, from)?, type_of(to))?;
        output(TypedExpr { expr, pg_type: type_of(to) })
    };
    assert_eq!(relabeled("-1", "int4", "oid").as_deref(), Ok("4294967295"));
    assert_eq!(relabeled("4294967295", "oid", "int4").as_deref(), Ok("-1"));
    assert_eq!(relabeled("1.50", "numeric(10,3)", "numeric").as_deref(), Ok("1.500"));
    assert_eq!(relabeled("{1.5}", "numeric(10,2)[]", "numeric[]").as_deref(), Ok("{1.50}"));
    assert_eq!(relabeled("a", "varchar(5)", "text").as_deref(), Ok("a"));
}

#[test]
fn types_have_titles() {
    let title = |oid: Option<u32>, modifier: Option<i32>| {
        let oid = TypedExpr { expr: lit(ScalarValue::UInt32(oid)), pg_type: PgType::OID };
        let modifier = TypedExpr { expr: lit(ScalarValue::Int32(modifier)), pg_type: PgType::INT4 };
        let expr = calls().call("format_type", vec![oid, modifier], DataType::Utf8)?;
        let titles = evaluate(&expr)?;
        Ok(titles.is_valid(0).then(|| titles.as_string::<i32>().value(0).to_owned()))
    };
    for (oid, modifier, expected) in [
        (None, Some(3), None),
        (Some(23), None, Some("integer")),
        (Some(1042), None, Some("character")),
        (Some(1042), Some(-1), Some("bpchar")),
        (Some(1042), Some(8), Some("character(4)")),
        (Some(1014), Some(-1), Some("bpchar[]")),
        (Some(1043), Some(24), Some("character varying(20)")),
        (Some(0), None, Some("-")),
        (Some(99_999), None, Some("???")),
    ] {
        let found: Result<_, Error> = title(oid, modifier);
        assert_eq!(found, Ok(expected.map(str::to_owned)), "{oid:?} {modifier:?}");
    }
}
