//! The one way to a few rows of an ordinary table without a plan. It serves [row programs](super::row_program), checks of unique
//! and foreign keys, and groups of changes by key.
//!
//! A *key* is a column or an expression over columns, in a form whose values compare as those of zone maps do.

mod buffered_rows;
mod open_keys;
mod time_keys;

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch},
    compute::concat_batches,
    datatypes::{DataType, Schema},
};
use datafusion::{
    catalog::{Session as _, TableProvider as _},
    common::{DFSchema, ScalarValue},
    logical_expr::{Expr, ExprSchemable as _, ident, lit},
};
use hypertide_distributed::{
    ScanIndex, ScanOrder, ScanSpec, StatementContext,
    lookup::{KeyOrder, LOOKUP_ROWS_MAX, LookupShape, WantedRows},
    route::ScanChunk,
    scalar::{has_values, value_of},
    scanned_field,
};
use hypertide_meta::catalog::Table;
use hypertide_proto::{
    ids::Csn,
    predicate::{Test, Value},
    schema::Column,
};
use hypertide_runtime::{Error, statistics::IndexCounters};
use hypertide_sql::{
    functions::call::{KernelCalls, TypedExpr, comparison_keys},
    pg_types::pg_type::PgType,
};
use hypertide_storage::IndexLookup;

pub(crate) use self::{buffered_rows::NEEDS_SENT_ROWS, open_keys::is_open};
use self::{
    open_keys::{OpenKeys, with_nulls},
    time_keys::TimeKey,
};
use super::{
    context::QueryContext, filtered_scan::expression_test::is_for_all_statements,
    rules::indexed_key, stored_table::StoredTable,
};

/// Number of rows up to which a lookup reads a table without an index. A plan does better for larger ones.
const UNINDEXED_ROWS_MAX: u64 = 1 << 16;

/// A lookup that is valid as long as the definition of its table.
#[derive(Debug)]
pub struct TableLookup {
    table: StoredTable,
    shape: LookupShape,
    /// For each key that is a column, its position in the table.
    key_columns: Vec<Option<usize>>,
    /// For each key, the name of the index that serves it.
    indexes: Vec<Option<String>>,
    /// The same for the order.
    order_index: Option<String>,
    key_order: Vec<KeyOrder>,
    time_keys: Vec<TimeKey>,
    /// If set, only [`Self::with_values`] gives a lookup that can run.
    open_keys: Option<OpenKeys>,
    /// True if it belongs to a program, and finds the rows that its statement changes or locks.
    pub(crate) is_source: bool,
}

impl TableLookup {
    /// Creates a lookup of whole rows by these keys of [`comparable`] values; `None` unless data nodes can test all of them.
    pub fn of_rows(table: &Table, keys: &[Expr], ctx: &QueryContext) -> Option<Self> {
        let stored = StoredTable::new(table);
        let keys: Vec<Expr> =
            keys.iter().map(|key| as_key(key.clone(), &stored)).collect::<Option<_>>()?;
        Self::new(stored, &Vec::from_iter(0..table.columns.columns.len()), &keys, None, ctx)
    }

    /// Creates a lookup of some columns by their values; `None` unless data nodes can test all of them.
    pub fn of_columns(table: &Table, columns: &[&Column], ctx: &QueryContext) -> Option<Self> {
        let stored = StoredTable::new(table);
        let key = |column: &&Column| {
            as_key(
                comparable(ident(&column.name), PgType::of_column(column.column_type)).ok()?,
                &stored,
            )
        };
        let keys: Vec<Expr> = columns.iter().map(key).collect::<Option<_>>()?;
        let positions: BTreeSet<usize> =
            columns.iter().filter_map(|column| table.columns.position(&column.name)).collect();
        Self::new(stored, &Vec::from_iter(positions), &keys, None, ctx)
    }

    /// Creates a lookup of the columns at these positions, which include those that the keys and the order read.
    pub(crate) fn new(
        table: StoredTable,
        positions: &[usize],
        keys: &[Expr],
        order: Option<ScanOrder>,
        ctx: &QueryContext,
    ) -> Option<Self> {
        if table.table().hypertable().is_some() || positions.is_empty() {
            return None;
        }
        let (keys, time_keys) = TimeKey::find_all(keys, &table);
        let mut spec = ScanSpec::of(table.table(), Some(positions));
        let tested: BTreeSet<&str> =
            keys.iter().filter_map(|key| Some(key.try_as_col()?.name.as_str())).collect();
        spec.tested =
            spec.columns.iter().filter(|own| tested.contains(own.name.as_str())).cloned().collect();
        spec.indexes =
            ScanIndex::all_of(&ctx.statement().snapshot.defining().catalog, table.table());
        let open_keys = OpenKeys::new(positions, &keys, order.as_ref());
        spec.order = order;
        let columns = Schema::new(spec.columns.iter().map(scanned_field).collect::<Vec<_>>());
        let columns = DFSchema::try_from(columns).ok()?;
        let (mut compiled, mut indexes) = (Vec::new(), Vec::new());
        for key in &keys {
            let physical = ctx.create_physical_expr(with_nulls(key)?, &columns).ok()?;
            indexes.push(match key.try_as_col() {
                Some(column) => spec.index_on(&column.name).map(str::to_owned),
                None => indexed_key(&physical, &spec)
                    .ok()?
                    .and_then(|own| spec.index_for(&own).map(str::to_owned)),
            });
            compiled.push(physical);
        }
        let order_index =
            spec.order.as_ref().and_then(|order| spec.index_on(&order.column)).map(str::to_owned);
        let position = |key: &Expr| table.table().columns.position(&key.try_as_col()?.name);
        Some(Self {
            key_columns: keys.iter().map(position).collect(),
            table,
            shape: LookupShape::new(spec, compiled).ok()?,
            indexes,
            order_index,
            key_order: Vec::new(),
            time_keys,
            open_keys,
            is_source: false,
        })
    }

    /// Lets it return the first rows by some keys. Returns true if an index serves the order.
    pub(crate) fn order_by(&mut self, order: Vec<KeyOrder>) -> bool {
        let of_key = order.first().and_then(|own| self.index_of(own.key)).map(str::to_owned);
        self.order_index = self.order_index.take().or(of_key);
        self.key_order = order;
        self.order_index.is_some()
    }

    /// Returns true if an index serves the key at a position.
    pub(crate) fn is_indexed(&self, key: usize) -> bool {
        self.index_of(key).is_some()
    }

    fn index_of(&self, key: usize) -> Option<&str> {
        self.indexes.get(key).expect("it is a key's position").as_deref()
    }

    /// Returns the rows whose keys each have one of their values, which are not [`comparable`] yet; `None` if the caller must
    /// run a plan.
    pub async fn find_listed(
        &self,
        values: &[(ArrayRef, PgType)],
        ctx: &QueryContext,
    ) -> Option<RecordBatch> {
        self.fetch_listed(values, false, ctx).await
    }

    /// Like [`Self::find_listed`], for the rows that the statement changes.
    pub async fn take_listed(
        &self,
        values: &[(ArrayRef, PgType)],
        ctx: &QueryContext,
    ) -> Option<RecordBatch> {
        self.fetch_listed(values, true, ctx).await
    }

    async fn fetch_listed(
        &self,
        values: &[(ArrayRef, PgType)],
        is_source: bool,
        ctx: &QueryContext,
    ) -> Option<RecordBatch> {
        let find = async {
            let mut tests = Vec::with_capacity(values.len());
            for (key, (values, pg_type)) in values.iter().enumerate() {
                check_count(values.len())?;
                tests.push((
                    key,
                    Test::In(key_values(values, *pg_type)?.into_iter().flatten().collect()),
                ));
            }
            self.fetch(WantedRows { tests, ..WantedRows::default() }, is_source, ctx).await
        };
        find.await.inspect_err(|error| tracing::debug!(%error, "a lookup needs a plan")).ok()
    }

    /// Returns the wanted rows. The source of a change or lock takes their reservation along. After an error, the caller must run a plan.
    pub(crate) async fn fetch(
        &self,
        mut wanted: WantedRows,
        is_source: bool,
        ctx: &QueryContext,
    ) -> Result<RecordBatch, Error> {
        let statement = ctx.statement();
        if !statement.uses_indexes || !statement.pushdown || statement.recorder.is_some() {
            return Err(needs_plan("the statement has turned lookups off"));
        }
        let (chunks, _) = self.table.chunks_among(&[], statement, &|_| true)?;
        let is_never =
            |(_, test): &(usize, Test)| matches!(test, Test::In(values) if values.is_empty());
        let own = statement.snapshot.own.as_ref();
        let is_empty = chunks.iter().all(|chunk| {
            chunk.last == Csn(0) && own.is_none_or(|own| own.of_chunk(chunk.id).parts == 0)
        });
        let none = || RecordBatch::new_empty(Arc::clone(&self.shape.schema));
        if wanted.first == Some(0) || wanted.tests.iter().any(is_never) {
            return Ok(none());
        }
        self.add_time_bounds(&mut wanted);
        let used = self.list_used_indexes(&wanted);
        let rows = match self.match_buffered(&wanted, &statement.snapshot)? {
            None if is_empty => return Ok(none()),
            Some(buffered) if is_empty || buffered.are_all => buffered.rows,
            buffered => {
                let is_narrow = wanted.first.is_some()
                    || !used.is_empty()
                    || chunks.iter().map(|chunk| chunk.rows).sum::<u64>() <= UNINDEXED_ROWS_MAX;
                if !is_narrow {
                    return Err(needs_plan("no index has the rows"));
                }
                let stored = self.ask_node(&chunks, wanted, is_source, statement).await?;
                match buffered {
                    Some(own) => concat_batches(&self.shape.schema, [&stored, &own.rows])?,
                    None => stored,
                }
            }
        };
        check_count(rows.num_rows())?;
        let database = statement.snapshot.image.catalog.database_id();
        let counts = IndexCounters { scans: 1, rows: rows.num_rows() as u64 };
        statement.statistics.count_in_indexes(
            database,
            self.table.table().id,
            &Vec::from_iter(used),
            counts,
        );
        Ok(rows)
    }

    fn list_used_indexes(&self, wanted: &WantedRows) -> BTreeSet<&str> {
        let by_tests = |is_counted: fn(&Test) -> bool| {
            let tests = wanted.tests.iter().filter(move |(_, test)| is_counted(test));
            tests.filter_map(|(key, _)| self.index_of(*key))
        };
        let mut used: BTreeSet<&str> = by_tests(IndexLookup::is_selective).collect();
        let indexes = wanted
            .branches
            .iter()
            .map(|tests| tests.iter().filter_map(|(key, _)| self.index_of(*key)));
        if indexes.clone().all(|mut names| names.next().is_some()) {
            used.extend(indexes.flatten());
        }
        if used.is_empty() {
            used.extend(self.order_index.as_deref().filter(|_| wanted.first.is_some()));
            used.extend(by_tests(|_| true));
        }
        used
    }

    async fn ask_node(
        &self,
        chunks: &[ScanChunk],
        wanted: WantedRows,
        is_source: bool,
        statement: &StatementContext,
    ) -> Result<RecordBatch, Error> {
        let waiting = is_source.then_some(&statement.attempt.reservation);
        let reservation = waiting.and_then(|own| own.take_for(self.table.table().id));
        let fragments = if let (Some(own), [chunk]) = (&reservation, chunks)
            && !statement.suspects.now().contains(&own.node)
            && let Some(fragment) = chunk.read_at(own.node)
        {
            vec![fragment]
        } else {
            self.table.route(chunks, statement)?
        };
        let [fragment] = fragments.as_slice() else {
            return Err(needs_plan("no node has all rows"));
        };
        let wanted = WantedRows { order: self.key_order.clone(), ..wanted };
        let rows = self.shape.fetch(statement, fragment, wanted, reservation).await?;
        rows.ok_or_else(|| needs_plan("the rows are too many"))
    }
}

/// Returns an expression that is equal, and ordered, where values of the type are.
pub fn comparable(expr: Expr, pg_type: PgType) -> Result<Expr, Error> {
    // No key depends on the session.
    let calls = KernelCalls { style: lit(ScalarValue::Null), now: lit(ScalarValue::Null) };
    Ok(calls.comparable(TypedExpr { expr, pg_type })?)
}

/// Returns a [`comparable`] expression over the columns of a table as a key; `None` if data nodes cannot test it.
pub(crate) fn as_key(mut expr: Expr, table: &StoredTable) -> Option<Expr> {
    use DataType::{Int16, Int32, Int64};
    let columns = DFSchema::try_from(table.schema()).ok()?;
    let data_type = expr.get_type(&columns).ok()?;
    // Tests compare integers of all widths.
    if let (Expr::Cast(cast), Int32 | Int64) = (&expr, &data_type)
        && matches!((cast.expr.get_type(&columns).ok()?, &data_type), (Int16, _) | (Int32, Int64))
    {
        expr = Expr::clone(&cast.expr);
    }
    // Tests compare floats as their keys do.
    if let Expr::ScalarFunction(call) = &expr
        && let ("pg.float_key", [value, ..]) = (call.name(), call.args.as_slice())
    {
        expr = value.clone();
    }
    (has_values(&data_type) && expr.any_column_refs() && is_for_all_statements(&with_nulls(&expr)?))
        .then_some(expr)
}

/// Returns values in the form of keys of their type; `None` for NULL.
pub(crate) fn key_values(values: &ArrayRef, pg_type: PgType) -> Result<Vec<Option<Value>>, Error> {
    let keys = comparison_keys(values, pg_type)?;
    let value = |row| match ScalarValue::try_from_array(&keys, row)? {
        key if key.is_null() => Ok(None),
        key => value_of(&key).map(Some).ok_or_else(|| needs_plan("no test has this type")),
    };
    (0..keys.len()).map(value).collect()
}

/// Fails for more rows than a lookup returns.
pub(crate) fn check_count(rows: usize) -> Result<(), Error> {
    if rows <= LOOKUP_ROWS_MAX { Ok(()) } else { Err(needs_plan("the rows are too many")) }
}

/// Returns the error with which a lookup or a program leaves its query to a plan. No client sees it.
pub(crate) fn needs_plan(reason: &str) -> Error {
    Error::of("54000", reason)
}
