//! SELECT: the select list, and the order in which the clauses work on the rows.
//!
//! ```text
//! FROM, WHERE ─ functions that return rows, if keys use them ─ GROUP BY ─ HAVING ─ gap filling ─ window functions
//!   ─ functions that return rows ─ select list ─ DISTINCT ─ ORDER BY ─ FOR UPDATE ─ LIMIT
//! ```

mod locked_tables;
mod locking_step;

use std::collections::BTreeSet;

use sqlparser::{
    ast::{
        DataType, Distinct, Expr, Ident, ObjectName, Select, SelectFlavor, SelectItem,
        SelectItemQualifiedWildcardKind, TypedString, Value, ValueWithSpan,
        WildcardAdditionalOptions,
    },
    tokenizer::Location,
};

use super::{
    Rows, Tail, filter,
    function_order::ordinality_key,
    map,
    order::{Limits, SortTarget},
    target::{Target, Targets},
};
use crate::{
    Error,
    binder::{
        Binder,
        names::{column_name, refuse, syntax_error, without_brackets},
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        query_level::{Clause, QueryLevel, SetCall},
        scope::ScopeColumn,
        tree::{
            Aggregate, ColumnId, Expand, Frame, FrameBound, FrameUnit, Limit, Relation, Scalar,
            ScalarKind, SortKey,
        },
    },
    parser::fold,
};

/// Greatest number of columns of a result.
const COLUMNS_MAX: usize = 1_664;
/// Window functions for which all rows without an order are peers.
const RANKING: [&str; 4] = ["rank", "dense_rank", "percent_rank", "cume_dist"];

/// Bound DISTINCT.
#[derive(Debug)]
pub(super) enum Distinctness {
    /// All rows remain.
    All,
    /// DISTINCT.
    Rows,
    /// DISTINCT ON: positions of the keys among the values.
    On(Vec<usize>),
}

/// Clauses of a query after its select list.
#[derive(Debug)]
pub(super) struct Arrangement {
    pub(super) distinct: Distinctness,
    pub(super) sort: Vec<SortTarget>,
    pub(super) limits: Limits,
}

impl Binder<'_> {
    /// Binds a SELECT with the clauses that follow it.
    pub(super) fn bind_select(&mut self, select: &Select, tail: Tail<'_>) -> Bound<Rows> {
        check_clauses(select)?;
        let lockable_items = (!tail.locks.is_empty()).then(Vec::new);
        let numbered_scans = Some(Vec::new());
        self.levels.push(QueryLevel { lockable_items, numbered_scans, ..QueryLevel::default() });
        let level = self.levels.len() - 1;
        let first_use = self.uses.len();
        let mut relation = self.bind_from(&select.from)?;
        self.forget_uses(first_use, level);
        self.bind_named_windows(&select.named_window)?;
        let mut targets = self.bind_select_list(&select.projection)?;
        let last_use = self.uses.len();
        let condition = select.selection.as_ref().map(|condition| {
            self.within(Clause::Where, |binder| binder.bind_boolean(condition, "WHERE"))
        });
        let condition = condition.transpose()?.map(|own| self.for_lookups(own));
        self.forget_uses(last_use, level);
        let having = select.having.as_ref().map(|condition| {
            self.within(Clause::Having, |binder| binder.bind_boolean(condition, "HAVING"))
        });
        let mut having = having.transpose()?;
        let sort = self.bind_order(tail.order, &mut targets)?;
        let grouping = self.bind_group_by(&select.group_by, &mut targets)?;
        let distinct = self.bind_distinct(select.distinct.as_ref(), &mut targets, &sort)?;
        let limits = self.bind_limits(tail)?;
        let numbered = self.take_numbered_scans();
        self.number_scans(&mut relation, &numbered);
        let has_group_by = grouping.is_given;
        let relation = match tail.locks.is_empty() {
            true => self.sort_source(relation, condition.as_ref(), &targets),
            false => relation,
        };
        let mut relation = filter(relation, condition);
        let locked = self.find_locked_tables(select, has_group_by, &relation, tail)?;
        self.hide_unlockable_rows(&mut relation, &locked);
        let relation = match self.group(relation, grouping, &mut targets, &mut having)? {
            Relation::Aggregate(groups) if has_group_by => {
                self.fill_gaps(groups, having, &mut targets)?
            }
            other => filter(other, having),
        };
        let relation = self.add_windows(relation);
        let arrangement = Arrangement { distinct, sort, limits };
        let rows = match locked.is_empty() {
            true => self.arrange(relation, targets, arrangement)?,
            false => self.arrange_locked(relation, targets, arrangement, locked, tail)?,
        };
        self.levels.pop();
        self.forget_uses(first_use, level);
        Ok(rows)
    }

    /// Keeps the order of the FROM clause if a clause of the current query has side effects.
    fn sort_source(
        &self,
        rows: Relation,
        condition: Option<&Scalar>,
        targets: &Targets,
    ) -> Relation {
        let level = self.level();
        let mut values = Vec::from_iter(condition);
        for (_, call) in &level.aggregates {
            call.each_scalar(&mut |value| values.push(value));
        }
        values.extend(level.set_calls.iter().map(|set| &set.call));
        values.extend(targets.iter().map(|target| &target.value.scalar));
        self.sort_for_calls(rows, &level.source_order, values.into_iter())
    }

    pub(in crate::binder) fn bind_select_list(&mut self, items: &[SelectItem]) -> Bound<Targets> {
        let mut targets = Vec::with_capacity(items.len());
        for item in items {
            match item {
                // As in PostgreSQL, neither parentheses nor an alias make a record of `t.*`.
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, alias: _ }
                    if starred_table(expr).is_some() =>
                {
                    let table = starred_table(expr).expect("the guard has found it");
                    targets.extend(self.table_columns(table)?);
                }
                SelectItem::UnnamedExpr(expr) => {
                    let value = self.bind(expr)?;
                    let name = column_name(expr, &self.subquery_names);
                    targets.push((name, value));
                }
                SelectItem::ExprWithAlias { expr, alias } => match alias.quote_style {
                    Some('\'') => {
                        // The parser takes `inet '10.0.0.1'` for a column with an alias.
                        let literal = named_literal(expr, alias)?;
                        let name = column_name(&literal, &self.subquery_names);
                        targets.push((name, self.bind(&literal)?));
                    }
                    _ => {
                        check_number_end(expr, alias)?;
                        targets.push((fold(alias), self.bind(expr)?));
                    }
                },
                SelectItem::QualifiedWildcard(kind, options) => {
                    check_wildcard(options)?;
                    targets.extend(match kind {
                        SelectItemQualifiedWildcardKind::ObjectName(table) => {
                            self.table_columns(table)?
                        }
                        SelectItemQualifiedWildcardKind::Expr(record) => {
                            let record = self.bind(record)?;
                            self.all_fields(record)?
                        }
                    });
                }
                SelectItem::Wildcard(options) => {
                    check_wildcard(options)?;
                    targets.extend(self.all_columns(options.wildcard_token.0.span.start)?);
                }
                SelectItem::ExprWithAliases { .. } => return Err(syntax_error("(")),
            }
        }
        if targets.len() > COLUMNS_MAX {
            let message = format_args!("target lists can have at most {COLUMNS_MAX} entries");
            return Err(Error::of("54011", message).into());
        }
        targets.iter().for_each(|(_, value)| self.warn_of_shifted_array(&value.scalar));
        let target = |(name, value)| Target { name, value, is_hidden: false };
        Ok(targets.into_iter().map(target).collect())
    }

    /// Returns the columns that `*` stands for.
    fn all_columns(&mut self, start: Location) -> Bound<Vec<(String, Operand)>> {
        let scope = &self.level().scope;
        if scope.visible.is_empty() {
            let error = Error::of("42601", "SELECT * with no tables specified is not valid");
            return Err(BindError::new(start, error));
        }
        let columns = scope.all_columns().flat_map(|table| &table.columns).cloned();
        let columns: Vec<ScopeColumn> = columns.collect();
        let column = |column: ScopeColumn| {
            let value = self.use_column(&column, start);
            (column.name, value)
        };
        Ok(columns.into_iter().map(column).collect())
    }

    fn bind_distinct(
        &mut self,
        distinct: Option<&Distinct>,
        targets: &mut Targets,
        sort: &[SortTarget],
    ) -> Bound<Distinctness> {
        match distinct {
            None | Some(Distinct::All) => Ok(Distinctness::All),
            Some(Distinct::Distinct) => {
                for at in 0..targets.len() {
                    self.know_target(targets, at)?;
                }
                for target in targets.iter().filter(|target| !target.is_hidden) {
                    self.check_equality(target.value.pg_type()).at(target.value.start)?;
                }
                let hidden = sort.iter().filter_map(|key| targets.get(key.target));
                match hidden.into_iter().find(|target| target.is_hidden) {
                    None => Ok(Distinctness::Rows),
                    Some(target) => {
                        let message =
                            "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                        Err(BindError::new(target.value.start, Error::of("42P10", message)))
                    }
                }
            }
            Some(Distinct::On(exprs)) => self.bind_distinct_on(exprs, targets, sort),
        }
    }

    fn bind_distinct_on(
        &mut self,
        exprs: &[Expr],
        targets: &mut Targets,
        sort: &[SortTarget],
    ) -> Bound<Distinctness> {
        let mut keys = Vec::with_capacity(exprs.len());
        for expr in exprs {
            let target = self.find_target(expr, Clause::DistinctOn, targets)?;
            self.know_target(targets, target)?;
            if let Some(target) = targets.get(target) {
                self.check_equality(target.value.pg_type()).at(target.value.start)?;
            }
            if !keys.contains(&target) {
                keys.push(target);
            }
        }
        // The first sort keys must be those of DISTINCT ON, in any order.
        let misplaced = match sort.iter().position(|key| !keys.contains(&key.target)) {
            Some(end) => {
                keys.iter().find(|key| sort.iter().take(end).all(|sort| sort.target != **key))
            }
            None => None,
        };
        match misplaced.and_then(|key| targets.get(*key)) {
            None => Ok(Distinctness::On(keys)),
            Some(target) => {
                let message =
                    "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
                Err(BindError::new(target.value.start, Error::of("42P10", message)))
            }
        }
    }

    /// Adds the window functions of the current query. A window without an order sees the rows in the order of the FROM
    /// clause, and all of them are peers.
    fn add_windows(&mut self, relation: Relation) -> Relation {
        let mut calls = std::mem::take(&mut self.level_mut().window_calls);
        if calls.is_empty() {
            return relation;
        }
        let sorts_rows = calls
            .iter()
            .any(|(_, window)| !window.order.is_empty() || !window.partition.is_empty());
        let source_order = &self.level().source_order;
        for (_, window) in &mut calls {
            let is_ranking = RANKING.contains(&window.call.procedure.name);
            if window.order.is_empty() && !source_order.is_empty() && !is_ranking {
                window.order.clone_from(source_order);
                // A frame of peers holds the whole partition.
                window.frame.take_if(|frame| frame.unit != FrameUnit::Rows);
                window.frame.get_or_insert(Frame {
                    unit: FrameUnit::Rows,
                    start: FrameBound::UnboundedPreceding,
                    end: FrameBound::UnboundedFollowing,
                });
            }
        }
        if sorts_rows && self.is_function_order(source_order) {
            // As in PostgreSQL, the rows stay in the order of the window.
            self.level_mut().source_order.clear();
        }
        Relation::Window { input: Box::new(relation), calls }
    }

    /// Calls the functions that return rows and whose columns are in `used`, before the rows are grouped.
    pub(super) fn expand_used_sets(
        &mut self,
        relation: Relation,
        mut used: BTreeSet<ColumnId>,
    ) -> Relation {
        let calls = std::mem::take(&mut self.level_mut().set_calls);
        let (mut needed, mut others) = (Vec::new(), Vec::new());
        // An inner function stands before the one around it.
        for call in calls.into_iter().rev() {
            if call.columns.iter().any(|column| used.contains(&column.id)) {
                call.call.each_column(&mut |id| _ = used.insert(id));
                needed.push(call);
            } else {
                others.push(call);
            }
        }
        others.reverse();
        self.level_mut().set_calls = others;
        needed.reverse();
        self.expand(relation, needed, &mut Vec::new())
    }

    /// Repeats each row for the rows that functions return for it. `order` gets the columns that keep these in order.
    fn expand(
        &mut self,
        relation: Relation,
        calls: Vec<SetCall>,
        order: &mut Vec<SortKey>,
    ) -> Relation {
        let mut relation = relation;
        let mut rest = calls;
        let mut depth = 0;
        while !rest.is_empty() {
            let (now, later): (Vec<_>, Vec<_>) =
                rest.into_iter().partition(|call| call.depth <= depth);
            rest = later;
            depth += 1;
            if now.is_empty() {
                continue;
            }
            let ordinality = self.add_hidden_ordinality();
            order.push(ordinality_key(ordinality));
            let calls = now.into_iter().map(|call| (call.columns, call.call)).collect();
            relation = Relation::Expand(Box::new(Expand {
                input: relation,
                calls,
                ordinality: Some(ordinality),
                outer: false,
            }));
        }
        relation
    }

    /// Takes the functions that return rows if they run after DISTINCT ON. As in PostgreSQL, they do if the query has ORDER BY,
    /// and no key reads one of them.
    fn take_late_sets(
        &mut self,
        distinct: &Distinctness,
        sort: &[SortTarget],
        targets: &Targets,
    ) -> Vec<SetCall> {
        if sort.is_empty() || !matches!(distinct, Distinctness::On(_)) {
            return Vec::new();
        }
        let keys = targets.iter().enumerate().filter(|(at, _)| is_key(distinct, sort, *at));
        let read: BTreeSet<ColumnId> =
            keys.flat_map(|(_, key)| key.value.scalar.outer_columns()).collect();
        let calls = &mut self.level_mut().set_calls;
        let is_read = calls.iter().flat_map(|call| &call.columns).any(|own| read.contains(&own.id));
        if is_read { Vec::new() } else { std::mem::take(calls) }
    }

    /// Applies DISTINCT, ORDER BY and LIMIT, and computes the values that they need.
    pub(super) fn arrange(
        &mut self,
        relation: Relation,
        targets: Targets,
        arrangement: Arrangement,
    ) -> Bound<Rows> {
        let Arrangement { distinct, sort, limits } = arrangement;
        let has_offset = limits.skip.is_some();
        let late_calls = self.take_late_sets(&distinct, &sort, &targets);
        let calls = std::mem::take(&mut self.level_mut().set_calls);
        let mut row_order = Vec::new();
        let is_one_row = matches!(relation, Relation::OneRow);
        let relation = self.expand(relation, calls, &mut row_order);
        let mut targets = targets;
        let mut add = Vec::new();
        for (at, target) in targets.iter_mut().enumerate() {
            if is_key(&distinct, &sort, at) {
                self.compute_target(target, &mut add);
            }
        }
        let relation = map(relation, add);
        let key = |sort: &SortTarget| {
            let expression = targets.get(sort.target)?.value.scalar.clone();
            let SortTarget { target: _, descending, nulls_first } = *sort;
            Some(SortKey { expression, descending, nulls_first })
        };
        let mut order: Vec<SortKey> = sort.iter().filter_map(key).collect();
        // `FROM t, unnest(t.a) ORDER BY t.id` keeps the elements of each row in their order.
        let breaks_ties = self.level().has_lateral_function
            && !limits.with_ties
            && !matches!(distinct, Distinctness::Rows);
        if order.is_empty() || breaks_ties {
            order.append(&mut self.level_mut().source_order);
        }
        if limits.fetch.is_some() && self.is_optional_order(&order, &relation) {
            order.clear();
        }
        let relation = match distinct {
            Distinctness::All => {
                if (!order.is_empty() || is_one_row) && !limits.with_ties {
                    order.extend(row_order);
                }
                relation
            }
            Distinctness::Rows => {
                if sort.is_empty() {
                    order.clear();
                }
                distinct_rows(relation, &targets)
            }
            Distinctness::On(keys) => {
                let keys = keys.iter().filter_map(|at| targets.get(*at));
                let keys = keys.map(|target| target.value.scalar.clone()).collect();
                let within = [order.as_slice(), &row_order].concat();
                let first =
                    Relation::FirstOfEach { input: Box::new(relation), keys, order: within };
                // The results of a function for one row are ties.
                let order = if limits.with_ties { &mut row_order } else { &mut order };
                self.expand(first, late_calls, order)
            }
        };
        let mut relation = limited(relation, &order, limits);
        if has_offset {
            relation = self.call_before_offset(relation, &mut targets);
        }
        let outputs = targets.into_iter().filter(|target| !target.is_hidden);
        let outputs = outputs.map(|target| (target.name, target.value)).collect();
        Ok(Rows { relation, outputs, order })
    }

    /// Computes the targets with side effects also for the rows that OFFSET skips.
    fn call_before_offset(&mut self, relation: Relation, targets: &mut Targets) -> Relation {
        let Relation::Limit(mut limit) = relation else { return relation };
        let has_calls = targets.iter().any(|target| self.has_side_effects(&target.value.scalar));
        let Some(skip) = has_calls.then(|| limit.take_skip()).flatten() else {
            return Relation::Limit(limit);
        };
        let mut add = Vec::new();
        for target in targets.iter_mut() {
            if self.has_side_effects(&target.value.scalar) {
                self.compute_target(target, &mut add);
            }
        }
        let order = limit.order.clone();
        let limits = Limits { skip: Some(skip), ..Limits::default() };
        limited(map(Relation::Limit(limit), add), &order, limits)
    }

    /// Makes a target read a column, which `add` computes.
    fn compute_target(&mut self, target: &mut Target, add: &mut Vec<(ColumnId, Scalar)>) {
        let (pg_type, start) = (target.value.pg_type(), target.value.start);
        let value = std::mem::replace(&mut target.value, Operand::null(start));
        let id = self.column_for(value.scalar, self.levels.len() - 1, add);
        target.value = Operand::column(id, pg_type, start);
    }
}

/// Returns true if DISTINCT or ORDER BY compares the value at this position.
fn is_key(distinct: &Distinctness, sort: &[SortTarget], at: usize) -> bool {
    match distinct {
        Distinctness::Rows => true,
        Distinctness::On(keys) if keys.contains(&at) => true,
        Distinctness::All | Distinctness::On(_) => sort.iter().any(|key| key.target == at),
    }
}

/// Keeps one of several equal rows.
fn distinct_rows(input: Relation, targets: &Targets) -> Relation {
    let mut keys: Vec<(ColumnId, Scalar)> = Vec::new();
    for target in targets.iter().filter(|target| !target.is_hidden) {
        if let ScalarKind::Column(id) = target.value.scalar.kind
            && keys.iter().all(|(other, _)| *other != id)
        {
            keys.push((id, target.value.scalar.clone()));
        }
    }
    Relation::Aggregate(Box::new(Aggregate {
        input,
        keys,
        grouping_sets: None,
        grouping_calls: Vec::new(),
        aggregates: Vec::new(),
    }))
}

/// Applies LIMIT and OFFSET.
fn limited(input: Relation, order: &[SortKey], limits: Limits) -> Relation {
    let Limits { skip, fetch, with_ties } = limits;
    if skip.is_none() && fetch.is_none() {
        return input;
    }
    Relation::Limit(Box::new(Limit { input, order: order.to_vec(), skip, fetch, with_ties }))
}

/// Refuses `123abc`, which the parser takes for a number with an alias.
fn check_number_end(expr: &Expr, alias: &Ident) -> Bound<()> {
    let Expr::Value(literal) = expr else { return Ok(()) };
    let Value::Number(digits, _) = &literal.value else { return Ok(()) };
    // A statement that was built from parts has no places.
    if literal.span.end != alias.span.start || alias.span.start == NOWHERE {
        return Ok(());
    }
    let junk = format!("{digits}{}", alias.value);
    let message = format_args!("trailing junk after numeric literal at or near \"{junk}\"");
    Err(BindError::new(literal.span.start, Error::of("42601", message)))
}

/// Returns the literal that `type 'text'` means.
fn named_literal(expr: &Expr, alias: &Ident) -> Bound<Expr> {
    let name = match expr {
        Expr::Identifier(name) => ObjectName::from(vec![name.clone()]),
        Expr::CompoundIdentifier(names) => ObjectName::from(names.clone()),
        _ => return Err(syntax_error(format_args!("'{}'", alias.value))).at(alias.span.start),
    };
    let value = Value::SingleQuotedString(alias.value.clone());
    Ok(Expr::TypedString(TypedString {
        data_type: DataType::Custom(name, Vec::new()),
        value: ValueWithSpan { value, span: alias.span },
        uses_odbc_syntax: false,
    }))
}

/// Returns the table of `table.*`, which may stand in parentheses.
fn starred_table(expr: &Expr) -> Option<&ObjectName> {
    match without_brackets(expr) {
        Expr::QualifiedWildcard(table, _) => Some(table),
        _ => None,
    }
}

fn check_wildcard(options: &WildcardAdditionalOptions) -> Bound<()> {
    let WildcardAdditionalOptions {
        wildcard_token: _,
        opt_ilike,
        opt_exclude,
        opt_except,
        opt_replace,
        opt_rename,
        opt_alias,
    } = options;
    refuse(opt_ilike.is_some(), "ilike")?;
    refuse(opt_exclude.is_some(), "exclude")?;
    refuse(opt_except.is_some(), "except")?;
    refuse(opt_replace.is_some(), "replace")?;
    refuse(opt_rename.is_some(), "rename")?;
    refuse(opt_alias.is_some(), "as")
}

/// Refuses the clauses of other databases, and SELECT INTO, which is no query.
fn check_clauses(select: &Select) -> Bound<()> {
    let Select {
        select_token: _,
        // Hints are comments.
        optimizer_hints: _,
        distinct: _,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection: _,
        exclude,
        into,
        from: _,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window: _,
        qualify,
        window_before_qualify: _,
        value_table_mode,
        flavor,
    } = select;
    refuse(select_modifiers.is_some(), "select")?;
    refuse(top.is_some(), "top")?;
    refuse(exclude.is_some(), "exclude")?;
    refuse(!lateral_views.is_empty(), "view")?;
    refuse(prewhere.is_some(), "prewhere")?;
    refuse(!connect_by.is_empty(), "connect")?;
    refuse(!cluster_by.is_empty(), "cluster")?;
    refuse(!distribute_by.is_empty(), "distribute")?;
    refuse(!sort_by.is_empty(), "sort")?;
    refuse(qualify.is_some(), "qualify")?;
    refuse(value_table_mode.is_some(), "as")?;
    refuse(*flavor != SelectFlavor::Standard, "from")?;
    match into {
        None => Ok(()),
        Some(_) => Err(Error::unsupported("SELECT INTO in this place").into()),
    }
}
