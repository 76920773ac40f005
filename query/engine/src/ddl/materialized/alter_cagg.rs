//! Changes the options of a continuous aggregate, and adds columns to it.

use std::ops::ControlFlow;

use hypertide_meta::catalog::{
    CaggChange, CaggView, OrderBy, Reject, RelationChange, Table, ViewQuery,
};
use hypertide_planner::cagg::closed_rows::closed_position;
use hypertide_proto::schema::{Column, ColumnType, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        definition::{CreateView, materialized_view::AddedAggregate, view_text::with_select_item},
        parse_expression, table_name,
        table_options::NamedOption,
        tree_walk::walk_expressions_mut,
    },
    pg_types::catalog::{ProcedureKind, catalog},
    quoting::quoted,
};
use hypertide_system_catalog::{
    row_expression::print_expression,
    view_query::{current_text, parse_query},
};
use sqlparser::ast::{BinaryOperator, Expr, Ident};

use super::view_options::UnreadOptions;
use crate::{
    Session, caggs,
    caggs::CaggLayout,
    ddl::{
        propose_change, table_options,
        table_options::{
            column_lists::{check_sparse_indexes, order_columns, segment_columns},
            given_options::{GivenOptions, OwnOption},
        },
        view::define_query,
    },
    session::Frame,
    statements::transaction::AtomicStatement,
};

/// Options that only CREATE takes.
const FIXED_OPTIONS: [&str; 3] =
    ["timescaledb.continuous", "timescaledb.create_group_indexes", "timescaledb.finalized"];

/// Sets or resets options, all or none. All but `materialized_only` are options of the store.
pub(super) async fn set_options(
    session: &mut Session,
    frame: &Frame,
    cagg: CaggView<'_>,
    options: &[NamedOption],
    reset: bool,
) -> Result<(), Error> {
    let mut unread = UnreadOptions(options.to_vec());
    for name in FIXED_OPTIONS {
        if unread.take(name)?.is_some() {
            return Err(Error::of(
                "0A000",
                format_args!("cannot alter option {name} of a continuous aggregate"),
            ));
        }
    }
    let materialized_only = unread.take_flag("timescaledb.materialized_only")?;
    let store = store_of(frame, cagg);
    let mut given = GivenOptions::of_alter(&unread.0)?;
    if !reset && !given.own.is_empty() {
        let text = current_text(&frame.snapshot.image.catalog, cagg.view);
        let layout = caggs::define(frame, &ViewQuery { text, ..cagg.view.query.clone() }).await?;
        rename_to_stored(session, &mut given, cagg, store, &layout)?;
        unread.0 =
            given.own.into_iter().map(|(option, value)| (option.to_string(), value)).collect();
    }
    let statement =
        AtomicStatement::begin(session, materialized_only.is_some() && !unread.0.is_empty());
    let result = async {
        if let Some(value) = materialized_only {
            let change =
                CaggChange::SetMaterializedOnly { view: cagg.view.id, value: value && !reset };
            propose_change(session, RelationChange::Cagg(change)).await?;
        }
        table_options::apply(session, store, &unread.0, reset).await
    };
    let result = Box::pin(result).await;
    statement.end(session, result).await
}

/// Replaces the view's columns in options by those of the store. Compression without a layout is segmented by the keys.
fn rename_to_stored(
    session: &mut Session,
    given: &mut GivenOptions,
    cagg: CaggView<'_>,
    store: &Table,
    layout: &CaggLayout,
) -> Result<(), Error> {
    let columns = &cagg.view.query.columns;
    // The parsers look only at the names of the columns.
    let named = columns.iter().map(|column| Column::new(&column.name, ColumnType::Text));
    let view = Table { columns: TableSchema::of(named.collect()), ..store.clone() };
    let mut stored_name = |name: &str| {
        let (_, stored) =
            columns.iter().zip(&layout.stored_as).find(|(column, _)| column.name == name)?;
        if stored.is_none() {
            let message = format!(
                "compression ignores column \"{name}\": it is computed when the view is read"
            );
            session.notice("WARNING", "01000", message);
        }
        stored.as_deref().map(quoted)
    };
    let is_new = store.hypertable().is_some_and(|made| made.compression.is_none());
    if let Some(text) = given.text(OwnOption::SegmentBy) {
        let names: Vec<_> =
            segment_columns(text, &view)?.iter().filter_map(|name| stored_name(name)).collect();
        given.own.insert(OwnOption::SegmentBy, Some(names.join(", ")));
    } else if is_new
        && !given.has(OwnOption::OrderBy)
        && given.flag(OwnOption::Compress)? == Some(true)
    {
        given.own.insert(OwnOption::SegmentBy, Some(layout.key_columns.join(", ")));
    }
    if let Some(text) = given.text(OwnOption::OrderBy) {
        let item = |OrderBy { column, descending, nulls_first }| {
            let direction = if descending { "DESC" } else { "ASC" };
            let nulls = if nulls_first { "FIRST" } else { "LAST" };
            Some(format!("{} {direction} NULLS {nulls}", stored_name(&column)?))
        };
        let items: Vec<_> = order_columns(text, &view)?.into_iter().filter_map(item).collect();
        given.own.insert(OwnOption::OrderBy, Some(items.join(", ")));
    }
    if let Some(text) = given.text(OwnOption::SparseIndex) {
        check_sparse_indexes(text, &view)?;
        given.own.insert(OwnOption::SparseIndex, None);
    }
    Ok(())
}

/// Adds an aggregate to the select list. `added` was parsed from `sql`.
pub(super) async fn add_column(
    session: &mut Session,
    frame: &Frame,
    cagg: CaggView<'_>,
    added: &AddedAggregate,
    sql: &str,
) -> Result<(), Error> {
    if cagg.view.query.columns.iter().any(|column| column.name == added.name) {
        let error = Error::from(Reject::ColumnExists {
            table: cagg.view.header.name.clone(),
            column: added.name.clone(),
        });
        if !added.if_not_exists {
            return Err(error);
        }
        session.notice("NOTICE", error.state.0, format_args!("{}, skipping", error.message));
        return Ok(());
    }
    let expression =
        sql.get(added.expression_bytes.clone()).expect("the parser has found these bytes");
    let (mut query, mut store_columns) = define_column(frame, cagg, added, expression).await?;
    // Partials that hold dropped chunks must not meet others that lack them.
    let may_mix = !cagg.cagg.dropped.is_empty()
        && (!store_columns.is_empty() || cagg.cagg.history.has_late_columns);
    if may_mix && let Some(apart) = with_own_partials(expression, query.columns.len())? {
        (query, store_columns) = define_column(frame, cagg, added, &apart).await?;
    }
    let change = CaggChange::AddColumns { view: cagg.view.id, query, store_columns };
    propose_change(session, RelationChange::Cagg(change)).await?;
    Box::pin(caggs::called_functions::record_calls(session)).await
}

/// Gives the aggregates of an expression a filter that all rows pass and no other column has; `None` if it has only one.
fn with_own_partials(expression: &str, number: usize) -> Result<Option<String>, Error> {
    let always = parse_expression(&format!("{number} = {number}"))?;
    let mut expression = parse_expression(expression)?;
    let mut count = 0;
    let _ = walk_expressions_mut(&mut expression, |part| {
        if let Expr::Function(call) = part
            && let Ok((_, name)) = table_name(&call.name)
            && catalog().procedures(&name).iter().any(|own| own.kind == ProcedureKind::Aggregate)
        {
            count += 1;
            let right = Box::new(always.clone());
            call.filter = Some(match call.filter.take() {
                Some(own) => Box::new(Expr::BinaryOp {
                    left: Box::new(Expr::Nested(own)),
                    op: BinaryOperator::And,
                    right,
                }),
                None => right,
            });
        }
        ControlFlow::<()>::Continue(())
    });
    Ok((count > 1).then(|| print_expression(expression)))
}

/// Returns the query with a further column, and the columns that the store needs for it.
async fn define_column(
    frame: &Frame,
    cagg: CaggView<'_>,
    added: &AddedAggregate,
    expression: &str,
) -> Result<(ViewQuery, Vec<Column>), Error> {
    let query =
        extend_query(frame, cagg, added, expression).await.map_err(Error::without_position)?;
    let layout = caggs::define(frame, &query).await.map_err(Error::without_position)?;
    // The continuous aggregates above have folded the rows as they were.
    if layout.returns_sets {
        return Err(cannot_add("would then have a set-returning function"));
    }
    let mut old = store_of(frame, cagg).columns.columns.clone();
    old.retain(|column| closed_position(column).is_none());
    let new = layout.columns.columns.strip_prefix(old.as_slice());
    let new = new.filter(|_| layout.incremental == cagg.cagg.incremental);
    let store_columns =
        new.ok_or_else(|| cannot_add("would then be stored in another form"))?.to_vec();
    Ok((query, store_columns))
}

async fn extend_query(
    frame: &Frame,
    cagg: CaggView<'_>,
    added: &AddedAggregate,
    expression: &str,
) -> Result<ViewQuery, Error> {
    let old_text = current_text(&frame.snapshot.image.catalog, cagg.view);
    let old_query = parse_query(&old_text)?;
    // The text then reads its source through a subquery with the old names, in which the new expression would be misread.
    caggs::check_syntax(&old_query).map_err(|_| cannot_add("reads renamed columns"))?;
    let item = format!("CAST({expression} AS {}) AS {}", added.data_type, quoted(&added.name));
    let text = with_select_item(&old_text, &item)?;
    let view = CreateView {
        name: vec![Ident::with_quote('"', &cagg.view.header.name)].into(),
        or_replace: true,
        columns: cagg.view.query.columns.iter().map(|column| column.name.clone()).collect(),
        query: Box::new(parse_query(&text)?),
        query_bytes: 0..text.len(),
        has_check_option: false,
        options: Vec::new(),
    };
    caggs::check_syntax(&view.query)?;
    define_query(frame, &view, &text).await
}

fn cannot_add(reason: &str) -> Error {
    Error::of(
        "0A000",
        format_args!("cannot add this column to a continuous aggregate that {reason}"),
    )
    .with_hint("Create another continuous aggregate for it.")
}

fn store_of<'a>(frame: &'a Frame, cagg: CaggView<'_>) -> &'a Table {
    frame
        .snapshot
        .image
        .catalog
        .table(cagg.cagg.store)
        .expect("a continuous aggregate has its store")
}
