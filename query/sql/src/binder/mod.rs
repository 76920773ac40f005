//! Binder: gives the names, operators and functions of a syntax tree the meaning that PostgreSQL gives them.
//!
//! [`bind_query`] turns the syntax tree of a query into a [`BoundQuery`], and [`statement::bind_statement`] one that changes
//! rows into several. Other statements use a [`Binder`] for their parts: [`Binder::bind_values`] for expressions without
//! tables, and a [`ChangeScope`] for conditions over a table. All parts that one binder binds share their parameters and
//! column ids.
//!
//! | File | Contents |
//! |---|---|
//! | `tree`, `visit`, `schema` | the result, walkers over it, and the tables that a session provides |
//! | `operand`, `names`, `similar_names`, `scope`, `query_level`, `catalog_star` | places and names |
//! | `expression/` | expressions, operators, casts, calls |
//! | `routine` | calls of users' functions, and their bodies in SQL |
//! | `query/` | queries and their clauses |
//! | `change`, `statement/`, `rows_table` | statements that change rows; checks and generated columns |

mod catalog_star;
mod change;
pub mod deparse;
mod expression;
mod names;
mod operand;
mod prune;
mod query;
mod query_level;
mod refused_functions;
pub mod routine;
mod rows_table;
pub mod schema;
mod scope;
mod similar_names;
pub mod statement;
pub(crate) mod subscript_loop;
#[cfg(test)]
mod tests;
pub mod tree;
pub mod visit;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap},
    fmt,
};

pub use catalog_star::match_catalog_columns;
pub use change::{Assignment, ChangeScope, ValuePlace};
use datafusion::logical_expr::Volatility;
pub use expression::enums::label_results;
pub use expression::lineage::lost_domain_warning;
pub use expression::variables::{StatementVariables, VariableShape};
pub use refused_functions::{REFUSED_FUNCTIONS, refuse_timescale_function};
pub use rows_table::RowsTable;
use sqlparser::{ast::Query, tokenizer::Location};

use self::{
    names::SubqueryNames,
    operand::{Bound, Operand},
    query::CommonTable,
    query_level::{Clause, QueryLevel},
    schema::Schema,
    scope::Scope,
    statement::{StatementWith, TemporalLiteral},
    tree::{BoundQuery, ColumnId, ColumnSource, Relation, Scalar, ScalarKind},
};
use crate::{
    Error,
    interrupt::check_interrupt,
    parser::limits::{DEPTH_MAX, too_deep},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

/// Facts about the session and the statement that decide the meaning of expressions.
#[derive(Clone, Debug, Default)]
pub struct Environment<'a> {
    /// Text of the statement, for the positions of errors.
    pub text: &'a str,
    /// Settings of the session by which literals are read.
    pub style: TextStyle,
    /// Start of the transaction in microseconds since the Unix epoch, for `'now'` and `'today'`.
    pub transaction_start: i64,
    /// Declared types of parameters; `None` for one whose use determines its type. The list is `None` for a statement that
    /// cannot have parameters.
    pub parameters: Option<Vec<Option<PgType>>>,
}

/// Binds a query.
pub fn bind_query(
    query: &Query,
    schema: &dyn Schema,
    environment: &Environment<'_>,
) -> Result<BoundQuery, Error> {
    let mut binder = Binder::new(schema, environment);
    let mut bound = binder.bind_query(query)?;
    bound.parameters = binder.parameter_types()?;
    Ok(bound)
}

/// Origin of a column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Origin {
    /// FROM clause, or a computed value.
    #[default]
    Input,
    /// Aggregate function.
    Aggregate,
    /// Window function.
    Window,
    /// Function that returns rows.
    Set,
}

/// Facts about a column that only the binder needs.
#[derive(Clone, Debug, Default)]
struct ColumnFacts {
    /// Number of queries around the one in which the column can be used.
    level: usize,
    origin: Origin,
    /// Place of the function that computes it.
    start: Option<Location>,
    /// Names and types of the fields of a record.
    fields: Vec<(String, PgType)>,
    /// For an attribute of the result of a function in FROM: the name of that item, and its composite type.
    composite: Option<(String, PgType)>,
    /// True for the number of a function's row that only keeps the rows in order: the statement cannot name it.
    is_hidden_ordinality: bool,
    /// Column of a table or view whose values it has.
    source: Option<ColumnSource>,
    /// Its declared type, if that is a domain or an array of one.
    domain: Option<PgType>,
    lineage: expression::lineage::ValueLineage,
    /// Zone, origin and offset of the `time_bucket` that computes it; empty for other columns.
    bucket_alignment: Vec<Scalar>,
}

/// Binds the parts of one statement. After an error, it must not be used any more.
pub struct Binder<'a> {
    schema: &'a dyn Schema,
    environment: &'a Environment<'a>,
    parameters: Vec<Option<PgType>>,
    /// Facts about the column with each id.
    columns: Vec<ColumnFacts>,
    /// Queries around the current expression, the innermost last.
    levels: Vec<QueryLevel>,
    /// Common table expressions that are visible, the innermost last.
    common_tables: Vec<CommonTable>,
    /// Names of common table expressions that are defined later in the current WITH clause.
    later_tables: BTreeSet<String>,
    /// Uses of columns outside of aggregate functions, for errors about ungrouped ones.
    uses: Vec<(ColumnId, Location)>,
    subquery_names: SubqueryNames,
    /// Aliases of the columns of whole rows, each with the name of its field.
    field_aliases: BTreeSet<(String, String)>,
    /// State of the WITH clause of a statement that changes rows.
    with: StatementWith,
    /// Number of recursions so far.
    recursions: u32,
    /// Number of scans so far whose identical rows `ctid` tells apart.
    numbered_scans: usize,
    /// Places of the names that stand for relations of the [`Schema`].
    relation_starts: Vec<Location>,
    /// Number of expressions in all uses of views so far.
    view_expressions: usize,
    /// Number of queries around the current view, whose names the view cannot use.
    hidden_levels: usize,
    /// True while the stored text of a view or default is bound.
    is_in_stored_text: bool,
    /// Schema and name of the innermost view whose query is being bound.
    enclosing_view: Option<(String, String)>,
    /// Literals of dates and times, by their places; `None` unless a caller asks for them.
    temporal_literals: Option<RefCell<Vec<TemporalLiteral>>>,
    /// True if a literal was read whose value may depend on the clock.
    reads_clock: Cell<bool>,
    /// True if the caller [relaxes](tree::BoundQuery::relax_barriers) the security barriers.
    pub keeps_barriers: bool,
    /// The base types that values have got where PostgreSQL keeps their domains; for arrays, those of the elements.
    lost_domains: RefCell<BTreeSet<u32>>,
    routines: routine::RoutineState,
    policies: query::row_policies::PolicyState,
    /// The meanings of expressions; `None` unless the statement is deparsed.
    notes: Option<deparse::ExpressionNotes>,
    depth: usize,
}

impl fmt::Debug for Binder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Binder").field("levels", &self.levels).finish_non_exhaustive()
    }
}

impl<'a> Binder<'a> {
    /// Creates a binder for one statement.
    #[must_use]
    pub fn new(schema: &'a dyn Schema, environment: &'a Environment<'a>) -> Self {
        Self {
            schema,
            environment,
            parameters: environment.parameters.clone().unwrap_or_default(),
            columns: Vec::new(),
            levels: Vec::new(),
            common_tables: Vec::new(),
            later_tables: BTreeSet::new(),
            uses: Vec::new(),
            subquery_names: SubqueryNames::new(),
            field_aliases: BTreeSet::new(),
            with: StatementWith::default(),
            recursions: 0,
            numbered_scans: 0,
            relation_starts: Vec::new(),
            view_expressions: 0,
            hidden_levels: 0,
            is_in_stored_text: false,
            enclosing_view: None,
            temporal_literals: None,
            keeps_barriers: false,
            reads_clock: Cell::new(false),
            lost_domains: RefCell::default(),
            routines: routine::RoutineState::default(),
            policies: Default::default(),
            notes: None,
            depth: 0,
        }
    }

    /// Binds a query. The types of its parameters are known when all parts of the statement are bound: they are empty in
    /// the result.
    pub fn bind_query(&mut self, query: &Query) -> Result<BoundQuery, Error> {
        let bound = self.bind_top_query(query, &[]);
        bound.map_err(|error| error.into_error(self.environment.text))
    }

    /// Binds the query of INSERT. Its first columns are converted to the types of `targets`.
    pub fn bind_insert_query(
        &mut self,
        query: &Query,
        targets: &[Assignment],
    ) -> Result<BoundQuery, Error> {
        let bound = self.bind_top_query(query, targets);
        bound.map_err(|error| error.into_error(self.environment.text))
    }

    /// Returns the types of the statement's parameters, after all its parts were bound.
    pub fn parameter_types(&self) -> Result<Vec<PgType>, Error> {
        let known = |(at, pg_type): (usize, &Option<PgType>)| {
            pg_type.ok_or_else(|| {
                let number = at + 1;
                let message = format!("could not determine data type of parameter ${number}");
                Error::of("42P18", message)
            })
        };
        self.parameters.iter().enumerate().map(known).collect()
    }

    /// Returns the places in the statement at which a name stands for a relation, not for a common table expression.
    #[must_use]
    pub fn relation_starts(&self) -> &[Location] {
        &self.relation_starts
    }

    /// Returns true if the same text may give another query at another time, because it has a literal such as `'today'`.
    #[must_use]
    pub const fn reads_clock(&self) -> bool {
        self.reads_clock.get()
    }

    /// Creates a column that the current query can use.
    fn add_column(&mut self, origin: Origin, start: Option<Location>) -> ColumnId {
        let level = self.levels.len().saturating_sub(1);
        self.add_column_at(level, origin, start)
    }

    /// Creates a column that the query with this number can use.
    fn add_column_at(&mut self, level: usize, origin: Origin, start: Option<Location>) -> ColumnId {
        let id = ColumnId(u32::try_from(self.columns.len()).expect("memory ends before"));
        self.columns.push(ColumnFacts { level, origin, start, ..ColumnFacts::default() });
        id
    }

    #[expect(clippy::indexing_slicing, reason = "ids are made by `add_column_at`")]
    fn facts(&self, id: ColumnId) -> &ColumnFacts {
        &self.columns[id.0 as usize]
    }

    #[expect(clippy::indexing_slicing, reason = "ids are made by `add_column_at`")]
    fn facts_mut(&mut self, id: ColumnId) -> &mut ColumnFacts {
        &mut self.columns[id.0 as usize]
    }

    /// Records that these columns are those of a table or view, in its order.
    fn note_sources(&mut self, schema: &str, name: &str, columns: impl Iterator<Item = ColumnId>) {
        let relation = self.schema.relation_oid(schema, name);
        let mut domains = self.schema.column_domains(schema, name).into_iter();
        for (id, number) in columns.zip(1..=i16::MAX) {
            self.facts_mut(id).domain = domains.next().flatten();
            self.facts_mut(id).source = relation.map(|relation| ColumnSource { relation, number });
        }
    }

    /// Returns the source of an expression that only names a column.
    fn source_of(&self, scalar: &Scalar) -> Option<ColumnSource> {
        let ScalarKind::Column(id) = scalar.kind else { return None };
        self.facts(id).source
    }

    /// Returns the state of the innermost query.
    fn level(&self) -> &QueryLevel {
        self.levels.last().expect("expressions are bound within a query")
    }

    /// Returns the state of the innermost query, to change it.
    fn level_mut(&mut self) -> &mut QueryLevel {
        self.levels.last_mut().expect("expressions are bound within a query")
    }

    /// Returns the scopes of all visible queries, from the innermost outwards.
    fn scopes(&self) -> impl Iterator<Item = &Scope> + Clone {
        self.levels.iter().skip(self.hidden_levels).rev().map(|level| &level.scope)
    }

    /// Forgets the uses of columns after the first `known`, but for columns of queries outside of the one with the number
    /// `level`.
    fn forget_uses(&mut self, known: usize, level: usize) {
        let later = self.uses.split_off(known);
        let outer = later.into_iter().filter(|(id, _)| self.facts(*id).level < level);
        let outer: Vec<_> = outer.collect();
        self.uses.extend(outer);
    }

    /// Binds a part of the current query that belongs to `clause`.
    fn within<T>(&mut self, clause: Clause, bind: impl FnOnce(&mut Self) -> Bound<T>) -> Bound<T> {
        let outer = std::mem::replace(&mut self.level_mut().clause, clause);
        let bound = bind(self);
        self.level_mut().clause = outer;
        bound
    }

    /// Binds a nested expression or query, unless the nesting is too deep.
    fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> Bound<T>) -> Bound<T> {
        check_interrupt()?;
        // The outermost query and the innermost operand are no levels.
        if self.depth >= DEPTH_MAX + 2 {
            return Err(too_deep().into());
        }
        self.depth += 1;
        let bound = bind(self);
        self.depth -= 1;
        bound
    }

    /// Returns a copy of an expression for a second place. The columns of its subqueries get new ids.
    fn copy(&mut self, operand: &Operand) -> Operand {
        let mut copy = operand.clone();
        copy.scalar = self.copy_scalar(&operand.scalar);
        copy
    }

    fn copy_scalar(&mut self, scalar: &Scalar) -> Scalar {
        let mut defined = BTreeSet::new();
        scalar.each_subquery(&mut |subquery| {
            subquery.relation.each_definition(&mut |id| _ = defined.insert(id));
        });
        let names = self.new_names(&defined);
        let mut copy = scalar.clone();
        copy.rename(&names);
        copy
    }

    /// Returns a copy of a relation whose columns have new ids, and these ids.
    fn copy_relation(&mut self, relation: &Relation) -> (Relation, HashMap<ColumnId, ColumnId>) {
        let mut defined = BTreeSet::new();
        relation.each_definition(&mut |id| _ = defined.insert(id));
        let names = self.new_names(&defined);
        let mut copy = relation.clone();
        copy.rename(&names);
        (copy, names)
    }

    fn new_names(&mut self, columns: &BTreeSet<ColumnId>) -> HashMap<ColumnId, ColumnId> {
        let mut names = HashMap::with_capacity(columns.len());
        for id in columns {
            let facts = self.facts(*id).clone();
            let new = self.add_column_at(facts.level, facts.origin, facts.start);
            *self.facts_mut(new) = facts;
            names.insert(*id, new);
        }
        names
    }
}

/// Returns true if two computations of an expression may differ.
fn is_volatile(scalar: &Scalar) -> bool {
    scalar.any(&mut is_volatile_call)
}

/// Returns true for a call of a volatile function. Its arguments are not tested.
pub fn is_volatile_call(scalar: &Scalar) -> bool {
    match &scalar.kind {
        ScalarKind::Call(procedure, _) => procedure.volatility == 'v',
        ScalarKind::External(function, _) => {
            function.signature().volatility == Volatility::Volatile
        }
        _ => false,
    }
}
