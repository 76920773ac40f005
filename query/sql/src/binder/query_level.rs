//! State of a query whose parts are being bound: its tables, and the aggregates, window functions and functions that
//! return rows, which become relations of their own.

use sqlparser::tokenizer::Location;

use super::{
    operand::{BindError, Bound},
    scope::Scope,
    tree::{AggregateCall, ColumnId, Frame, OutputColumn, Relation, Scalar, SortKey, WindowCall},
};
use crate::Error;

/// Part of a statement in which an expression stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Clause {
    /// Select list.
    #[default]
    Select,
    /// WHERE.
    Where,
    /// Condition of a join.
    Join,
    /// Subquery in FROM.
    FromSubquery,
    /// Function in FROM.
    FromFunction,
    /// GROUP BY.
    GroupBy,
    /// HAVING.
    Having,
    /// FILTER of an aggregate function.
    Filter,
    /// PARTITION BY or ORDER BY of a window.
    WindowDefinition,
    /// Distance in a window frame, with the unit of the frame.
    WindowFrame(&'static str),
    /// DISTINCT ON.
    DistinctOn,
    /// ORDER BY.
    OrderBy,
    /// LIMIT.
    Limit,
    /// OFFSET.
    Offset,
    /// VALUES.
    Values,
    /// SET of UPDATE.
    Update,
    /// Condition of a WHEN clause of MERGE.
    MergeWhen,
    /// RETURNING.
    Returning,
    /// Argument of EXECUTE.
    Execute,
    /// Argument of CALL.
    Call,
    /// Default value of a column.
    Default,
    /// CHECK constraint.
    Check,
    /// Expression of a generated column.
    Generation,
    Trigger,
}

/// Kind of a function that is not allowed everywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpecialFunction {
    /// Aggregate function.
    Aggregate,
    /// `grouping(...)`.
    Grouping,
    /// Function with OVER.
    Window,
    /// Function that returns rows.
    Set,
}

impl Clause {
    /// Returns the name of the clause in messages.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Select => "SELECT",
            Self::Where => "WHERE",
            Self::Join => "JOIN conditions",
            Self::FromSubquery => "FROM clause of their own query level",
            Self::FromFunction => "functions in FROM",
            Self::GroupBy => "GROUP BY",
            Self::Having => "HAVING",
            Self::Filter => "FILTER",
            Self::WindowDefinition => "window definitions",
            Self::WindowFrame(unit) => unit,
            Self::DistinctOn => "DISTINCT ON",
            Self::OrderBy => "ORDER BY",
            Self::Limit => "LIMIT",
            Self::Offset => "OFFSET",
            Self::Values => "VALUES",
            Self::Update => "UPDATE",
            Self::MergeWhen => "MERGE WHEN conditions",
            Self::Returning => "RETURNING",
            Self::Execute => "EXECUTE parameters",
            Self::Call => "CALL arguments",
            Self::Default => "DEFAULT expressions",
            Self::Check => "check constraints",
            Self::Trigger => "trigger WHEN conditions",
            Self::Generation => "column generation expressions",
        }
    }

    const fn allows(self, function: SpecialFunction) -> bool {
        match function {
            SpecialFunction::Aggregate | SpecialFunction::Grouping => matches!(
                self,
                Self::Select
                    | Self::Having
                    | Self::OrderBy
                    | Self::DistinctOn
                    | Self::WindowDefinition
            ),
            SpecialFunction::Window => {
                matches!(self, Self::Select | Self::OrderBy | Self::DistinctOn)
            }
            SpecialFunction::Set => {
                matches!(self, Self::Select | Self::OrderBy | Self::DistinctOn | Self::GroupBy)
            }
        }
    }

    /// Refuses a function in a clause that must not have one.
    pub(super) fn check(self, function: SpecialFunction, start: Location) -> Bound<()> {
        if self.allows(function) {
            return Ok(());
        }
        let (state, functions) = match function {
            SpecialFunction::Aggregate => ("42803", "aggregate functions"),
            SpecialFunction::Grouping => ("42803", "grouping operations"),
            SpecialFunction::Window => ("42P20", "window functions"),
            SpecialFunction::Set => ("0A000", "set-returning functions"),
        };
        let clause = match (self, function) {
            (Self::WindowFrame(_), SpecialFunction::Window | SpecialFunction::Set) => {
                Self::WindowDefinition.name()
            }
            _ => self.name(),
        };
        let message = match (self, function) {
            (Self::FromFunction, SpecialFunction::Set) => {
                "set-returning functions must appear at top level of FROM".to_owned()
            }
            _ => format!("{functions} are not allowed in {clause}"),
        };
        Err(BindError::new(start, Error::of(state, message)))
    }
}

/// A window of the WINDOW clause or of OVER.
#[derive(Clone, Debug, Default)]
pub(super) struct Window {
    /// Name in the WINDOW clause; empty for one of OVER.
    pub(super) name: String,
    /// PARTITION BY.
    pub(super) partition: Vec<Scalar>,
    /// ORDER BY.
    pub(super) order: Vec<SortKey>,
    /// Frame; `None` for the default one.
    pub(super) frame: Option<Frame>,
}

/// Function that returns rows in a select list.
#[derive(Clone, Debug)]
pub(super) struct SetCall {
    /// The columns that hold its values.
    pub(super) columns: Vec<OutputColumn>,
    /// The call.
    pub(super) call: Scalar,
    /// Number of functions that return rows within its arguments, one inside the other.
    pub(super) depth: usize,
}

/// `grouping(...)`.
#[derive(Clone, Debug)]
pub(super) struct GroupingCall {
    /// Result.
    pub(super) id: ColumnId,
    /// Arguments with their places.
    pub(super) arguments: Vec<(Scalar, Location)>,
}

/// State of a query while its parts are bound.
#[derive(Debug, Default)]
pub(super) struct QueryLevel {
    /// Tables of its FROM clause.
    pub(super) scope: Scope,
    /// Part of the query that is bound now.
    pub(super) clause: Clause,
    /// Aggregate functions, also those in subqueries that belong to this query.
    pub(super) aggregates: Vec<(ColumnId, AggregateCall)>,
    /// Arguments before WITHIN GROUP, which must have one value for each group.
    pub(super) direct_arguments: Vec<Scalar>,
    /// Calls of `grouping`.
    pub(super) groupings: Vec<GroupingCall>,
    /// Window functions.
    pub(super) window_calls: Vec<(ColumnId, WindowCall)>,
    /// Functions that return rows.
    pub(super) set_calls: Vec<SetCall>,
    /// Place of the last function that returns rows in the current construct.
    pub(super) last_set: Option<Location>,
    /// Windows of the WINDOW clause.
    pub(super) windows: Vec<Window>,
    /// True if the FROM clause reads the rows of the last step of a recursion.
    pub(super) is_recursive_step: bool,
    /// Order of the only item in FROM, if it has one.
    pub(super) source_order: Vec<SortKey>,
    /// True if a function in FROM reads the rows to its left.
    pub(super) has_lateral_function: bool,
    /// Names and rows of the items of FROM, if the query has a locking clause.
    pub(super) lockable_items: Option<Vec<(String, Relation)>>,
    /// The scans whose identical rows `ctid` tells apart; `None` if the query cannot number them.
    pub(super) numbered_scans: Option<Vec<super::expression::row_address::NumberedScan>>,
}
