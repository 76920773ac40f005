//! The types that users define, as a session names them, and the statements that create them again.
//!
//! Stored texts name a type with its schema, so that they mean the same in every search path.

use arrow::array::ArrayRef;
use hypertide_meta::{
    Image,
    catalog::{Catalog, Relation, StoredText, Table, TextPlace, UserType},
};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_sql::{
    functions::{quote_identifier, quote_literal},
    parser::{
        definition::user_type::{cast_types, replace_spans},
        parse_expression,
        tree_walk::SyntaxTree,
    },
    pg_types::{
        catalog::{catalog as built_in, enums::EnumDefinition, format_type},
        pg_type::PgType,
        text_output::{TextStyle, write_text},
        type_names::{column_type, named_type_or},
    },
};
use sqlparser::{ast::DataType as SqlType, tokenizer::Span};

use super::{
    row_expression::print_name,
    search_path::SearchPath,
    table_ddl::{qualified, quoted},
    view_query::{full_name, parse_query},
};
use crate::Error;

/// The types of a catalog image under a search path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UserTypes<'a> {
    pub(crate) image: &'a Image,
    pub(crate) path: &'a SearchPath,
}

impl<'a> UserTypes<'a> {
    /// Finds a type; without `schema`, in the search path.
    pub(crate) fn find(self, schema: Option<&str>, name: &str) -> Option<&'a UserType> {
        let schemas =
            schema.map_or_else(|| self.path.existing(self.image, false), |schema| vec![schema]);
        schemas.into_iter().find_map(|schema| self.image.catalog.user_type_named(schema, name))
    }

    /// Like [`Self::find`], and finds the array type by the name with an underscore before it.
    pub(crate) fn find_oid(self, schema: Option<&str>, name: &str) -> Option<PgType> {
        let array = || Some(self.find(schema, name.strip_prefix('_')?)?.oid(true));
        self.find(schema, name).map(|own| own.oid(false)).or_else(array).map(PgType::of)
    }

    /// Returns the type that has this OID, or whose arrays have it.
    pub(crate) fn of_oid(self, pg_type: PgType) -> Option<&'a UserType> {
        let catalog = &self.image.catalog;
        catalog.user_type(pg_type.enum_id()?).filter(|own| own.database == catalog.database_id())
    }

    /// Returns the type of PostgreSQL or of a user that a cast names.
    pub(crate) fn named_type(self, sql_type: &SqlType) -> Result<PgType, Error> {
        Ok(named_type_or(sql_type, &|schema, name| self.find_oid(schema, name))?)
    }

    /// Like [`Self::named_type`], for the definition of a column.
    pub(crate) fn column_type(self, sql_type: &SqlType) -> Result<ColumnType, Error> {
        let named = match self.named_type(sql_type) {
            Err(error) if error.state.0 == "42704" && self.names_relation(sql_type) => {
                return Err(Error::unsupported("a column of a composite type"));
            }
            named => named?,
        };
        let varchar = ColumnType::UNLIMITED_VARCHAR;
        if named == PgType::VARCHAR && self.image.catalog.cluster_version() >= varchar.since() {
            return Ok(varchar);
        }
        let own = named.to_column().filter(|own| own.enum_oid().is_some());
        Ok(own.map_or_else(|| column_type(sql_type), Ok)?)
    }

    fn names_relation(self, sql_type: &SqlType) -> bool {
        let row_type = |schema: Option<&str>, name: &str| {
            let schema = schema.or_else(|| self.path.schema_of(self.image, name))?;
            self.image.catalog.relation_named(schema, name).map(|_| PgType::RECORD)
        };
        named_type_or(sql_type, &row_type).is_ok()
    }

    /// Returns true if the name of a type alone finds it.
    pub(crate) fn is_visible(self, own: &UserType) -> bool {
        let name = &own.header.name;
        built_in().type_named(name).is_none()
            && self.find(None, name).is_some_and(|found| found.id == own.id)
    }

    /// Returns the name of any type, with its schema if it needs one.
    pub(crate) fn shown_name(self, pg_type: PgType) -> String {
        match self.of_oid(pg_type).filter(|own| self.is_visible(own)) {
            Some(own) => format!("{}{}", quote_identifier(&own.header.name), brackets(pg_type)),
            None => sql_name(&self.image.catalog, pg_type),
        }
    }

    /// Returns the labels of an enum, also for arrays of it; `None` for other types.
    pub(crate) fn enum_definition(self, pg_type: PgType) -> Option<EnumDefinition> {
        let own = self.of_oid(pg_type)?;
        let name = self.shown_name(PgType::of(own.oid(false)));
        Some(EnumDefinition { id: own.id, name, labels: own.labels().to_vec() })
    }

    /// Returns the labels of a column; `None` unless it holds enums.
    pub(crate) fn enum_of(self, column: &Column) -> Result<Option<EnumDefinition>, Error> {
        let pg_type = PgType::of_column(column.column_type);
        let missing = || {
            Error::of(
                "40001",
                format_args!("the type of column \"{}\" is newer than the snapshot", column.name),
            )
        };
        pg_type.enum_id().map(|_| self.enum_definition(pg_type).ok_or_else(missing)).transpose()
    }

    /// Returns the text of the first value, with the labels of enums; `None` for NULL.
    pub(crate) fn value_text(
        self,
        values: &ArrayRef,
        pg_type: PgType,
        style: TextStyle,
    ) -> Option<String> {
        value_text(&values.slice(0, 1), self.enum_definition(pg_type).as_ref(), style)
    }

    /// Replaces the placeholders of [`format_type`] in an error.
    pub(crate) fn name_types_in(self, mut error: Error) -> Error {
        let hypertide_sql::Error { message, detail, hint, .. } = &mut *error;
        for text in
            [message].into_iter().chain(detail).chain(hint).filter(|text| text.contains('#'))
        {
            for pg_type in self.image.catalog.user_types().map(|own| PgType::of(own.oid(false))) {
                let placeholder = format_type(pg_type);
                if text.contains(&placeholder) {
                    *text = text.replace(&placeholder, &self.shown_name(pg_type));
                }
            }
        }
        error
    }

    /// Adds their schemas to the types in an expression that is about to be stored.
    pub(crate) fn qualify_expression(self, text: &mut String) -> Result<(), Error> {
        *text = self.qualify(text, &parse_expression(text)?)?;
        Ok(())
    }

    /// Adds their schemas to the types in a text, from which `tree` was parsed.
    pub(crate) fn qualify(self, text: &str, tree: &dyn SyntaxTree) -> Result<String, Error> {
        let edits = cast_types(tree).into_iter().filter_map(|(span, name)| {
            let found = self.named_type(&name).ok().filter(|own| own.enum_id().is_some())?;
            let full = sql_name(&self.image.catalog, found);
            Some(match span == Span::empty() {
                true => Err(Error::unsupported(format_args!(
                    "storing a cast to {full} without its schema"
                ))),
                false => Ok((span, full)),
            })
        });
        Ok(replace_spans(text, edits.collect::<Result<_, _>>()?))
    }
}

/// Converts the values that a client has sent for a column, if it holds an enum with these labels.
pub(crate) fn read_labels(
    values: ArrayRef,
    labels: Option<&EnumDefinition>,
) -> Result<ArrayRef, Error> {
    match labels {
        Some(labels) => Ok(labels.to_keys(&values)?),
        None => Ok(values),
    }
}

/// Returns the text of a single value for a message; `None` for NULL. A value that is newer than `labels` shows its sort key.
pub(crate) fn value_text(
    value: &ArrayRef,
    labels: Option<&EnumDefinition>,
    style: TextStyle,
) -> Option<String> {
    let labelled = labels.and_then(|labels| labels.to_labels(value).ok());
    let mut text = Vec::new();
    write_text(labelled.as_ref().unwrap_or(value), 0, style, &mut text)
        .then(|| String::from_utf8_lossy(&text).into_owned())
}

/// Returns a name of any type that is valid in every search path.
pub(crate) fn sql_name(catalog: &Catalog, pg_type: PgType) -> String {
    match pg_type.enum_id().and_then(|id| catalog.user_type(id)) {
        Some(own) => full_name(&own.header.schema, &own.header.name) + brackets(pg_type),
        None => format_type(pg_type),
    }
}

/// Like [`sql_name`], for the definition of a column.
pub(crate) fn declared_name(catalog: &Catalog, column_type: ColumnType) -> String {
    match column_type.enum_oid() {
        Some(_) => sql_name(catalog, PgType::of_column(column_type)),
        None => column_type.to_string(),
    }
}

/// Returns the places at which a stored text names a type.
pub(crate) fn name_spans(stored: &StoredText, own: &UserType) -> Result<Vec<Span>, Error> {
    let name = full_name(&own.header.schema, &own.header.name);
    let text = &stored.content.text;
    let casts = match stored.place == TextPlace::Query {
        _ if !text.contains(&name) => Vec::new(),
        true => cast_types(&parse_query(text)?),
        false => cast_types(&parse_expression(text)?),
    };
    Ok(casts
        .into_iter()
        .filter(|(_, named)| matches!(named, SqlType::Custom(own, _) if print_name(own.clone()) == name))
        .map(|(span, _)| span)
        .collect())
}

/// Returns true if a stored text names a type, or cannot be parsed.
pub(super) fn may_name(stored: &StoredText, own: &UserType) -> bool {
    !name_spans(stored, own).is_ok_and(|spans| spans.is_empty())
}

/// Returns the types that the columns of a table have, or that its texts name.
pub(crate) fn types_of_table<'a>(
    catalog: &'a Catalog,
    table: &Table,
) -> impl Iterator<Item = &'a UserType> {
    let texts = catalog.stored_texts(table.id);
    catalog.user_types().filter(move |own| {
        !own.columns_in(Relation::Table(table)).is_empty()
            || texts.iter().any(|text| may_name(text, own))
    })
}

/// Returns the statements that create a type, unless it exists with the same labels.
pub(super) fn type_statements(own: &UserType) -> Vec<String> {
    let name = qualified(&own.header.schema, &own.header.name);
    let labels: Vec<String> = own.labels().iter().map(|label| quote_literal(&label.text)).collect();
    let mut statements = vec![
        format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(&own.header.schema)),
        format!("CREATE TYPE IF NOT EXISTS {name} AS ENUM ({})", labels.join(", ")),
    ];
    statements.extend(
        own.comment.iter().map(|text| format!("COMMENT ON TYPE {name} IS {}", quote_literal(text))),
    );
    statements
}

fn brackets(pg_type: PgType) -> &'static str {
    built_in().element_of(pg_type).map_or("", |_| "[]")
}
