//! Builds the relations and expressions of bound queries that have no SQL text.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use hypertide_sql::{
    binder::{
        schema::TableDefinition,
        tree::{
            Aggregate, AggregateCall, BoundQuery, Cast, ColumnId, Comparison, OutputColumn,
            Relation, Scalar, ScalarKind, SetColumn, SetKind, SetOperation, TableScan,
        },
    },
    lower::Environment,
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

use crate::{Error, planner::query_plan::QueryPlan};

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

/// A column with its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TypedId {
    pub(crate) id: ColumnId,
    pub(crate) pg_type: PgType,
}

impl TypedId {
    /// Returns the column of the partial at this position.
    pub(super) fn of_partial(at: usize, pg_type: PgType) -> Self {
        Self { id: ColumnId(FIRST_ID + IDS_OF_KIND + at as u32), pg_type }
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
pub(crate) fn fixed_environment() -> Environment {
    Environment {
        parameters: Vec::new(),
        transaction_start: 0,
        statement_start: 0,
        style: TextStyle::default(),
    }
}
