//! The columns of relations, as `pg_catalog` and `information_schema` describe them.

use hypertide_meta::catalog::{DEFAULT_SCHEMA, Relation, Table, ViewColumn};
use hypertide_proto::schema::{Column, Generated};
use hypertide_sql::pg_types::pg_type::PgType;

use super::row_expression;

/// Names and types of the columns of every sequence.
pub(crate) const SEQUENCE_COLUMNS: [(&str, PgType); 3] =
    [("last_value", PgType::INT8), ("log_cnt", PgType::INT8), ("is_called", PgType::BOOL)];

/// Description of a column.
#[derive(Debug)]
pub(crate) struct ColumnDescription<'a> {
    pub(crate) name: &'a str,
    pub(crate) pg_type: PgType,
    pub(super) nullable: bool,
    /// Text of the default. An identity column shows none.
    pub(super) default: Option<String>,
    /// Text of the expression of a generated column.
    pub(super) generation_expression: Option<String>,
    /// True for GENERATED ALWAYS AS IDENTITY, false for BY DEFAULT, and `None` for other columns.
    pub(super) identity_always: Option<bool>,
}

impl<'a> ColumnDescription<'a> {
    /// Describes a column that has only a name and a type.
    pub(super) const fn plain(name: &'a str, pg_type: PgType) -> Self {
        Self {
            name,
            pg_type,
            nullable: true,
            default: None,
            generation_expression: None,
            identity_always: None,
        }
    }

    /// Describes all columns of a relation.
    pub(crate) fn all(relation: Relation<'a>) -> Vec<Self> {
        let of_view = |column: &'a ViewColumn| {
            Self::plain(
                &column.name,
                PgType::of(column.type_oid).with_modifier(column.type_modifier),
            )
        };
        match relation {
            Relation::Table(table) => {
                table.columns.columns.iter().map(|column| Self::of_table(table, column)).collect()
            }
            Relation::View(view) => view.query.columns.iter().map(of_view).collect(),
            Relation::Sequence(_) => SEQUENCE_COLUMNS
                .map(|(name, pg_type)| Self { nullable: false, ..Self::plain(name, pg_type) })
                .into(),
        }
    }

    fn of_table(table: &Table, column: &'a Column) -> Self {
        let plain = Self {
            nullable: column.nullable,
            ..Self::plain(&column.name, PgType::of_column(column.column_type))
        };
        match &column.generated {
            None => Self { default: column.default.as_deref().map(shown_default), ..plain },
            Some(Generated::Identity { always }) => {
                Self { identity_always: Some(*always), ..plain }
            }
            Some(Generated::Stored(value)) => Self {
                generation_expression: Some(row_expression::current_text(&table.columns, value)),
                ..plain
            },
        }
    }
}

/// Writes calls of `nextval` as PostgreSQL does, by which tools recognize a serial column.
fn shown_default(default: &str) -> String {
    default
        .replace(&format!("nextval('{DEFAULT_SCHEMA}."), "nextval('")
        .replace("'::REGCLASS)", "'::regclass)")
}
