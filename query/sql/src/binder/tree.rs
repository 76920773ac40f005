//! The bound query: relations and expressions in which every name, type, overload and cast is decided.
//!
//! ```text
//! SELECT a.name, count(*) FROM a JOIN b ON a.id = b.id WHERE b.x > 1 GROUP BY a.name
//!
//! Aggregate  keys c1 := c1, aggregates c5 := count(*)
//!   Filter   c4 > 1
//!     Join   Inner, c2 = c3
//!       Table a  c1 := name, c2 := id
//!       Table b  c3 := id, c4 := x
//! output: c1 "name" text, c5 "count" int8
//! ```
//!
//! - Columns are known by their [`ColumnId`], which is unique in the statement. Names live in [`BoundQuery::output`] only.
//! - Every cast is written out. Both sides of a [`ScalarKind::Compare`] have the same type.
//! - A subquery may use columns of the queries around it: those that its relation uses but does not define.

mod column_source;
mod conditions;
pub(crate) mod evaluation;
mod gap_fill;
mod skipped_rows;

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{common::ScalarValue, logical_expr::ScalarUDF};

pub use self::column_source::{ColumnSource, result_domains};
pub use self::conditions::comparison_of;
pub use self::gap_fill::{BucketRange, FillMethod, FillRule, FilledColumn, GapFill, RangeEnd};
use super::schema::TableDefinition;
use crate::pg_types::{catalog::Procedure, pg_type::PgType};

/// Identifies a column within one bound statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub u32);

/// A bound query.
#[derive(Clone, Debug)]
pub struct BoundQuery {
    /// Rows of the result, in order if the statement orders them.
    pub relation: Relation,
    /// Columns of the result. Two may have the same name or id.
    pub output: Vec<OutputColumn>,
    /// Types of the parameters `$1`, `$2` and so on.
    pub parameters: Vec<PgType>,
    /// Source of each column of the result; empty for a query whose rows no client sees.
    pub sources: Vec<Option<ColumnSource>>,
    /// The domains of the columns that have one, by position.
    pub domains: BTreeMap<usize, PgType>,
    /// Positions of the other columns that may have a domain in PostgreSQL.
    pub lost_domains: Vec<usize>,
}

impl BoundQuery {
    /// Creates a query whose parameters and sources are not known yet.
    #[must_use]
    pub const fn new(relation: Relation, output: Vec<OutputColumn>) -> Self {
        Self {
            relation,
            output,
            parameters: Vec::new(),
            sources: Vec::new(),
            domains: BTreeMap::new(),
            lost_domains: Vec::new(),
        }
    }
}

/// A column of the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutputColumn {
    /// Column of the relation.
    pub id: ColumnId,
    /// Name for the client.
    pub name: String,
    /// Type.
    pub pg_type: PgType,
}

/// A relation: a bag of rows, with an order where [`Relation::Limit`] gives it one.
#[derive(Clone, Debug)]
pub enum Relation {
    /// One row without columns.
    OneRow,
    /// Rows of a table.
    Table(TableScan),
    /// Listed rows.
    Values {
        /// Expressions of each row.
        rows: Vec<Vec<Scalar>>,
        /// Columns with their types.
        columns: Vec<(ColumnId, PgType)>,
    },
    /// Adds computed columns and keeps the others. An expression uses only columns of `input`.
    Map {
        /// Rows to extend.
        input: Box<Relation>,
        /// New columns.
        add: Vec<(ColumnId, Scalar)>,
    },
    /// Keeps the rows for which all conditions are true.
    Filter {
        /// Rows to test.
        input: Box<Relation>,
        /// Conditions, joined by AND.
        conditions: Vec<Scalar>,
    },
    /// Joins two relations.
    Join(Box<Join>),
    /// Groups rows; only keys and aggregates remain. Without aggregates, this is DISTINCT.
    Aggregate(Box<Aggregate>),
    /// Adds the groups of empty time buckets.
    GapFill(Box<GapFill>),
    /// Adds window functions. The calls use only columns of `input`.
    Window {
        /// Rows to extend.
        input: Box<Relation>,
        /// New columns.
        calls: Vec<(ColumnId, WindowCall)>,
    },
    /// Repeats each row for each row that functions return for it. They advance together; shorter ones give NULL.
    Expand(Box<Expand>),
    /// Keeps the first row of each group of equal keys: DISTINCT ON.
    FirstOfEach {
        /// Rows to choose from.
        input: Box<Relation>,
        /// Keys of a group.
        keys: Vec<Scalar>,
        /// Order within a group.
        order: Vec<SortKey>,
    },
    /// Orders rows and keeps a part of them. The order is that of the result if no relation above it reorders.
    Limit(Box<Limit>),
    /// UNION, INTERSECT and EXCEPT.
    SetOperation(Box<SetOperation>),
    /// A common table expression that is used more than once, or is declared MATERIALIZED.
    Shared {
        /// The definition, shared by all uses.
        definition: Arc<SharedRelation>,
        /// Own id of each column, and its id in the definition.
        columns: Vec<(ColumnId, ColumnId)>,
    },
    /// WITH RECURSIVE.
    Recursive(Box<Recursive>),
    /// Rows of the last step, inside the step of a [`Relation::Recursive`].
    LastStep {
        /// Identifies the recursion.
        recursion: u32,
        /// Own id of each column, in the order of [`Recursive::columns`].
        columns: Vec<(ColumnId, PgType)>,
    },
}

/// Rows of a table.
#[derive(Clone, Debug)]
pub struct TableScan {
    /// The table.
    pub table: Arc<TableDefinition>,
    /// Columns that the statement uses, with their positions in the table.
    pub columns: Vec<(ColumnId, usize)>,
}

/// Kind of a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinKind {
    /// Pairs that match.
    Inner,
    /// Also rows of the left side without a match.
    Left,
    /// Also rows of the right side without a match.
    Right,
    /// Also rows of both sides without a match.
    Full,
}

/// A join. Without conditions, an inner join is a cross join.
#[derive(Clone, Debug)]
pub struct Join {
    /// Left side.
    pub left: Relation,
    /// Right side. It may use columns of the left side: LATERAL.
    pub right: Relation,
    /// Kind.
    pub kind: JoinKind,
    /// Conditions, joined by AND.
    pub conditions: Vec<Scalar>,
}

/// GROUP BY, or DISTINCT.
#[derive(Clone, Debug)]
pub struct Aggregate {
    /// Rows to group.
    pub input: Relation,
    /// Grouping expressions. A plain column keeps its id.
    pub keys: Vec<(ColumnId, Scalar)>,
    /// Positions of the keys in each grouping set; `None` for plain GROUP BY. Keys outside a set are NULL in its rows.
    pub grouping_sets: Option<Vec<Vec<usize>>>,
    /// Results of `grouping(...)`: for each, the positions of the keys that it asks for.
    pub grouping_calls: Vec<(ColumnId, Vec<usize>)>,
    /// Aggregate functions.
    pub aggregates: Vec<(ColumnId, AggregateCall)>,
}

/// Call of an aggregate function.
#[derive(Clone, Debug, PartialEq)]
pub struct AggregateCall {
    /// The function.
    pub procedure: ProcedureRef,
    /// Arguments; none for `count(*)`. For ordered-set aggregates the direct arguments only.
    pub arguments: Vec<Scalar>,
    /// True for DISTINCT.
    pub distinct: bool,
    /// ORDER BY within the call, or WITHIN GROUP.
    pub order: Vec<SortKey>,
    /// FILTER.
    pub filter: Option<Scalar>,
    /// Result type.
    pub pg_type: PgType,
}

/// Call of a window function, or of an aggregate function with OVER.
#[derive(Clone, Debug, PartialEq)]
pub struct WindowCall {
    /// Function, arguments and filter. The order within the call is empty.
    pub call: AggregateCall,
    /// PARTITION BY.
    pub partition: Vec<Scalar>,
    /// ORDER BY of the window.
    pub order: Vec<SortKey>,
    /// Frame; `None` for the default one.
    pub frame: Option<Frame>,
}

/// Unit of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameUnit {
    /// Counts rows.
    Rows,
    /// Compares values of the sort key.
    Range,
    /// Counts groups of equal rows.
    Groups,
}

/// Frame of a window function.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// Unit.
    pub unit: FrameUnit,
    /// First row.
    pub start: FrameBound,
    /// Last row.
    pub end: FrameBound,
}

impl Frame {
    /// Returns true if an end of the frame is at a distance from the value of the current row's sort key.
    pub(crate) fn has_range_distance(&self) -> bool {
        let is_distance =
            |bound| matches!(bound, &FrameBound::Preceding(_) | &FrameBound::Following(_));
        self.unit == FrameUnit::Range && (is_distance(&self.start) || is_distance(&self.end))
    }
}

/// End of a window frame. Distances are constant expressions.
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBound {
    /// First row of the partition.
    UnboundedPreceding,
    /// Distance before the current row.
    Preceding(Scalar),
    /// The current row and its peers.
    CurrentRow,
    /// Distance after the current row.
    Following(Scalar),
    /// Last row of the partition.
    UnboundedFollowing,
}

/// Functions that return rows, called for each row of the input.
#[derive(Clone, Debug)]
pub struct Expand {
    /// Rows for which the functions are called.
    pub input: Relation,
    /// Calls. Each returns a list; a list of records fills several columns, whose names are those of its fields.
    pub calls: Vec<(Vec<OutputColumn>, Scalar)>,
    /// Column of WITH ORDINALITY.
    pub ordinality: Option<ColumnId>,
    /// True if an input row for which no function returns a row remains, with NULLs.
    pub outer: bool,
}

/// Order, OFFSET and LIMIT.
#[derive(Clone, Debug)]
pub struct Limit {
    /// Rows to order.
    pub input: Relation,
    /// Order; none keeps that of the input.
    pub order: Vec<SortKey>,
    /// OFFSET, of type int8 and without columns.
    pub skip: Option<Scalar>,
    /// LIMIT, of type int8 and without columns.
    pub fetch: Option<Scalar>,
    /// True for WITH TIES.
    pub with_ties: bool,
}

/// Sort key.
#[derive(Clone, Debug, PartialEq)]
pub struct SortKey {
    /// Expression.
    pub expression: Scalar,
    /// True for DESC.
    pub descending: bool,
    /// True for NULLS FIRST.
    pub nulls_first: bool,
}

/// Kind of a set operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetKind {
    /// Rows of either side.
    Union,
    /// Rows of both sides.
    Intersect,
    /// Rows of the left side that are not in the right one.
    Except,
}

/// UNION, INTERSECT or EXCEPT.
#[derive(Clone, Debug)]
pub struct SetOperation {
    /// Kind.
    pub kind: SetKind,
    /// True for ALL.
    pub all: bool,
    /// Left side.
    pub left: Relation,
    /// Right side.
    pub right: Relation,
    /// Columns. Both sides have the same type there.
    pub columns: Vec<SetColumn>,
}

/// Column of a set operation.
#[derive(Clone, Copy, Debug)]
pub struct SetColumn {
    /// Column of the result.
    pub id: ColumnId,
    /// Column of the left side.
    pub left: ColumnId,
    /// Column of the right side.
    pub right: ColumnId,
    /// Type.
    pub pg_type: PgType,
}

/// A common table expression that several relations read.
#[derive(Debug)]
pub struct SharedRelation {
    /// Its name, for EXPLAIN.
    pub name: String,
    /// Its rows.
    pub relation: Relation,
    /// True if the rows must be computed once: WITH says MATERIALIZED, or they come from a volatile function.
    pub is_materialized: bool,
}

/// WITH RECURSIVE: the first term, then the step over the rows of the last step, until there are none.
#[derive(Clone, Debug)]
pub struct Recursive {
    /// Identifies the recursion in [`Relation::LastStep`].
    pub recursion: u32,
    /// Name of the common table expression.
    pub name: String,
    /// Names of its columns, for EXPLAIN.
    pub column_names: Vec<String>,
    /// First term.
    pub start: Relation,
    /// Recursive term.
    pub step: Relation,
    /// True for UNION, which drops rows that were found before.
    pub distinct: bool,
    /// Columns: of the result, of the first term (`left`) and of the step (`right`).
    pub columns: Vec<SetColumn>,
}

/// An expression with its type.
#[derive(Clone, Debug, PartialEq)]
pub struct Scalar {
    /// The expression.
    pub kind: ScalarKind,
    /// Type.
    pub pg_type: PgType,
}

/// Comparison that DataFusion knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `IS DISTINCT FROM`
    Distinct,
    /// `IS NOT DISTINCT FROM`
    NotDistinct,
}

impl Comparison {
    /// Returns the comparison that has the same result for swapped sides.
    #[must_use]
    pub const fn swapped(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
            Self::Equal | Self::NotEqual | Self::Distinct | Self::NotDistinct => self,
        }
    }
}

/// An entry of the catalog's functions, compared by its OID.
#[derive(Clone, Copy, Debug)]
pub struct ProcedureRef(pub &'static Procedure);

impl PartialEq for ProcedureRef {
    fn eq(&self, other: &Self) -> bool {
        self.0.oid == other.0.oid
    }
}

impl std::ops::Deref for ProcedureRef {
    type Target = Procedure;

    fn deref(&self) -> &Procedure {
        self.0
    }
}

/// An expression.
#[derive(Clone, Debug, PartialEq)]
pub enum ScalarKind {
    /// Column of the relation below, or of a query around this one.
    Column(ColumnId),
    /// Constant, in the Arrow form of its type.
    Constant(ScalarValue),
    /// Parameter, counted from 0.
    Parameter(usize),
    /// Value that is fixed for the statement, such as its time.
    Session(SessionValue),
    /// A bigint that differs between all rows, and rises within a stream of them.
    RowSerial,
    /// Call of a function. An expanded VARIADIC call has its elements as arguments.
    Call(ProcedureRef, Vec<Scalar>),
    /// Call of a function that the session provides, such as `has_table_privilege`.
    External(Arc<ScalarUDF>, Vec<Scalar>),
    /// Comparison of two values of the same type.
    Compare(Comparison, Box<Scalar>, Box<Scalar>),
    /// True if the value equals one of the list, which has the same type.
    InList(Box<Scalar>, Vec<Scalar>),
    /// `value operator ANY (array)`, or ALL. The function is that of the operator.
    AnyElement {
        /// Left side.
        value: Box<Scalar>,
        /// Array of the function's second argument type.
        array: Box<Scalar>,
        /// Function that returns a boolean.
        operator: ProcedureRef,
        /// True for ALL.
        all: bool,
    },
    /// AND of two or more conditions.
    And(Vec<Scalar>),
    /// OR of two or more conditions.
    Or(Vec<Scalar>),
    /// NOT.
    Not(Box<Scalar>),
    /// IS NULL. A record is NULL if all its fields are.
    IsNull(Box<Scalar>),
    /// IS NOT NULL. For a record: all its fields are not NULL, which is not the opposite of IS NULL.
    IsNotNull(Box<Scalar>),
    /// First branch whose condition is true, else the last value, else NULL.
    Case(Vec<(Scalar, Scalar)>, Option<Box<Scalar>>),
    /// Result of the first branch whose first value equals `value`. All compared values have the same type.
    Switch {
        /// Value, computed once.
        value: Box<Scalar>,
        /// Values to compare with, and results.
        branches: Vec<(Scalar, Scalar)>,
        /// Result if no branch matches; NULL without one.
        otherwise: Option<Box<Scalar>>,
    },
    /// NULL if both values, which have the same type, are equal; else the first one.
    NullIf(Box<Scalar>, Box<Scalar>),
    /// First argument that is not NULL.
    Coalesce(Vec<Scalar>),
    /// Greatest argument, without NULLs.
    Greatest(Vec<Scalar>),
    /// Least argument, without NULLs.
    Least(Vec<Scalar>),
    /// Cast by a function of the catalog: conversion, or adjustment to the modifier of the type.
    Cast(Box<Scalar>, Cast),
    /// ARRAY[...].
    Array(Vec<Scalar>),
    /// Element of an array, from 1; NULL outside.
    Element(Box<Scalar>, Box<Scalar>),
    /// Part of an array.
    Slice(Box<Scalar>, Option<Box<Scalar>>, Option<Box<Scalar>>),
    /// ROW(...), or a whole row of a relation, with the names of its fields.
    Row(Vec<(String, Scalar)>),
    /// Field of a record, from 0.
    Field(Box<Scalar>, usize),
    /// Subquery.
    Subquery(Box<Subquery>),
}

/// Conversion of a value. The result type is that of the expression.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cast {
    /// The value stays the same: `varchar` to `text`.
    Relabel,
    /// Function of one value.
    Function(ProcedureRef),
    /// Writes the value as text.
    ToText,
    /// Reads a text.
    FromText,
    /// Rounds or checks the value by the modifier of the type: `numeric(10,2)`, `varchar(5)`, `timestamp(0)`. An explicit
    /// cast cuts a text that is too long.
    Fit {
        /// True for `CAST` and `::`.
        explicit: bool,
    },
    /// Converts each element of an array. The function is `None` if only the type changes.
    Elements(Option<ProcedureRef>),
}

/// Value that is fixed when a statement or transaction begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionValue {
    /// Start of the transaction: `now()`, of type timestamptz.
    TransactionStart,
    /// Start of the statement, of type timestamptz.
    StatementStart,
}

/// A subquery in an expression.
#[derive(Clone, Debug)]
pub struct Subquery {
    /// Rows.
    pub relation: Relation,
    /// Value that the rows give.
    pub kind: SubqueryKind,
}

impl PartialEq for Subquery {
    /// Two subqueries are never equal: each has its own columns.
    fn eq(&self, _other: &Self) -> bool {
        false
    }
}

/// Value of a subquery.
#[derive(Clone, Debug)]
pub enum SubqueryKind {
    /// The column of its only row; NULL without rows, an error (21000) for several.
    Value(ColumnId),
    /// True if there is a row.
    Exists,
    /// True if the condition holds for any row, or for all: IN, ANY, ALL. It compares columns of the subquery with outer
    /// expressions.
    Quantified {
        /// Condition on one row.
        condition: Box<Scalar>,
        /// True for ALL.
        all: bool,
    },
    /// ARRAY(SELECT ...): the column of all rows, in order.
    Array(ColumnId),
}
