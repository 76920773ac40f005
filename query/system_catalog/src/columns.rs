//! The columns of relations, as `pg_catalog` and `information_schema` describe them.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{Catalog, DEFAULT_SCHEMA, Relation, Table, ViewColumn},
};
use hypertide_proto::schema::{Column, Generated};
use hypertide_sql::pg_types::{pg_type::PgType, stored_form::from_stored, time_zone::Zone};

use super::{
    row_expression,
    user_types::{definition_of, value_text},
};

/// Names and types of the columns of every sequence.
pub const SEQUENCE_COLUMNS: [(&str, PgType); 3] =
    [("last_value", PgType::INT8), ("log_cnt", PgType::INT8), ("is_called", PgType::BOOL)];

/// Description of a column.
#[derive(Debug)]
pub struct ColumnDescription<'a> {
    pub name: &'a str,
    /// Type of its values.
    pub pg_type: PgType,
    /// Its declared type, if that is a domain or an array of one.
    pub(crate) domain: Option<PgType>,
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
            domain: None,
            nullable: true,
            default: None,
            generation_expression: None,
            identity_always: None,
        }
    }

    /// Describes all columns of a relation.
    pub fn all(relation: Relation<'a>) -> Vec<Self> {
        let of_view = |column: &'a ViewColumn| {
            Self::plain(
                &column.name,
                PgType::of(column.type_oid).with_modifier(column.type_modifier),
            )
        };
        let mut all: Vec<Self> = match relation {
            Relation::Table(table) => {
                table.columns.columns.iter().map(|column| Self::of_table(table, column)).collect()
            }
            Relation::View(view) => view.query.columns.iter().map(of_view).collect(),
            Relation::Sequence(_) => SEQUENCE_COLUMNS
                .map(|(name, pg_type)| Self { nullable: false, ..Self::plain(name, pg_type) })
                .into(),
        };
        all.iter_mut()
            .zip(column_domains(relation))
            .for_each(|(column, domain)| column.domain = domain);
        all
    }

    /// Returns the type that its definition names.
    pub fn declared_type(&self) -> PgType {
        self.domain.unwrap_or(self.pg_type)
    }

    fn of_table(table: &Table, column: &'a Column) -> Self {
        let plain = Self {
            nullable: column.nullable,
            ..Self::plain(&column.name, PgType::of_column(column.column_type))
        };
        match &column.generated {
            None => {
                // PostgreSQL keeps DEFAULT NULL only where it converts the NULL.
                let is_converted = plain.pg_type.modifier >= 0 || column.domain.is_some();
                let default =
                    column.default.as_deref().filter(|text| is_converted || *text != "NULL");
                Self { default: default.map(shown_default), ..plain }
            }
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

/// Returns the domain of each column of a table or a view.
pub fn column_domains(relation: Relation<'_>) -> Vec<Option<PgType>> {
    match relation {
        Relation::Table(table) => table
            .columns
            .columns
            .iter()
            .map(|column| Some(PgType::of(column.domain.as_ref()?.oid)))
            .collect(),
        Relation::View(view) => {
            view.query.columns.iter().map(|column| column.domain_oid.map(PgType::of)).collect()
        }
        Relation::Sequence(_) => Vec::new(),
    }
}

/// Finds a table with these columns, of which one has a domain with constraints. A row does not tell whose type it has.
pub fn find_domain_table<'c, 'n>(
    catalog: &'c Catalog,
    names: impl Iterator<Item = &'n String> + Clone,
) -> Option<&'c Table> {
    catalog.domains().next()?;
    catalog.tables().find(|table| {
        let columns = &table.columns.columns;
        columns.iter().map(|own| &own.name).eq(names.clone())
            && columns.iter().any(Column::has_domain_rules)
    })
}

/// Writes calls of `nextval` as PostgreSQL does, by which tools recognize a serial column.
pub(super) fn shown_default(default: &str) -> String {
    default
        .replace(&format!("nextval('{DEFAULT_SCHEMA}."), "nextval('")
        .replace("'::REGCLASS)", "'::regclass)")
}

/// Returns the text of the value that a column has in the rows from before it was added; `None` for NULL.
pub(super) fn older_value(image: &Image, column: &Column) -> Option<String> {
    let text = column.older.as_ref()?;
    let column_type = column.column_type;
    let stored = match column_type.to_stored() {
        DataType::Binary if !column_type.is_stored_as_is() => {
            ScalarValue::Binary(Some(text.chars().map(|byte| byte as u8).collect()))
        }
        other => ScalarValue::from(text.as_str()).cast_to(&other).ok()?,
    };
    let value = from_stored(&stored.to_array().ok()?, &column_type.to_arrow()).ok()?;
    let labels = column_type.enum_oid().and_then(|parts| image.catalog.user_type(parts.id));
    let labels =
        labels.map(|own| definition_of(&image.catalog, own, &|own| own.header.name.clone()));
    value_text(&value, labels.as_ref(), Zone::UTC.into())
}
