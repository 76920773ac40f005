//! `information_schema`: tables, views, sequences, columns, constraints, schemata.

use std::collections::BTreeSet;

use hypertide_meta::{
    Image,
    catalog::{DEFAULT_SCHEMA, Relation, Table},
};
use hypertide_proto::schema::{CheckConstraint, Key};
use hypertide_sql::{
    DATABASE,
    pg_types::{
        catalog::catalog,
        pg_type::{MODIFIER_HEADER, PgType},
    },
};

use super::rows::{
    Kind::{Int, Text},
    Rows, Value,
};
use crate::{
    access::SUPERUSER,
    system_catalog::{columns::ColumnDescription, row_expression, view_query},
};

/// `information_schema.schemata`.
pub(super) fn schemata(image: &Image) -> Rows {
    let mut rows =
        Rows::new(&[("catalog_name", Text), ("schema_name", Text), ("schema_owner", Text)]);
    let mut names: BTreeSet<&str> = image.catalog.relations().map(Relation::schema).collect();
    names.extend([DEFAULT_SCHEMA, "pg_catalog"]);
    names.extend(super::SCHEMAS.iter().map(|(name, _)| *name));
    for name in names {
        rows.push([DATABASE.into(), name.into(), SUPERUSER.into()]);
    }
    rows
}

/// `information_schema.tables`.
pub(super) fn tables(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("table_catalog", Text),
        ("table_schema", Text),
        ("table_name", Text),
        ("table_type", Text),
        ("is_insertable_into", Text),
        ("is_typed", Text),
    ]);
    for relation in tables_and_views(image) {
        let is_table = matches!(relation, Relation::Table(_));
        rows.push([
            DATABASE.into(),
            relation.schema().into(),
            relation.name().into(),
            if is_table { "BASE TABLE" } else { "VIEW" }.into(),
            yes_or_no(is_table),
            "NO".into(),
        ]);
    }
    rows
}

/// `information_schema.views`.
pub(super) fn views(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("table_catalog", Text),
        ("table_schema", Text),
        ("table_name", Text),
        ("view_definition", Text),
        ("check_option", Text),
        ("is_updatable", Text),
        ("is_insertable_into", Text),
    ]);
    for view in image.catalog.views() {
        rows.push([
            DATABASE.into(),
            view.header.schema.as_str().into(),
            view.header.name.as_str().into(),
            format!("{};", view_query::current_text(&image.catalog, view)).into(),
            "NONE".into(),
            "NO".into(),
            "NO".into(),
        ]);
    }
    rows
}

/// `information_schema.sequences`, which has none of an identity column.
pub(super) fn sequences(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("sequence_catalog", Text),
        ("sequence_schema", Text),
        ("sequence_name", Text),
        ("data_type", Text),
        ("numeric_precision", Int),
        ("numeric_precision_radix", Int),
        ("numeric_scale", Int),
        ("start_value", Text),
        ("minimum_value", Text),
        ("maximum_value", Text),
        ("increment", Text),
        ("cycle_option", Text),
    ]);
    for sequence in
        image.catalog.sequences().filter(|sequence| !image.catalog.is_identity_sequence(sequence))
    {
        let options = &sequence.options;
        let [_, precision, scale, _] = sizes(PgType::of_column(options.data_type));
        rows.push([
            DATABASE.into(),
            sequence.header.schema.as_str().into(),
            sequence.header.name.as_str().into(),
            options.data_type.to_string().into(),
            precision.map(Value::Int).into(),
            Value::Int(2),
            scale.map(Value::Int).into(),
            options.start.to_string().into(),
            options.min.to_string().into(),
            options.max.to_string().into(),
            options.increment.to_string().into(),
            yes_or_no(options.cycle),
        ]);
    }
    rows
}

/// `information_schema.columns`.
pub(super) fn columns(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("table_catalog", Text),
        ("table_schema", Text),
        ("table_name", Text),
        ("column_name", Text),
        ("ordinal_position", Int),
        ("column_default", Text),
        ("is_nullable", Text),
        ("data_type", Text),
        ("character_maximum_length", Int),
        ("numeric_precision", Int),
        ("numeric_scale", Int),
        ("datetime_precision", Int),
        ("udt_name", Text),
        ("is_identity", Text),
        ("identity_generation", Text),
        ("is_generated", Text),
        ("generation_expression", Text),
    ]);
    for relation in tables_and_views(image) {
        for (at, column) in ColumnDescription::all(relation).into_iter().enumerate() {
            let pg_type = column.pg_type;
            let [length, precision, scale, fraction] =
                sizes(pg_type).map(|size| size.map(Value::Int));
            let entry = catalog().type_entry(pg_type.oid);
            let shown = match entry {
                Some(entry) if entry.category == 'A' => "ARRAY",
                entry => entry.map_or("", |entry| entry.title),
            };
            rows.push([
                DATABASE.into(),
                relation.schema().into(),
                relation.name().into(),
                column.name.into(),
                (at + 1).into(),
                column.default.into(),
                yes_or_no(column.nullable),
                shown.into(),
                length.into(),
                precision.into(),
                scale.into(),
                fraction.into(),
                entry.map_or("", |entry| entry.name).into(),
                yes_or_no(column.identity_always.is_some()),
                column
                    .identity_always
                    .map(|always| if always { "ALWAYS" } else { "BY DEFAULT" })
                    .into(),
                if column.generation_expression.is_some() { "ALWAYS" } else { "NEVER" }.into(),
                column.generation_expression.into(),
            ]);
        }
    }
    rows
}

/// `information_schema.table_constraints`. NOT NULL constraints appear in `columns` only.
pub(super) fn table_constraints(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("constraint_catalog", Text),
        ("constraint_schema", Text),
        ("constraint_name", Text),
        ("table_catalog", Text),
        ("table_schema", Text),
        ("table_name", Text),
        ("constraint_type", Text),
        ("is_deferrable", Text),
        ("initially_deferred", Text),
        ("enforced", Text),
        ("nulls_distinct", Text),
    ]);
    let keys = keys(image)
        .map(|(table, key)| (table, &key.name, if key.primary { "PRIMARY KEY" } else { "UNIQUE" }));
    let checks = checks(image).map(|(table, check)| (table, &check.name, "CHECK"));
    for (table, name, kind) in keys.chain(checks) {
        let [first, second, third] = constraint(table, name);
        rows.push([
            first,
            second,
            third,
            DATABASE.into(),
            table.schema.as_str().into(),
            table.name.as_str().into(),
            kind.into(),
            "NO".into(),
            "NO".into(),
            "YES".into(),
            (kind == "UNIQUE").then_some("YES").into(),
        ]);
    }
    rows
}

/// `information_schema.key_column_usage`.
pub(super) fn key_column_usage(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("constraint_catalog", Text),
        ("constraint_schema", Text),
        ("constraint_name", Text),
        ("table_catalog", Text),
        ("table_schema", Text),
        ("table_name", Text),
        ("column_name", Text),
        ("ordinal_position", Int),
        ("position_in_unique_constraint", Int),
    ]);
    for (table, key) in keys(image) {
        let positions = table.columns.key_positions(key);
        let columns = positions.iter().filter_map(|at| table.columns.columns.get(*at));
        for (at, column) in columns.enumerate() {
            let [first, second, third] = constraint(table, &key.name);
            rows.push([
                first,
                second,
                third,
                DATABASE.into(),
                table.schema.as_str().into(),
                table.name.as_str().into(),
                column.name.as_str().into(),
                (at + 1).into(),
                Value::Null,
            ]);
        }
    }
    rows
}

/// `information_schema.check_constraints`.
pub(super) fn check_constraints(image: &Image) -> Rows {
    let mut rows = Rows::new(&[
        ("constraint_catalog", Text),
        ("constraint_schema", Text),
        ("constraint_name", Text),
        ("check_clause", Text),
    ]);
    for (table, check) in checks(image) {
        let [first, second, third] = constraint(table, &check.name);
        let clause =
            format!("({})", row_expression::current_text(&table.columns, &check.condition));
        rows.push([first, second, third, clause.into()]);
    }
    rows
}

fn tables_and_views(image: &Image) -> impl Iterator<Item = Relation<'_>> {
    image.catalog.relations().filter(|relation| !matches!(relation, Relation::Sequence(_)))
}

fn yes_or_no(is_true: bool) -> Value {
    if is_true { "YES" } else { "NO" }.into()
}

fn checks(image: &Image) -> impl Iterator<Item = (&Table, &CheckConstraint)> {
    image
        .catalog
        .tables()
        .flat_map(|table| table.columns.checks.iter().map(move |check| (table, check)))
}

fn keys(image: &Image) -> impl Iterator<Item = (&Table, &Key)> {
    image.catalog.tables().flat_map(|table| table.columns.keys.iter().map(move |key| (table, key)))
}

/// Catalog, schema and name of a constraint.
fn constraint(table: &Table, name: &str) -> [Value; 3] {
    [DATABASE.into(), table.schema.as_str().into(), name.into()]
}

/// Returns length, precision, scale and fractional digits of seconds.
fn sizes(column: PgType) -> [Option<i64>; 4] {
    let modifier = (column.modifier >= 0).then(|| i64::from(column.modifier));
    match PgType::of(column.oid) {
        PgType::INT2 => [None, Some(16), Some(0), None],
        PgType::INT4 => [None, Some(32), Some(0), None],
        PgType::INT8 => [None, Some(64), Some(0), None],
        PgType::FLOAT4 => [None, Some(24), None, None],
        PgType::FLOAT8 => [None, Some(53), None, None],
        PgType::NUMERIC => {
            let (precision, scale) = column.precision_and_scale().unzip();
            [None, precision.map(i64::from), scale.map(i64::from), None]
        }
        PgType::VARCHAR | PgType::BPCHAR => {
            [modifier.map(|modifier| modifier - i64::from(MODIFIER_HEADER)), None, None, None]
        }
        PgType::DATE => [None, None, None, Some(0)],
        PgType::TIME
        | PgType::TIMETZ
        | PgType::TIMESTAMP
        | PgType::TIMESTAMPTZ
        | PgType::INTERVAL => [None, None, None, modifier.or(Some(6))],
        _ => [None; 4],
    }
}
