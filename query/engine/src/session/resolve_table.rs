//! Finds relations by name, and parses the defaults of their columns.

use std::{ops::ControlFlow, sync::Arc};

use hypertide_meta::{
    Image,
    catalog::{Catalog, Reject, Relation, RelationHeader, Sequence, Table},
};
use hypertide_planner::catalog_function::lock_calls::is_lock_function;
use hypertide_proto::{ids::TableId, schema::Column};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::{
    binder::schema::TableDefinition,
    parser::{
        self, parse_expression,
        tree_walk::{walk_expressions, walk_expressions_mut},
    },
};
use hypertide_system_catalog::{
    chunk_relations::ChunkRelation,
    search_path::{SearchPath, is_system, schema_exists},
};
use sqlparser::{
    ast::{
        DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName,
        ObjectNamePart, Value, ValueWithSpan,
    },
    tokenizer::Span,
};

use super::Frame;

/// Functions that may return another value at every call.
const VOLATILE: [&str; 17] = [
    "gen_random_bytes",
    "gen_salt",
    "uuid_generate_v1",
    "uuid_generate_v1mc",
    "generate_uuidv7",
    "to_uuidv7",
    "random",
    "gen_random_uuid",
    "uuid",
    "uuid_generate_v4",
    "uuidv4",
    "uuidv7",
    "clock_timestamp",
    "nextval",
    "setval",
    "currval",
    "lastval",
];

/// Splits the name of a relation into its schema and its own name. Refuses one that begins with another database.
pub(crate) fn split_name(
    image: &Image,
    name: &ObjectName,
) -> Result<(Option<String>, String), Error> {
    if let [ObjectNamePart::Identifier(first), _, _] = name.0.as_slice()
        && image.catalog.is_other_database(&parser::fold(first))
    {
        let message = format_args!("cross-database references are not implemented: \"{name}\"");
        return Err(Error::of("0A000", message));
    }
    Ok(parser::table_name(name)?)
}

impl Frame {
    /// Like [`split_name`], for the text of a `regclass`.
    pub(crate) fn split_regclass(&self, text: &str) -> Result<(Option<String>, String), Error> {
        split_name(&self.snapshot.image, &parser::parse_name(text)?)
    }
}

/// Finds the table that a statement names. A name without a schema is looked up in the search path.
pub(crate) fn find(
    image: &Image,
    name: &ObjectName,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    let (schema, table) = split_name(image, name)?;
    find_named(image, schema.as_deref(), &table, path)
}

/// Finds the table to which a statement adds rows, if its role may do so.
pub(crate) fn find_writable(frame: &Frame, name: &ObjectName) -> Result<Arc<Table>, Error> {
    let table = find(&frame.snapshot.image, name, &frame.path)?;
    check_writable(frame, Right::Insert, &table)?;
    Ok(for_writers(table))
}

/// Refuses to change the rows of a table without the right, or if only refreshes write them.
pub(crate) fn check_writable(frame: &Frame, right: Right, table: &Table) -> Result<(), Error> {
    frame.rights.check(right, Object::Table(table))?;
    match table.materialized {
        Some(_) => Err(unchangeable_view(&table.name)),
        None => refuse_store(&frame.snapshot.image.catalog, table.id),
    }
}

/// Refuses a user's change of the rows or columns of a table that is the store of a continuous aggregate.
pub(crate) fn refuse_store(catalog: &Catalog, table: TableId) -> Result<(), Error> {
    catalog.cagg_stored_in(table).map_or(Ok(()), |cagg| {
        let name = &cagg.view.header.name;
        Err(Error::of(
            "0A000",
            format_args!("cannot change the store of continuous aggregate \"{name}\""),
        ))
    })
}

fn unchangeable_view(name: &str) -> Error {
    Error::of("42809", format_args!("cannot change materialized view \"{name}\""))
}

/// Returns a table with all constraints that new rows must satisfy.
pub(crate) fn for_writers(table: Arc<Table>) -> Arc<Table> {
    Arc::new(Arc::unwrap_or_clone(table).for_writers())
}

/// Finds a table by its schema and name.
pub(crate) fn find_named(
    image: &Image,
    schema: Option<&str>,
    table: &str,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    match relation_named(image, schema, table, path)? {
        Relation::Table(table) => Ok(Arc::new(table.clone())),
        other => Err(Error::wrong_kind(other.name(), "table")),
    }
}

/// Like [`find_named`], but the name of a continuous aggregate stands for its store.
pub(crate) fn find_with_chunks(
    image: &Image,
    schema: Option<&str>,
    name: &str,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    let cagg = image.catalog.cagg(relation_named(image, schema, name, path)?.id());
    match cagg.and_then(|found| image.catalog.table(found.cagg.store)) {
        Some(store) => Ok(Arc::new(store.clone())),
        None => find_named(image, schema, name, path),
    }
}

/// Finds the table of an INSERT, UPDATE, DELETE or MERGE.
pub(crate) fn find_changed(
    image: &Image,
    schema: Option<&str>,
    table: &str,
    path: &SearchPath,
) -> Result<Arc<Table>, Error> {
    find_named(image, schema, table, path).map_err(|error| {
        match relation_named(image, schema, table, path) {
            Ok(Relation::View(view)) if view.cagg.is_some() => unchangeable_view(table),
            Ok(Relation::View(_)) => Error::unsupported("changing rows through a view"),
            _ => error,
        }
    })
}

/// Finds a table whose rows a query locks. As in PostgreSQL, that takes the right to change them.
pub(crate) fn find_lockable(frame: &Frame, table: &TableDefinition) -> Result<Table, Error> {
    let TableDefinition { schema, name, .. } = table;
    let wrong_kind =
        |kind| Error::of("42809", format_args!("cannot lock rows in {kind} \"{name}\""));
    match frame.snapshot.image.catalog.relation_named(schema, name) {
        Some(Relation::Table(table)) if table.materialized.is_none() => {
            check_writable(frame, Right::Update, table)?;
            Ok(table.clone().for_writers())
        }
        Some(Relation::Table(_) | Relation::View(_)) => Err(wrong_kind("materialized view")),
        Some(Relation::Sequence(_)) => Err(wrong_kind("sequence")),
        None => Err(Error::unsupported(format_args!("locking rows in relation \"{name}\""))),
    }
}

/// Finds the table, view or sequence that a statement names.
pub(crate) fn find_relation<'a>(
    image: &'a Image,
    name: &ObjectName,
    path: &SearchPath,
) -> Result<Relation<'a>, Error> {
    let (schema, name) = split_name(image, name)?;
    relation_named(image, schema.as_deref(), &name, path)
}

/// Finds a table, view or sequence by its schema and name.
pub(crate) fn relation_named<'a>(
    image: &'a Image,
    schema: Option<&str>,
    name: &str,
    path: &SearchPath,
) -> Result<Relation<'a>, Error> {
    let found = schema.or_else(|| path.schema_of(image, name));
    if found.is_some_and(|schema| is_system(schema, name)) {
        let message = format_args!("permission denied: \"{name}\" is a system catalog");
        return Err(Error::of("42501", message));
    }
    let shown = || schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}.{name}"));
    found.and_then(|schema| image.catalog.relation_named(schema, name)).ok_or_else(|| match schema
        .and_then(|schema| ChunkRelation::named(&image.catalog, schema, name))
    {
        Some(found) => Error::unsupported(format_args!("this use of chunk \"{name}\"")).with_hint(
            format_args!(
                "Name its hypertable \"{}\". drop_chunks removes chunks.",
                found.table.name
            ),
        ),
        None => Error::no_relation(&shown()),
    })
}

/// Returns the name and the owner of a new relation. Without a schema, it gets the first of the search path that exists.
pub(crate) fn new_header(frame: &Frame, name: &ObjectName) -> Result<RelationHeader, Error> {
    let (schema, name) = split_name(&frame.snapshot.image, name)?;
    let first = || frame.path.creation_schema(&frame.snapshot.image).map(str::to_owned);
    let schema = schema.or_else(first).ok_or_else(|| {
        Error::of("3F000", "no schema has been selected to create in")
            .with_hint("Create a schema of the search path with CREATE SCHEMA.")
    })?;
    if ["pg_catalog", "information_schema", "timescaledb_information"].contains(&schema.as_str()) {
        return Err(Error::of("42501", format_args!("permission denied for schema {schema}")));
    }
    // Only superusers create a schema by naming it.
    if !frame.rights.is_superuser() && !schema_exists(&frame.snapshot.image, &schema) {
        return Err(Reject::UnknownSchema(schema).into());
    }
    frame.rights.check(Right::Create, Object::Schema(&schema))?;
    Ok(RelationHeader { schema, name, owner: frame.rights.name().to_owned() })
}

/// Parses the default of a column. Its parts have no positions, since errors would refer to the text of the statement.
pub(crate) fn default_of(column: &Column) -> Result<Option<Expr>, Error> {
    let Some(default) = column.effective_default() else { return Ok(None) };
    let mut default = parse_expression(default)?;
    let _ = walk_expressions_mut(&mut default, |expr| {
        match expr {
            Expr::Identifier(name) => name.span = Span::empty(),
            Expr::CompoundIdentifier(names) => {
                names.iter_mut().for_each(|name| name.span = Span::empty());
            }
            Expr::Value(value) => value.span = Span::empty(),
            Expr::TypedString(typed) => typed.value.span = Span::empty(),
            Expr::Function(function) => {
                for part in &mut function.name.0 {
                    if let ObjectNamePart::Identifier(name) = part {
                        name.span = Span::empty();
                    }
                }
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(Some(default))
}

/// Returns the name in a call `nextval('name')` or `nextval('name'::regclass)`; `None` for other expressions.
pub(crate) fn sequence_name(expr: &Expr) -> Option<&str> {
    let Expr::Function(Function { name, args: FunctionArguments::List(arguments), .. }) = expr
    else {
        return None;
    };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = arguments.args.as_slice() else {
        return None;
    };
    let literal = match argument {
        Expr::Cast { expr, data_type: DataType::Regclass, .. } => expr,
        other => other,
    };
    match literal {
        Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. })
            if parser::table_name(name).is_ok_and(|(_, name)| name == "nextval") =>
        {
            Some(text)
        }
        _ => None,
    }
}

/// Returns the sequence of a default that is nothing but a call of `nextval`. Its values need no plan.
pub(crate) fn called_sequence<'a>(frame: &'a Frame, default: &Expr) -> Option<&'a Sequence> {
    let (schema, name) = parser::regclass(sequence_name(default)?).ok()?;
    match frame.snapshot.image.catalog.relation_named(&schema?, &name)? {
        Relation::Sequence(sequence) => Some(sequence),
        Relation::Table(_) | Relation::View(_) => None,
    }
}

/// Returns the first volatile function that an expression calls. Its value may differ for every row.
pub(crate) fn volatile_function(expr: &Expr) -> Option<String> {
    let found = walk_expressions(expr, |expr| {
        let Expr::Function(Function { name, .. }) = expr else {
            return ControlFlow::Continue(());
        };
        let name = parser::table_name(name).map_or_else(|_| String::new(), |(_, name)| name);
        match VOLATILE.contains(&name.as_str()) || is_lock_function(&name) {
            true => ControlFlow::Break(name),
            false => ControlFlow::Continue(()),
        }
    });
    found.break_value()
}
