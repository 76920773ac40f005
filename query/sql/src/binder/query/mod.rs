//! Queries: SELECT, VALUES, set operations and WITH, and the clauses that follow them.

pub(super) mod asof_join;
mod from;
mod function_order;
mod gap_fill;
mod group;
mod inline;
mod join;
mod order;
mod recursion;
pub(super) mod row_policies;
mod security_barrier;
mod select;
mod set_operation;
mod table_function;
mod table_sample;
mod target;
mod values;
mod with;

use std::collections::BTreeSet;

use sqlparser::ast::{
    Expr, Fetch, LimitClause, LockClause, Offset, OrderBy, OrderByExpr, OrderByKind, Query,
    SetExpr, Table, Value,
};

pub(super) use self::{
    target::Target,
    with::{CommonTable, uses_of},
};
use super::{
    Binder, Origin,
    change::Assignment,
    is_volatile,
    names::{refuse, syntax_error},
    operand::{BindError, Bound, Operand},
    prune::prune,
    tree::{
        BoundQuery, ColumnId, Limit, OutputColumn, Relation, Scalar, ScalarKind, SortKey, TableScan,
    },
};
use crate::{
    Error,
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Rows of a query with the expressions of its output columns.
#[derive(Debug)]
struct Rows {
    /// Rows that the expressions read. They have no order, unless a part of them was taken.
    relation: Relation,
    /// Names and values of the output columns. A literal without a type keeps none until the use of the query gives it one.
    outputs: Vec<(String, Operand)>,
    /// Order of the result.
    order: Vec<SortKey>,
}

/// Rows of a query whose output columns are computed.
#[derive(Debug)]
pub(super) struct ColumnRows {
    /// Rows. They have no order, unless a part of them was taken.
    pub(super) relation: Relation,
    /// Output columns.
    pub(super) output: Vec<OutputColumn>,
    /// Order of the result.
    pub(super) order: Vec<SortKey>,
}

/// Clauses after the body of a query.
#[derive(Clone, Copy, Debug, Default)]
struct Tail<'a> {
    order: &'a [OrderByExpr],
    skip: Option<&'a Expr>,
    fetch: Option<RowCount<'a>>,
    with_ties: bool,
    locks: &'a [LockClause],
    /// True if a query around the parentheses has WITH.
    has_with: bool,
}

/// Number of rows to return.
#[derive(Clone, Copy, Debug)]
enum RowCount<'a> {
    /// `LIMIT n`.
    Given(&'a Expr),
    /// `FETCH FIRST ROW ONLY`.
    One,
}

impl Binder<'_> {
    /// Binds the query of a statement. Its columns are converted to the types of `targets`, if there are any.
    pub(super) fn bind_top_query(
        &mut self,
        query: &Query,
        targets: &[Assignment],
    ) -> Bound<BoundQuery> {
        let mut query = self.bind_output(query, targets)?;
        self.finish_query(&mut query)?;
        Ok(query)
    }

    /// Like [`Binder::bind_top_query`], but [`Binder::finish_query`] must follow when the common table expressions around the
    /// query are out of use.
    pub(super) fn bind_output(
        &mut self,
        query: &Query,
        targets: &[Assignment],
    ) -> Bound<BoundQuery> {
        let mut rows = self.bind_query_rows(query, Tail::default())?;
        let extra = rows.outputs.get(targets.len()).filter(|_| !targets.is_empty());
        if let Some((_, extra)) = extra {
            let error = Error::of("42601", "INSERT has more expressions than target columns");
            return Err(BindError::new(extra.start, error));
        }
        for ((_, value), target) in rows.outputs.iter_mut().zip(targets) {
            let operand = std::mem::replace(value, Operand::null(value.start));
            *value = self.assign(operand, target)?;
        }
        for (_, value) in rows.outputs.iter_mut().filter(|(_, value)| value.field_starts.is_some())
        {
            *value = self.finish_result_row(value.clone())?;
        }
        rows.outputs.iter().for_each(|(_, value)| self.warn_of_numbered_fields(&value.scalar));
        if rows.order.is_empty() {
            rows.order = attribute_order(&rows.relation).unwrap_or_default();
        }
        // Functions such as `nextval` see the rows in the order of the result.
        if rows.outputs.iter().any(|(_, value)| is_volatile(&value.scalar)) {
            rows.relation = ordered(rows.relation, rows.order.clone());
        }
        let ColumnRows { relation, output, order } = self.compute_outputs(rows)?;
        let sources = output.iter().map(|column| self.facts(column.id).source).collect();
        let domains = output
            .iter()
            .enumerate()
            .filter_map(|(at, column)| Some((at, self.facts(column.id).domain?)))
            .collect();
        let is_lost = |OutputColumn { id, pg_type, .. }: &OutputColumn| {
            self.may_lack_domain(&Scalar { kind: ScalarKind::Column(*id), pg_type: *pg_type })
        };
        let lost_domains =
            output.iter().enumerate().filter(|(_, own)| is_lost(own)).map(|(at, _)| at).collect();
        let query = BoundQuery::new(ordered(relation, order), output);
        Ok(BoundQuery { sources, domains, lost_domains, ..query })
    }

    /// Warns of a value for a client that shows OIDs where PostgreSQL shows names.
    fn warn_of_numbered_fields(&self, value: &Scalar) {
        if self.schema.variables().is_some() {
            return;
        }
        self.warn_of_numbered_elements(value.pg_type);
        if value.pg_type != PgType::RECORD {
            return;
        }
        for (name, pg_type) in self.fields_of(value) {
            self.warn_of_numbered_elements(pg_type);
            if catalog().type_entry(pg_type.oid).is_some_and(|own| own.name.starts_with("reg")) {
                self.schema.warn(format!("field \"{name}\" of a record shows an OID instead of a name; cast the field to text"));
            }
        }
    }

    /// Puts common table expressions in their places, and removes columns that nothing uses.
    pub(super) fn finish_query(&mut self, query: &mut BoundQuery) -> Bound<()> {
        self.inline_shared(&mut query.relation)?;
        self.inline_lookups(&mut query.relation);
        if self.routines.callers.is_empty() && !self.keeps_barriers {
            query.relax_barriers();
        }
        self.remove_needless_sort(&mut query.relation);
        prune(&mut query.relation, query.output.iter().map(|column| column.id));
        self.check_parameters(&query.relation)
    }

    /// Binds a query inside of another one.
    pub(super) fn bind_rows(&mut self, query: &Query) -> Bound<ColumnRows> {
        let rows = self.bind_query_rows(query, Tail::default())?;
        let mut rows = self.compute_outputs(rows)?;
        // Two outputs of one column differ above: a grouping set may leave out only one of them.
        let mut seen = BTreeSet::new();
        let mut copies = Vec::new();
        for column in rows.output.iter_mut().filter(|column| !seen.insert(column.id)) {
            let value = Scalar { kind: ScalarKind::Column(column.id), pg_type: column.pg_type };
            column.id = self.add_computed(value, self.levels.len(), &mut copies);
        }
        rows.relation = map(rows.relation, copies);
        Ok(rows)
    }

    /// Refuses parameters that were used before anything determined their type.
    fn check_parameters(&self, relation: &Relation) -> Bound<()> {
        if self.parameters.is_empty() {
            return Ok(());
        }
        let mut undetermined = None;
        relation.any(&mut |scalar| {
            if let (ScalarKind::Parameter(at), PgType::UNKNOWN) = (&scalar.kind, scalar.pg_type) {
                undetermined = Some(at + 1);
            }
            undetermined.is_some()
        });
        let Some(number) = undetermined else { return Ok(()) };
        let known = self.parameters.get(number - 1).is_some_and(Option::is_some);
        let message = format_args!("could not determine data type of parameter ${number}");
        Err(Error::of(if known { "42P08" } else { "42P18" }, message).into())
    }

    /// Computes the output columns that are no columns of the relation yet.
    fn compute_outputs(&mut self, rows: Rows) -> Bound<ColumnRows> {
        let Rows { relation, outputs, order } = rows;
        let mut add = Vec::new();
        let mut output = Vec::with_capacity(outputs.len());
        for (name, value) in outputs {
            let value = self.known(value)?;
            let pg_type = value.pg_type();
            let id = self.column_for(value.scalar, self.levels.len(), &mut add);
            output.push(OutputColumn { id, name, pg_type });
        }
        let relation = self.sort_for_calls(relation, &order, add.iter().map(|(_, value)| value));
        Ok(ColumnRows { relation: map(relation, add), output, order })
    }

    /// Returns the column that an expression is, or a new one that `add` computes. `level` is the number of the query whose
    /// rows these are: a column of an outer query becomes one of them by a copy.
    fn column_for(
        &mut self,
        scalar: Scalar,
        level: usize,
        add: &mut Vec<(ColumnId, Scalar)>,
    ) -> ColumnId {
        if let ScalarKind::Column(id) = scalar.kind
            && self.facts(id).level >= level
        {
            return id;
        }
        self.add_computed(scalar, level, add)
    }

    /// Returns a new column of the query with the number `level`, which `add` computes.
    fn add_computed(
        &mut self,
        scalar: Scalar,
        level: usize,
        add: &mut Vec<(ColumnId, Scalar)>,
    ) -> ColumnId {
        let fields = match scalar.pg_type {
            PgType::RECORD => self.fields_of(&scalar),
            _ => Vec::new(),
        };
        let id = self.add_column_at(level, Origin::Input, None);
        self.facts_mut(id).fields = fields;
        self.facts_mut(id).source = self.source_of(&scalar);
        self.facts_mut(id).domain = self.domain_of(&scalar);
        self.facts_mut(id).lineage = self.lineage_of(&scalar);
        self.facts_mut(id).bucket_alignment = self.bucket_alignment_of(&scalar);
        add.push((id, scalar));
        id
    }

    /// Binds a query with the clauses that follow its parentheses.
    fn bind_query_rows(&mut self, query: &Query, outer: Tail<'_>) -> Bound<Rows> {
        let Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        refuse(for_clause.is_some(), "for")?;
        refuse(settings.is_some(), "settings")?;
        refuse(format_clause.is_some(), "format")?;
        refuse(!pipe_operators.is_empty(), "|>")?;
        let own = tail_of(order_by.as_ref(), limit_clause.as_ref(), fetch.as_ref())?;
        let mut tail = join_tails(Tail { locks, ..own }, outer)?;
        if with.is_some() && tail.has_with {
            return Err(Error::of("42601", "multiple WITH clauses not allowed").into());
        }
        tail.has_with |= with.is_some();
        let visible = self.common_tables.len();
        if let Some(with) = with {
            self.bind_with(with)?;
        }
        let rows = self.bind_body(body, tail)?;
        self.common_tables.truncate(visible);
        Ok(rows)
    }

    fn bind_body(&mut self, body: &SetExpr, tail: Tail<'_>) -> Bound<Rows> {
        self.check_locked_body(body, tail.locks)?;
        match body {
            SetExpr::Select(select) => self.nested(|binder| binder.bind_select(select, tail)),
            SetExpr::Query(query) => self.nested(|binder| binder.bind_query_rows(query, tail)),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                self.bind_set_operation(left, *op, *set_quantifier, right, tail)
            }
            SetExpr::Values(values) => self.bind_values_query(values, tail),
            SetExpr::Table(table) => {
                let Table { table_name, schema_name } = table.as_ref();
                self.bind_table_command(schema_name.as_ref(), table_name.as_ref(), tail)
            }
            SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => {
                Err(Error::unsupported("a statement that changes rows in this place").into())
            }
        }
    }
}

/// Adds computed columns to a relation.
fn map(relation: Relation, add: Vec<(ColumnId, Scalar)>) -> Relation {
    match add.is_empty() {
        true => relation,
        false => Relation::Map { input: Box::new(relation), add },
    }
}

/// Keeps the rows for which a condition is true.
pub(super) fn filter(relation: Relation, condition: Option<Scalar>) -> Relation {
    let conditions = match condition {
        None => return relation,
        Some(Scalar { kind: ScalarKind::And(conditions), .. }) => conditions,
        Some(condition) => vec![condition],
    };
    Relation::Filter { input: Box::new(relation), conditions }
}

/// Gives a relation its order, if it does not have it already.
pub(super) fn ordered(relation: Relation, order: Vec<SortKey>) -> Relation {
    let mut inner = &relation;
    // A subquery becomes a join, which keeps no order.
    while let Relation::Map { input, add } = inner
        && !add.iter().any(|(_, value)| has_subquery(value))
    {
        inner = input;
    }
    let is_ordered = matches!(inner, Relation::Limit(limit) if limit.order == order);
    if order.is_empty() || is_ordered {
        return relation;
    }
    let limit = Limit { input: relation, order, skip: None, fetch: None, with_ties: false };
    Relation::Limit(Box::new(limit))
}

/// Returns the order of columns for rows that come from `pg_attribute`. PostgreSQL's plans keep that order through joins,
/// and drivers such as ADBC's rely on it.
fn attribute_order(relation: &Relation) -> Option<Vec<SortKey>> {
    match relation {
        Relation::Filter { input, .. } => attribute_order(input),
        Relation::Join(join) => {
            attribute_order(&join.left).or_else(|| attribute_order(&join.right))
        }
        Relation::Table(TableScan { table, columns })
            if table.name == "pg_attribute" && table.schema == "pg_catalog" =>
        {
            let key = |name: &str| {
                let ((id, _), own) =
                    columns.iter().zip(&table.columns).find(|(_, own)| own.name == name)?;
                let expression = Scalar { kind: ScalarKind::Column(*id), pg_type: own.pg_type };
                Some(SortKey { expression, descending: false, nulls_first: false })
            };
            ["attrelid", "attnum"].into_iter().map(key).collect()
        }
        _ => None,
    }
}

fn has_subquery(scalar: &Scalar) -> bool {
    scalar.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)))
}

/// Returns the clauses after the body of a query.
fn tail_of<'a>(
    order_by: Option<&'a OrderBy>,
    limit: Option<&'a LimitClause>,
    fetch: Option<&'a Fetch>,
) -> Bound<Tail<'a>> {
    let mut tail = Tail::default();
    if let Some(OrderBy { kind, interpolate }) = order_by {
        refuse(interpolate.is_some(), "interpolate")?;
        match kind {
            OrderByKind::Expressions(order) => tail.order = order,
            OrderByKind::All(_) => return Err(syntax_error("all")),
        }
    }
    match limit {
        None => {}
        Some(LimitClause::LimitOffset { limit, offset, limit_by }) => {
            refuse(!limit_by.is_empty(), "by")?;
            tail.fetch = limit.as_ref().map(RowCount::Given);
            tail.skip = offset.as_ref().map(|Offset { value, rows: _ }| value);
        }
        Some(LimitClause::OffsetCommaLimit { .. }) => {
            let error = Error::of("42601", "LIMIT #,# syntax is not supported");
            return Err(error.with_hint("Use separate LIMIT and OFFSET clauses.").into());
        }
    }
    if let Some(Fetch { with_ties, percent, quantity }) = fetch {
        refuse(*percent, "percent")?;
        // The parser has moved a count in parentheses to LIMIT, and has left an empty text.
        let is_moved = matches!(quantity, Some(Expr::Value(count)) if count.value == Value::SingleQuotedString(String::new()));
        refuse(tail.fetch.is_some() && !is_moved, "fetch")?;
        tail.fetch.get_or_insert(quantity.as_ref().map_or(RowCount::One, RowCount::Given));
        tail.with_ties = *with_ties;
    }
    Ok(tail)
}

/// Joins the clauses inside and outside of a query's parentheses: each may be there once.
fn join_tails<'a>(own: Tail<'a>, outer: Tail<'a>) -> Bound<Tail<'a>> {
    let twice = [
        ("ORDER BY", !own.order.is_empty() && !outer.order.is_empty()),
        ("OFFSET", own.skip.is_some() && outer.skip.is_some()),
        ("LIMIT", own.fetch.is_some() && outer.fetch.is_some()),
    ];
    if let Some((clause, _)) = twice.into_iter().find(|(_, twice)| *twice) {
        let message = format_args!("multiple {clause} clauses not allowed");
        return Err(Error::of("42601", message).into());
    }
    if !own.locks.is_empty() && !outer.locks.is_empty() {
        return Err(
            Error::unsupported("a locking clause both inside and outside of parentheses").into()
        );
    }
    Ok(Tail {
        locks: if own.locks.is_empty() { outer.locks } else { own.locks },
        order: if own.order.is_empty() { outer.order } else { own.order },
        skip: own.skip.or(outer.skip),
        fetch: own.fetch.or(outer.fetch),
        with_ties: own.with_ties || outer.with_ties,
        has_with: outer.has_with,
    })
}

/// Returns the value of an integer literal.
fn integer_literal(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Value(literal) => match &literal.value {
            Value::Number(digits, false) => digits.parse().ok(),
            _ => None,
        },
        _ => None,
    }
}
