//! The tables that the locking clauses of a SELECT apply to, and the queries that cannot have such clauses.

use std::{collections::BTreeSet, sync::Arc};

use hypertide_proto::row_lock::LockStrength;
use sqlparser::ast::{
    Distinct, LockClause, ObjectName, Select, SetExpr, TableFactor, TableWithJoins,
};

use crate::{
    Error,
    binder::{
        Binder,
        operand::{BindError, Bound},
        query::Tail,
        statement::LockedTable,
        tree::{ColumnId, JoinKind, OutputColumn, Relation, TableScan},
    },
    parser::{
        fold,
        locking_clause::{LockingClause, WaitPolicy},
    },
};

const SET_OPERATIONS: &str = "UNION/INTERSECT/EXCEPT";

/// An item of FROM.
struct NamedItem {
    name: String,
    /// Its kind, if that has no rows to lock.
    unlockable: Option<&'static str>,
}

impl Binder<'_> {
    /// Refuses locking clauses of anything but a SELECT, and in statements that cannot lock rows.
    pub(in crate::binder::query) fn check_locked_body(
        &self,
        body: &SetExpr,
        locks: &[LockClause],
    ) -> Bound<()> {
        let mut first = locks.first();
        if let SetExpr::SetOperation { left, right, .. } = body {
            for side in [left, right] {
                if let SetExpr::Query(query) = side.as_ref() {
                    first = first.or(query.locks.first());
                }
            }
        }
        let Some(LockingClause { strength, .. }) = first.map(LockingClause::of) else {
            return Ok(());
        };
        Err(match body {
            SetExpr::Select(_) | SetExpr::Query(_) if self.with.allows_locks => return Ok(()),
            SetExpr::SetOperation { .. } => not_allowed(strength, SET_OPERATIONS),
            SetExpr::Values(_) => not_applicable(strength, "VALUES").into(),
            _ => Error::unsupported(format_args!("{strength} in this statement")).into(),
        })
    }

    /// Returns the tables whose rows the current query locks. `from` has the rows of its FROM clause.
    pub(super) fn find_locked_tables(
        &mut self,
        select: &Select,
        has_group_by: bool,
        from: &Relation,
        tail: Tail<'_>,
    ) -> Bound<Vec<LockedTable>> {
        let Some(relations) = self.level_mut().lockable_items.take() else { return Ok(Vec::new()) };
        let mut items = Vec::new();
        select.from.iter().for_each(|joined| self.list_items(joined, &mut items));
        let clauses: Vec<_> = tail.locks.iter().map(LockingClause::of).collect();
        for clause in &clauses {
            if tail.with_ties && clause.policy == WaitPolicy::Skip {
                let message = "SKIP LOCKED and WITH TIES options cannot be used together";
                return Err(Error::of("42601", message).into());
            }
            self.check_single_rows(select, has_group_by, clause.strength)?;
            check_table_name(clause, &items)?;
        }
        let mut nullable = BTreeSet::new();
        add_nullable_columns(from, &mut nullable);
        let mut locked = Vec::new();
        for (name, relation) in &relations {
            let is_lockable =
                items.iter().any(|item| item.name == *name && item.unlockable.is_none());
            let own = clauses.iter().filter(|clause| {
                is_lockable && clause.table.iter().all(|table| fold(table) == *name)
            });
            let strength = own.clone().map(|clause| clause.strength).max();
            let Some((strength, policy)) = strength.zip(own.map(|clause| clause.policy).max())
            else {
                continue;
            };
            for scan in find_scans(relation, strength)? {
                if scan.table.name.is_empty() {
                    self.with.check_locked_already(&scan.table, strength, policy)?;
                } else if scan.columns.iter().any(|(id, _)| nullable.contains(id)) {
                    return Err(
                        not_applicable(strength, "the nullable side of an outer join").into()
                    );
                } else {
                    let columns = self.place_columns(scan)?;
                    locked.push(LockedTable {
                        table: Arc::clone(&scan.table),
                        columns,
                        strength,
                        policy,
                    });
                }
            }
        }
        Ok(locked)
    }

    /// Refuses a query whose rows do not each come from one row of its tables.
    fn check_single_rows(
        &self,
        select: &Select,
        has_group_by: bool,
        strength: LockStrength,
    ) -> Bound<()> {
        let level = self.level();
        let obstacles = [
            (!matches!(select.distinct, None | Some(Distinct::All)), "DISTINCT clause"),
            (has_group_by, "GROUP BY clause"),
            (select.having.is_some(), "HAVING clause"),
            (!level.aggregates.is_empty(), "aggregate functions"),
            (!level.window_calls.is_empty(), "window functions"),
            (!level.set_calls.is_empty(), "set-returning functions in the target list"),
        ];
        let found = obstacles.into_iter().find(|(is_present, _)| *is_present);
        found.map_or(Ok(()), |(_, what)| Err(not_allowed(strength, what)))
    }

    fn list_items(&self, joined: &TableWithJoins, items: &mut Vec<NamedItem>) {
        let last = |name: &ObjectName| name.0.last().and_then(|part| part.as_ident()).map(fold);
        let others = joined.joins.iter().map(|join| &join.relation);
        for factor in [&joined.relation].into_iter().chain(others) {
            let (alias, name, unlockable) = match factor {
                TableFactor::Table { name, alias, args: None, .. } => {
                    let own = last(name);
                    let is_common = name.0.len() == 1
                        && self.common_tables.iter().any(|table| Some(&table.name) == own.as_ref());
                    (alias, own, is_common.then_some("a WITH query"))
                }
                TableFactor::Table { name, alias, .. }
                | TableFactor::Function { name, alias, .. } => {
                    (alias, last(name), Some("a function"))
                }
                TableFactor::UNNEST { alias, .. } => {
                    (alias, Some("unnest".to_owned()), Some("a function"))
                }
                TableFactor::Derived { alias, .. } => (alias, None, None),
                TableFactor::NestedJoin { table_with_joins, alias } => {
                    self.list_items(table_with_joins, items);
                    (alias, None, Some("a join"))
                }
                _ => unreachable!("FROM has refused other items"),
            };
            let name = alias.as_ref().map(|alias| fold(&alias.name)).or(name);
            items.extend(name.map(|name| NamedItem { name, unlockable }));
        }
    }

    /// Returns the columns of a scan by which its rows are locked.
    fn place_columns(&self, scan: &TableScan) -> Bound<Vec<OutputColumn>> {
        let positions = self.schema.lock_columns(&scan.table)?;
        let columns =
            scan.columns.iter().filter(|(_, at)| positions.contains(at)).map(|(id, at)| {
                let column = scan.table.columns.get(*at).expect("it is a column's position");
                OutputColumn { id: *id, name: column.name.clone(), pg_type: column.pg_type }
            });
        Ok(columns.collect())
    }
}

/// Refuses a name after OF that is no table or subquery of FROM.
fn check_table_name(clause: &LockingClause<'_>, items: &[NamedItem]) -> Bound<()> {
    let Some((first, rest)) = clause.table.split_first() else { return Ok(()) };
    let strength = clause.strength;
    let name = fold(first);
    let error = match items.iter().find(|item| item.name == name).map(|item| item.unlockable) {
        _ if !rest.is_empty() => {
            Error::of("42601", format_args!("{strength} must specify unqualified relation names"))
        }
        None => Error::of(
            "42P01",
            format_args!("relation \"{name}\" in {strength} clause not found in FROM clause"),
        ),
        Some(Some(kind)) => not_applicable(strength, kind),
        Some(None) => return Ok(()),
    };
    Err(BindError::new(first.span.start, error))
}

/// Returns the scans from which the rows of a table, a view or a subquery come.
fn find_scans(relation: &Relation, strength: LockStrength) -> Bound<Vec<&TableScan>> {
    let obstacle = match relation {
        Relation::Table(scan) => return Ok(vec![scan]),
        Relation::OneRow
        | Relation::Values { .. }
        | Relation::Shared { .. }
        | Relation::Recursive(_)
        | Relation::LastStep { .. } => return Ok(Vec::new()),
        Relation::Map { input, .. } | Relation::Filter { input, .. } => {
            return find_scans(input, strength);
        }
        Relation::Limit(limit) => return find_scans(&limit.input, strength),
        Relation::Expand(expand) => return find_scans(&expand.input, strength),
        Relation::Join(join) => {
            return Ok(
                [find_scans(&join.left, strength)?, find_scans(&join.right, strength)?].concat()
            );
        }
        Relation::Aggregate(groups) if groups.keys.is_empty() => "aggregate functions",
        Relation::Aggregate(groups) if groups.aggregates.is_empty() => "DISTINCT clause",
        Relation::FirstOfEach { .. } => "DISTINCT clause",
        Relation::Aggregate(_) | Relation::GapFill(_) => "GROUP BY clause",
        Relation::Window { .. } => "window functions",
        Relation::SetOperation(_) => SET_OPERATIONS,
    };
    Err(not_allowed(strength, obstacle))
}

/// Adds the columns that an outer join may fill with NULL.
fn add_nullable_columns(relation: &Relation, columns: &mut BTreeSet<ColumnId>) {
    if let Relation::Join(join) = relation {
        if matches!(join.kind, JoinKind::Right | JoinKind::Full) {
            join.left.each_definition(&mut |id| _ = columns.insert(id));
        }
        if matches!(join.kind, JoinKind::Left | JoinKind::Full) {
            join.right.each_definition(&mut |id| _ = columns.insert(id));
        }
    }
    relation.each_input(&mut |input| add_nullable_columns(input, columns));
}

fn not_allowed(strength: LockStrength, what: &str) -> BindError {
    Error::of("0A000", format_args!("{strength} is not allowed with {what}")).into()
}

fn not_applicable(strength: LockStrength, what: &str) -> Error {
    Error::of("0A000", format_args!("{strength} cannot be applied to {what}"))
}
