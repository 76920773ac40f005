//! Builds the relations and expressions of bound queries that have no SQL text.

use std::{collections::HashMap, sync::Arc};

use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        schema::TableDefinition,
        tree::{
            Aggregate, AggregateCall, BoundQuery, Cast, ColumnId, Comparison, Join, JoinKind,
            OutputColumn, Relation, Scalar, ScalarKind, SetColumn, SetKind, SetOperation,
            TableScan,
        },
    },
    lower::Environment,
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

use crate::query_plan::QueryPlan;

/// First id of the added columns. The binder counts up from zero, and the planner down from the greatest id.
const FIRST_ID: u32 = 1 << 31;
/// Ids for each kind of added column.
const IDS_OF_KIND: u32 = 1 << 24;

/// The store's column `chunk`, or its value for a row of the source.
pub(super) const ORIGIN: TypedId = TypedId { id: ColumnId(FIRST_ID), pg_type: PgType::INT8 };
/// The chunk of the store in which a row lies.
pub(super) const STORE_CHUNK: TypedId =
    TypedId { id: ColumnId(FIRST_ID + 1), pg_type: PgType::INT8 };
/// The number of rows in a group.
pub(super) const ROW_COUNT: TypedId = TypedId { id: ColumnId(FIRST_ID + 2), pg_type: PgType::INT8 };
/// True for a row of a closed bucket.
pub(super) const IS_CLOSED: TypedId = TypedId { id: ColumnId(FIRST_ID + 3), pg_type: PgType::BOOL };

/// A column with its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypedId {
    pub(crate) id: ColumnId,
    pub pg_type: PgType,
}

impl TypedId {
    /// Returns the column of the partial at this position.
    pub(super) fn of_partial(at: usize, pg_type: PgType) -> Self {
        Self { id: ColumnId(FIRST_ID + IDS_OF_KIND + at as u32), pg_type }
    }

    /// Returns the column with the final values of the view's column at this position.
    pub(super) fn of_closed(at: usize, pg_type: PgType) -> Self {
        Self { id: ColumnId(FIRST_ID + 3 * IDS_OF_KIND + at as u32), pg_type }
    }

    /// Defines the column as NULL.
    pub(super) fn null(self) -> (ColumnId, Scalar) {
        let null = ScalarValue::try_from(&catalog().arrow_type(self.pg_type))
            .expect("each type has a NULL");
        (self.id, Scalar { kind: ScalarKind::Constant(null), pg_type: self.pg_type })
    }

    pub(super) const fn of_key((id, value): &(ColumnId, Scalar)) -> Self {
        Self { id: *id, pg_type: value.pg_type }
    }

    pub(super) const fn value(self) -> Scalar {
        Scalar { kind: ScalarKind::Column(self.id), pg_type: self.pg_type }
    }

    /// Returns the column as a grouping key.
    pub(super) const fn key(self) -> (ColumnId, Scalar) {
        (self.id, self.value())
    }
}

/// Scans the first columns of a table.
pub(super) fn scan(table: Arc<TableDefinition>, columns: &[TypedId]) -> Relation {
    let columns = columns.iter().map(|column| column.id).zip(0..).collect();
    Relation::Table(TableScan { table, columns })
}

pub(super) fn filter(input: Relation, conditions: impl IntoIterator<Item = Scalar>) -> Relation {
    let conditions: Vec<Scalar> = conditions.into_iter().collect();
    if conditions.is_empty() {
        input
    } else {
        Relation::Filter { input: Box::new(input), conditions }
    }
}

pub(super) fn map(input: Relation, add: Vec<(ColumnId, Scalar)>) -> Relation {
    if add.is_empty() { input } else { Relation::Map { input: Box::new(input), add } }
}

pub(super) fn group(
    input: Relation,
    keys: Vec<(ColumnId, Scalar)>,
    aggregates: Vec<(ColumnId, AggregateCall)>,
) -> Relation {
    Relation::Aggregate(Box::new(Aggregate {
        input,
        keys,
        grouping_sets: None,
        grouping_calls: Vec::new(),
        aggregates,
    }))
}

/// Returns the rows of all sides that exist, which have the same columns.
pub(super) fn union(
    sides: impl IntoIterator<Item = Option<Relation>>,
    columns: &[TypedId],
) -> Option<Relation> {
    sides.into_iter().flatten().reduce(|left, right| {
        let columns = columns.iter().map(|&TypedId { id, pg_type }| SetColumn {
            id,
            left: id,
            right: id,
            pg_type,
        });
        let columns = columns.collect();
        Relation::SetOperation(Box::new(SetOperation {
            kind: SetKind::Union,
            all: true,
            left,
            right,
            columns,
        }))
    })
}

/// Returns the rows whose keys no row of `others` has. The first key is the bucket.
pub(super) fn without_groups(
    rows: Relation,
    others: Option<Relation>,
    keys: &[TypedId],
) -> Relation {
    let Some(others) = others else { return rows };
    let mut right = group(others, keys.iter().map(|key| key.key()).collect(), Vec::new());
    let mut last = last_id(&rows).max(last_id(&right));
    let mut names = HashMap::new();
    right.each_definition(&mut |id| {
        last += 1;
        names.insert(id, ColumnId(last));
    });
    right.rename(&names);
    let renamed = |key: &TypedId| {
        let mut value = key.value();
        value.rename(&names);
        Box::new(value)
    };
    let is_same = |key: &TypedId| {
        boolean(ScalarKind::Compare(Comparison::NotDistinct, Box::new(key.value()), renamed(key)))
    };
    let conditions = keys.iter().map(is_same).collect();
    let joined =
        Relation::Join(Box::new(Join { left: rows, right, kind: JoinKind::Left, conditions }));
    filter(joined, keys.first().map(|bucket| boolean(ScalarKind::IsNull(renamed(bucket)))))
}

/// Like [`map`], for columns that the rows may have already.
pub(super) fn redefine(mut rows: Relation, columns: Vec<(ColumnId, Scalar)>) -> Relation {
    let unused = (last_id(&rows) + 1..).map(ColumnId);
    rows.rename(&columns.iter().map(|(id, _)| *id).zip(unused).collect());
    map(rows, columns)
}

/// Replaces the column `chunk` of stored rows.
pub(super) fn with_origin(rows: Relation, origin: i64) -> Relation {
    redefine(rows, vec![(ORIGIN.id, bigint(origin))])
}

/// Returns an id after which a relation has none.
fn last_id(rows: &Relation) -> u32 {
    let mut last = FIRST_ID + 4 * IDS_OF_KIND;
    rows.each_definition(&mut |id| last = last.max(id.0));
    last
}

pub(super) const fn boolean(kind: ScalarKind) -> Scalar {
    Scalar { kind, pg_type: PgType::BOOL }
}

pub(super) const fn bigint(value: i64) -> Scalar {
    Scalar { kind: ScalarKind::Constant(ScalarValue::Int64(Some(value))), pg_type: PgType::INT8 }
}

pub(super) fn compare(column: TypedId, comparison: Comparison, value: ScalarValue) -> Scalar {
    let value = Scalar { kind: ScalarKind::Constant(value), pg_type: column.pg_type };
    boolean(ScalarKind::Compare(comparison, Box::new(column.value()), Box::new(value)))
}

pub(super) fn negate(condition: Scalar) -> Scalar {
    boolean(ScalarKind::Not(Box::new(condition)))
}

/// Selects columns in the Arrow types that their PostgreSQL types have in tables.
pub(super) fn select(input: Relation, columns: &[TypedId]) -> BoundQuery {
    let numbered = || columns.iter().zip((FIRST_ID + 2 * IDS_OF_KIND..).map(ColumnId));
    let add = numbered().map(|(column, id)| {
        let kind = ScalarKind::Cast(Box::new(column.value()), Cast::Relabel);
        (id, Scalar { kind, pg_type: column.pg_type })
    });
    let output = numbered().map(|(column, id)| OutputColumn {
        id,
        name: String::new(),
        pg_type: column.pg_type,
    });
    BoundQuery::new(map(input, add.collect()), output.collect())
}

/// Plans a query for these columns.
pub(super) fn plan(input: Relation, columns: &[TypedId]) -> Result<Arc<QueryPlan>, Error> {
    QueryPlan::new(select(input, columns), fixed_environment()).map(Arc::new)
}

/// Returns the settings by which all sessions compute partials. Definitions read neither parameters nor the clock.
pub fn fixed_environment() -> Environment {
    Environment {
        parameters: Vec::new(),
        transaction_start: 0,
        statement_start: 0,
        style: TextStyle::default(),
    }
}
