//! The types that users define, as a session names them, and the statements that create them again.
//!
//! Stored texts name a type with its schema, so that they mean the same in every search path.

pub mod domains;

use std::{collections::BTreeSet, ops::ControlFlow};

use arrow::array::ArrayRef;
use hypertide_meta::{
    Image,
    catalog::{Catalog, Relation, StoredText, Table, TextPlace, TypeAttribute, UserType},
};
use hypertide_proto::schema::{Column, ColumnType};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::{
        io::{
            enum_labels::{to_keys, to_labels},
            type_title,
        },
        quote_identifier, quote_literal,
    },
    parser::{
        definition::{
            routine::type_spans,
            user_type::{cast_types, only_argument, replace_spans},
        },
        parse_expression, table_name,
        tree_walk::{SyntaxTree, walk_expressions},
    },
    pg_types::{
        catalog::{
            catalog as built_in,
            enums::{AttributeDefinition, EnumDefinition},
            format_type,
        },
        composite::anonymous_composite,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
        type_names::{column_type, named_type_or},
    },
    quoting::{qualified, quoted},
};
use sqlparser::{
    ast::{DataType as SqlType, Expr, Function, Spanned as _},
    tokenizer::Span,
};

use super::{
    row_expression::print_name,
    search_path::SearchPath,
    system_tables,
    view_query::{full_name, parse_query},
};

/// The types of a catalog image under a search path.
#[derive(Clone, Copy, Debug)]
pub struct UserTypes<'a> {
    pub image: &'a Image,
    pub path: &'a SearchPath,
}

impl<'a> UserTypes<'a> {
    /// Finds a type; without `schema`, in the search path.
    pub fn find(self, schema: Option<&str>, name: &str) -> Option<&'a UserType> {
        let schemas =
            schema.map_or_else(|| self.path.existing(self.image, false), |schema| vec![schema]);
        schemas.into_iter().find_map(|schema| self.image.catalog.user_type_named(schema, name))
    }

    /// Like [`Self::find`], and finds the array type by the name with an underscore before it.
    pub fn find_oid(self, schema: Option<&str>, name: &str) -> Option<PgType> {
        let array = || Some(self.find(schema, name.strip_prefix('_')?)?.oid(true));
        self.find(schema, name).map(|own| own.oid(false)).or_else(array).map(PgType::of)
    }

    /// Returns the type that has this OID, or whose arrays have it.
    pub fn of_oid(self, pg_type: PgType) -> Option<&'a UserType> {
        let catalog = &self.image.catalog;
        catalog.user_type(pg_type.enum_id()?).filter(|own| own.database == catalog.database_id())
    }

    /// Returns the type of PostgreSQL or of a user that a cast names.
    pub fn named_type(self, sql_type: &SqlType) -> Result<PgType, Error> {
        Ok(named_type_or(sql_type, &|schema, name| self.find_oid(schema, name))?)
    }

    /// Returns a column with the type or the domain of this name.
    pub fn declare_column(self, name: &str, sql_type: &SqlType) -> Result<Column, Error> {
        let column = Column::new(name, self.column_type(sql_type)?);
        Ok(Column {
            domain: self.image.catalog.column_domain(self.named_type(sql_type)?.oid),
            ..column
        })
    }

    /// Like [`Self::named_type`], for the values of a column.
    pub fn column_type(self, sql_type: &SqlType) -> Result<ColumnType, Error> {
        let named = match self.named_type(sql_type) {
            Err(error) if error.state.0 == "42704" && self.names_relation(sql_type) => {
                return Err(Error::unsupported("a column of a relation's row type"));
            }
            named => named?,
        };
        self.check_dimensions(named)?;
        let base = self.base_type(named);
        if self.has_domain_attributes(base) {
            return Err(Error::unsupported(
                "storing a composite type that has a domain as an attribute",
            )
            .with_hint("Give the attribute the base type of the domain."));
        }
        let own =
            self.to_column(base).filter(|_| base == PgType::VARCHAR || named.enum_id().is_some());
        Ok(own.map_or_else(|| column_type(sql_type), Ok)?)
    }

    /// Returns the type of a new column for values of a base type; `None` if columns cannot have it.
    pub fn to_column(self, base: PgType) -> Option<ColumnType> {
        let varchar = ColumnType::UNLIMITED_VARCHAR;
        match base == PgType::VARCHAR && self.image.catalog.cluster_version() >= varchar.since() {
            true => Some(varchar),
            false => base.to_column().filter(|_| !self.has_domain_attributes(base)),
        }
    }

    /// Returns true if a table or a view has this name.
    pub fn has_row_type(self, schema: Option<&str>, name: &str) -> bool {
        schema.or_else(|| self.path.schema_of(self.image, name)).is_some_and(|schema| {
            system_tables::relation_oid(schema, name).is_some()
                || matches!(
                    self.image.catalog.relation_named(schema, name),
                    Some(Relation::Table(_) | Relation::View(_))
                )
        })
    }

    /// Returns true if a type, or that of its elements, is the row type of a table or a view.
    pub fn names_relation(self, sql_type: &SqlType) -> bool {
        let row_type = |schema: Option<&str>, name: &str| {
            self.has_row_type(schema, name).then_some(PgType::RECORD)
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
    pub fn shown_name(self, pg_type: PgType) -> String {
        match self.of_oid(pg_type).filter(|own| self.is_visible(own)) {
            Some(own) => format!("{}{}", quote_identifier(&own.header.name), brackets(pg_type)),
            None if pg_type.enum_id().is_none() => format_type(pg_type),
            None => sql_name(&self.image.catalog, pg_type),
        }
    }

    /// Returns the definition of an enum or a composite type, also for arrays of it; `None` for other types.
    pub fn enum_definition(self, pg_type: PgType) -> Option<EnumDefinition> {
        let own = self.of_oid(pg_type).filter(|own| own.domain().is_none())?;
        Some(definition_of(&self.image.catalog, own, &|own| {
            self.shown_name(PgType::of(own.oid(false)))
        }))
    }

    /// Returns the labels of a column; `None` unless it holds enums.
    pub fn enum_of(self, column: &Column) -> Result<Option<EnumDefinition>, Error> {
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
    pub fn value_text(
        self,
        values: &ArrayRef,
        pg_type: PgType,
        style: TextStyle,
    ) -> Option<String> {
        if pg_type.enum_id().is_none() {
            return first_text(values, pg_type, style);
        }
        value_text(&values.slice(0, 1), self.enum_definition(pg_type).as_ref(), style)
    }

    /// Replaces the placeholders of [`format_type`] in an error.
    pub fn name_types_in(self, mut error: Error) -> Error {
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
    pub fn qualify_expression(self, text: &mut String) -> Result<(), Error> {
        *text = self.qualify(text, &parse_expression(text)?)?;
        Ok(())
    }

    /// Adds their schemas to the types in a text, from which `tree` was parsed.
    pub fn qualify(self, text: &str, tree: &dyn SyntaxTree) -> Result<String, Error> {
        let edits =
            all_cast_types(&self.image.catalog, tree).into_iter().filter_map(|(span, name)| {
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

/// Returns an enum or a composite type with all that its attributes need.
pub(crate) fn definition_of(
    catalog: &Catalog,
    own: &UserType,
    name_of: &dyn Fn(&UserType) -> String,
) -> EnumDefinition {
    let attributes = own.attributes().iter().map(|attribute| {
        let pg_type = PgType::of_column(attribute.column_type);
        let used = pg_type.enum_id().map(|id| catalog.user_type(id).expect("a type in use exists"));
        AttributeDefinition {
            name: attribute.name.clone(),
            pg_type,
            definition: used.map(|used| definition_of(catalog, used, name_of)),
        }
    });
    EnumDefinition {
        id: own.id,
        name: name_of(own),
        labels: own.labels().to_vec(),
        attributes: attributes.collect(),
    }
}

/// Converts the values that a client has sent for a column, if it holds an enum with these labels.
pub fn read_labels(values: ArrayRef, labels: Option<&EnumDefinition>) -> Result<ArrayRef, Error> {
    match labels {
        Some(labels) => Ok(to_keys(labels, &values)?),
        None => Ok(values),
    }
}

/// Returns the text of a single value for a message; `None` for NULL. A value that is newer than `labels` shows its sort key.
pub fn value_text(
    value: &ArrayRef,
    labels: Option<&EnumDefinition>,
    style: TextStyle,
) -> Option<String> {
    let labelled = labels.and_then(|labels| to_labels(labels, value).ok());
    let pg_type = match labels.is_some_and(|own| !own.attributes.is_empty()) {
        true => anonymous_composite(value.data_type().is_nested()),
        false => PgType::UNKNOWN,
    };
    first_text(labelled.as_ref().unwrap_or(value), pg_type, style)
}

fn first_text(values: &ArrayRef, pg_type: PgType, style: TextStyle) -> Option<String> {
    let mut text = Vec::new();
    TextColumn::of_type(&values.slice(0, 1), pg_type, style)
        .write(0, &mut text)
        .then(|| String::from_utf8_lossy(&text).into_owned())
}

/// Returns a name of any type that is valid in every search path.
pub fn sql_name(catalog: &Catalog, pg_type: PgType) -> String {
    match pg_type.enum_id().and_then(|id| catalog.user_type(id)) {
        Some(own) => full_name(&own.header.schema, &own.header.name) + brackets(pg_type),
        None => type_title(pg_type.oid, Some(pg_type.modifier)),
    }
}

/// Like [`sql_name`], for the definition of a column.
pub(crate) fn declared_name(catalog: &Catalog, column_type: ColumnType) -> String {
    match column_type.enum_oid() {
        Some(_) => sql_name(catalog, PgType::of_column(column_type)),
        None => column_type.to_string(),
    }
}

/// Returns the type and the value of a call such as `level('info')`, if a type of the database has that name and no function has.
pub fn call_as_cast<'a>(catalog: &Catalog, call: &'a Function) -> Option<(SqlType, &'a Expr)> {
    let value = catalog.user_types().next().and(only_argument(call))?;
    let (schema, name) = table_name(&call.name).ok()?;
    let is_type = built_in().procedures(&name).is_empty()
        && catalog
            .routines_named(&name)
            .all(|other| schema.as_ref().is_some_and(|own| *own != other.header.schema))
        && catalog.user_types().any(|own| own.header.name == name);
    is_type.then(|| (SqlType::Custom(call.name.clone(), Vec::new()), value))
}

/// Like [`cast_types`], also for the casts that are written as calls.
fn all_cast_types(catalog: &Catalog, tree: &dyn SyntaxTree) -> Vec<(Span, SqlType)> {
    let mut types = cast_types(tree);
    let _: ControlFlow<()> = walk_expressions(tree, |expr| {
        if let Expr::Function(call) = expr {
            types.extend(call_as_cast(catalog, call).map(|(name, _)| (call.name.span(), name)));
        }
        ControlFlow::Continue(())
    });
    types
}

/// Returns the places at which a stored text names a type.
pub fn name_spans(
    catalog: &Catalog,
    stored: &StoredText,
    own: &UserType,
) -> Result<Vec<Span>, Error> {
    let name = full_name(&own.header.schema, &own.header.name);
    let text = &stored.content.text;
    let casts = match stored.place == TextPlace::Query {
        _ if !text.contains(&name) => Vec::new(),
        false if stored.place == TextPlace::RoutineBody => {
            return Ok(type_spans(text, &own.header.schema, &own.header.name)?);
        }
        true => all_cast_types(catalog, &parse_query(text)?),
        false => all_cast_types(catalog, &parse_expression(text)?),
    };
    Ok(casts
        .into_iter()
        .filter(|(_, named)| matches!(named, SqlType::Custom(own, _) if print_name(own.clone()) == name))
        .map(|(span, _)| span)
        .collect())
}

/// Returns true if a stored text names a type, or cannot be parsed.
pub fn may_name(catalog: &Catalog, stored: &StoredText, own: &UserType) -> bool {
    !name_spans(catalog, stored, own).is_ok_and(|spans| spans.is_empty())
}

/// Returns the declared type of an attribute.
pub fn attribute_type(own: &TypeAttribute) -> PgType {
    own.domain.map_or_else(|| PgType::of_column(own.column_type), PgType::of)
}

/// Returns the composite types of the database. Each also is a relation in `pg_class`.
pub(crate) fn composite_types(catalog: &Catalog) -> impl Iterator<Item = &UserType> {
    catalog.user_types().filter(|own| !own.attributes().is_empty())
}

/// Returns the types that the columns of a table have, or that its texts name.
pub fn types_of_table<'a>(
    catalog: &'a Catalog,
    table: &Table,
) -> impl Iterator<Item = &'a UserType> {
    let texts = catalog.stored_texts(table.id);
    let used = catalog.user_types().filter(|own| {
        !own.columns_in(Relation::Table(table)).is_empty()
            || texts.iter().any(|text| may_name(catalog, text, own))
    });
    with_needed_types(catalog, used.collect()).into_iter()
}

/// Returns the types of attributes, or those over which a domain is defined or that its texts name.
pub fn needed_types<'a>(catalog: &'a Catalog, own: &UserType) -> Vec<&'a UserType> {
    let Some(domain) = own.domain() else {
        return own.attribute_types().filter_map(|id| catalog.user_type(id)).collect();
    };
    let texts = catalog.stored_texts(own.id);
    catalog
        .user_types()
        .filter(|other| {
            other.has_oid(domain.base_oid)
                || texts.iter().any(|text| may_name(catalog, text, other))
        })
        .collect()
}

/// Returns types with all that they need, in an order in which they can be created.
pub fn with_needed_types<'a>(catalog: &'a Catalog, types: Vec<&'a UserType>) -> Vec<&'a UserType> {
    let mut pending: Vec<_> = types.into_iter().rev().map(|own| (own, false)).collect();
    let mut visited = BTreeSet::new();
    let mut ordered = Vec::new();
    while let Some((own, is_ready)) = pending.pop() {
        if is_ready {
            ordered.push(own);
        } else if visited.insert(own.id) {
            pending.push((own, true));
            pending.extend(needed_types(catalog, own).into_iter().map(|needed| (needed, false)));
        }
    }
    ordered
}

/// Returns the statements that create a type, unless it exists with the same definition.
pub(super) fn type_statements(catalog: &Catalog, own: &UserType) -> Vec<String> {
    let name = qualified(&own.header.schema, &own.header.name);
    let labels: Vec<String> = own.labels().iter().map(|label| quote_literal(&label.text)).collect();
    let mut statements =
        vec![format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(&own.header.schema))];
    statements.extend(match own.domain() {
        Some(domain) => domains::create_statements(catalog, own, domain),
        None if !own.attributes().is_empty() => {
            let attributes = own.attributes().iter().map(|own| {
                let type_name = match own.domain {
                    Some(oid) => sql_name(catalog, PgType::of(oid)),
                    None => declared_name(catalog, own.column_type),
                };
                format!("{} {type_name}", quoted(&own.name))
            });
            let attributes = attributes.collect::<Vec<_>>().join(", ");
            vec![format!("CREATE TYPE IF NOT EXISTS {name} AS ({attributes})")]
        }
        None => vec![format!("CREATE TYPE IF NOT EXISTS {name} AS ENUM ({})", labels.join(", "))],
    });
    statements.extend(
        own.comment.iter().map(|text| format!("COMMENT ON TYPE {name} IS {}", quote_literal(text))),
    );
    statements
}

fn brackets(pg_type: PgType) -> &'static str {
    built_in().element_of(pg_type).map_or("", |_| "[]")
}
