//! The catalog as pg_dump sees it.
//!
//! pg_dump knows only PostgreSQL's objects, but it copies two kinds of text without reading them. These carry the statements
//! that only Hypertide runs, each as the value of [`RESTORE_SETTING`], which to PostgreSQL is a setting without effect:
//!
//! ```text
//! before the rows   options of a table's first column   types of sketches, create_hypertable, settings of compression
//! after the rows    definitions of triggers             continuous aggregates, compressed chunks, policies, jobs
//! ```
//!
//! A continuous aggregate is a plain view until its trigger runs. Its store is left out, unless it has partials of dropped
//! chunks: these form a table beside the view. Other sessions see nothing of all this.

pub(crate) mod dependencies;
mod job_views;
pub(super) mod portable_text;
pub(crate) mod restore_steps;

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{AsArray as _, BooleanArray, RecordBatch},
    compute::{concat_batches, filter_record_batch},
    datatypes::{DataType, Int16Type, UInt32Type},
};
use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{CaggView, Catalog, DEFAULT_SCHEMA, Table},
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::{Error, Settings};
use hypertide_sql::pg_types::pg_type::PgType;

pub use self::job_views::JobView;
use self::restore_steps::{LateStep, column_options, is_dumped_as_text};
use super::{descriptions::DescriptionRow, oid, tables::ClassRow};
use crate::{
    relation_ddl::materialized::{is_saved_whole, saved_rows},
    row_source::SystemTableContext,
    typed_row::TypedRow as _,
};

/// The setting whose value SET runs as a statement.
pub const RESTORE_SETTING: &str = "hypertide.restore";
/// Stands between the name of a view and the id of its store, in the name of a table of partials.
const PARTIALS: &str = "_partials_";
/// Length of the view's name in that name, in bytes.
const PARTIALS_PREFIX_MAX: usize = 40;

/// New cells of a column of a system table, by the OID of their rows.
type ChangedCells = BTreeMap<i64, ScalarValue>;

/// Changes the rows of a system table if pg_dump reads it.
pub(crate) fn adjust_rows(
    name: &str,
    rows: RecordBatch,
    context: &SystemTableContext<'_>,
) -> Result<RecordBatch, Error> {
    let image = context.snapshot.defining();
    match name {
        _ if !context.settings.is_dumping() => Ok(rows),
        "pg_class" => adjust_classes(rows, image),
        "pg_attribute" => adjust_attributes(&adjust_types(&rows, image)?, image),
        "pg_attrdef" => hide_text_defaults(&rows, image),
        "pg_description" => adjust_comments(&rows, image),
        _ => Ok(rows),
    }
}

/// Returns the store whose partials pg_dump knows by this name, and the query for their rows.
pub fn find_partials<'a>(
    settings: &Settings,
    catalog: &'a Catalog,
    schema: &str,
    name: &str,
) -> Option<(&'a Table, String)> {
    let id = store_in_name(name).filter(|id| settings.is_dumping() && catalog.is_visible(*id))?;
    catalog
        .cagg_stored_in(id)
        .filter(|cagg| cagg.view.header.schema == schema && partials_name(*cagg) == name)?;
    let store = catalog.table(id)?;
    Some((store, format!("SELECT * FROM {}", saved_rows(catalog, store)?)))
}

/// Returns the id in a name that has the form of a table of partials.
pub fn store_in_name(name: &str) -> Option<TableId> {
    name.rsplit_once(PARTIALS)?.1.parse().ok().map(TableId)
}

/// Returns a warning for each hypertable of which a dump lacks something.
pub fn omissions(catalog: &Catalog) -> Vec<String> {
    let nodes = catalog.data_nodes().count();
    let is_placed = |table: &&Table| {
        table
            .hypertable()
            .is_some_and(|made| made.data_nodes.len() < nodes || !made.blocked.is_empty())
    };
    let tables = catalog.tables().filter(is_placed).map(|table| catalog.describe_hypertable(table));
    tables
        .map(|table| {
            format!("a dump does not record the data nodes of {table}: a restore attaches all")
        })
        .collect()
}

fn partials_name(cagg: CaggView<'_>) -> String {
    let name = &cagg.view.header.name;
    let (prefix, _) = name.split_at(name.floor_char_boundary(PARTIALS_PREFIX_MAX));
    format!("{prefix}{PARTIALS}{}", cagg.cagg.store.0)
}

/// Returns true if a refresh cannot compute all rows of the store again.
fn has_history(catalog: &Catalog, cagg: CaggView<'_>) -> bool {
    !cagg.cagg.dropped.is_empty() || cagg.cagg.has_only_copy() || is_saved_whole(catalog, cagg)
}

fn adjust_classes(mut rows: RecordBatch, image: &Image) -> Result<RecordBatch, Error> {
    let mut changes: BTreeMap<&str, ChangedCells> = BTreeMap::new();
    let mut set = |column, id, value: ScalarValue| {
        changes.entry(column).or_default().insert(oid::of_relation(id), value);
    };
    let mut hidden = Vec::new();
    for step in LateStep::all(image) {
        set("relhastriggers", step.relation(), true.into());
    }
    for cagg in image.catalog.caggs() {
        let store = cagg.cagg.store;
        // A plain view can have no index.
        set("relhasindex", cagg.view.id, false.into());
        set("relhasindex", store, false.into());
        set("relname", store, partials_name(cagg).into());
        set("relnamespace", store, oid::of_schema(&cagg.view.header.schema).into());
        hidden.extend((!has_history(&image.catalog, cagg)).then(|| oid::of_relation(store)));
    }
    let oids = oids_in(&rows, "oid")?;
    for (column, cells) in changes {
        rows = replace_cells(&rows, column, oids.iter().map(|oid| cells.get(oid)))?;
    }
    let views: Vec<_> = JobView::all(&image.catalog).map(|view| view.class_row(image)).collect();
    let rows = concat_batches(rows.schema_ref(), [&rows, &ClassRow::batch(&views)?])?;
    keep_rows(&rows, "oid", |oid| !hidden.contains(&oid))
}

fn adjust_types(rows: &RecordBatch, image: &Image) -> Result<RecordBatch, Error> {
    let names = rows.column(rows.schema().index_of("attname")?).as_string::<i32>();
    let text = ScalarValue::from(PgType::TEXT.oid);
    let cells = oids_in(rows, "attrelid")?.into_iter().zip(names).map(|(relation, name)| {
        let table = image.catalog.table(oid::relation(image, relation)?.id())?;
        let column = table.columns.columns.iter().find(|own| Some(own.name.as_str()) == name)?;
        is_dumped_as_text(table, column).then_some(&text)
    });
    replace_cells(rows, "atttypid", cells)
}

/// Leaves out the defaults of the columns that are dumped as `text`.
fn hide_text_defaults(rows: &RecordBatch, image: &Image) -> Result<RecordBatch, Error> {
    let hidden = image.catalog.tables().flat_map(|table| {
        let columns = (1..).zip(&table.columns.columns);
        columns
            .filter(|(_, column)| is_dumped_as_text(table, column))
            .map(|(number, _)| oid::of_default(oid::of_table(table), number))
    });
    let hidden: BTreeSet<i64> = hidden.collect();
    keep_rows(rows, "oid", |oid| !hidden.contains(&oid))
}

fn adjust_attributes(rows: &RecordBatch, image: &Image) -> Result<RecordBatch, Error> {
    let numbers = rows.column(rows.schema().index_of("attnum")?).as_primitive::<Int16Type>();
    let own = rows.column(rows.schema().index_of("attoptions")?).as_list::<i32>();
    let columns = oids_in(rows, "attrelid")?.into_iter().zip(numbers).zip(own.iter());
    let cells = columns.map(|((relation, number), own)| {
        let table = image
            .catalog
            .table(oid::relation(image, relation)?.id())
            .filter(|_| number == Some(1))?;
        let own: Vec<&str> = own.iter().flat_map(|own| own.as_string::<i32>()).flatten().collect();
        let options = column_options(image, table, &own)?;
        Some(ScalarValue::List(ScalarValue::new_list_nullable(&[options.into()], &DataType::Utf8)))
    });
    replace_cells(rows, "attoptions", cells.collect::<Vec<_>>().iter().map(Option::as_ref))
}

fn adjust_comments(rows: &RecordBatch, image: &Image) -> Result<RecordBatch, Error> {
    // These comments describe Hypertide's versions of the extensions.
    let rows = keep_rows(rows, "classoid", |class| class != oid::PG_EXTENSION)?;
    if image.catalog.schema_named(DEFAULT_SCHEMA).is_some_and(|schema| schema.comment.is_some()) {
        return Ok(rows);
    }
    // Without PostgreSQL's comment, the dump would remove it, which only the owner of the schema may do.
    let usual = DescriptionRow::batch(&[DescriptionRow {
        objoid: oid::of_schema(DEFAULT_SCHEMA),
        classoid: oid::PG_NAMESPACE,
        objsubid: 0,
        description: "standard public schema".into(),
    }])?;
    Ok(concat_batches(rows.schema_ref(), [&rows, &usual])?)
}

fn oids_in(rows: &RecordBatch, column: &str) -> Result<Vec<i64>, Error> {
    let oids = rows.column(rows.schema().index_of(column)?).as_primitive::<UInt32Type>();
    Ok(oids.values().iter().copied().map(i64::from).collect())
}

fn keep_rows(
    rows: &RecordBatch,
    column: &str,
    is_kept: impl Fn(i64) -> bool,
) -> Result<RecordBatch, Error> {
    let kept: Vec<bool> = oids_in(rows, column)?.into_iter().map(is_kept).collect();
    Ok(filter_record_batch(rows, &BooleanArray::from(kept))?)
}

/// Replaces the cells of a column in the rows for which `cells` has a value.
fn replace_cells<'a>(
    rows: &RecordBatch,
    name: &str,
    cells: impl Iterator<Item = Option<&'a ScalarValue>>,
) -> Result<RecordBatch, Error> {
    let mut columns = rows.columns().to_vec();
    let column = columns.get_mut(rows.schema().index_of(name)?).expect("each field has a column");
    let cells = cells.enumerate().map(|(row, cell)| match cell {
        Some(cell) => cell.cast_to(column.data_type()),
        None => ScalarValue::try_from_array(column.as_ref(), row),
    });
    *column = ScalarValue::iter_to_array(cells.collect::<Result<Vec<_>, _>>()?)?;
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}
