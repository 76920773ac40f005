//! MERGE.
//!
//! ```text
//! MERGE INTO t USING s ON t.id = s.id WHEN MATCHED AND s.x = 0 THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.x)
//!
//! Map       c9 := CASE c8 WHEN 1 THEN s.id END, ...        new values of all columns
//!   Filter  c8 IS NOT NULL                                  unless each row gets an action
//!     Map   c8 := CASE WHEN row id IS NOT NULL AND s.x = 0 THEN 0 WHEN row id IS NULL THEN 1 END
//!       Left Join  s, t with row ids, on t.id = s.id
//! ```

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;
use hypertide_proto::row_security::PolicyCommand;
use sqlparser::ast::{
    Merge, MergeAction, MergeClause, MergeClauseKind, MergeInsertExpr, MergeInsertKind,
    MergeUpdateExpr, MergeUpdateKind, TableFactor, TableWithJoins,
};

use super::{
    Action, BoundChange,
    insert::{InsertTarget, inserted_columns},
    update_delete::{columns_of, outputs_of},
};
use crate::{
    Error,
    binder::{
        Binder, ChangeScope, Origin,
        expression::lookup_forms::with_address_keys,
        is_volatile,
        names::{refuse, syntax_error},
        operand::{Bound, null_of},
        query::row_policies::hide_rows,
        query::{filter, ordered},
        query_level::Clause,
        tree::{
            BoundQuery, ColumnId, Comparison, Join, JoinKind, OutputColumn, Relation, Scalar,
            ScalarKind, SortKey, TableScan,
        },
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Rows that a MERGE changes.
#[derive(Debug)]
pub struct MergedRows {
    /// Query for the rows. Its columns are those of the table with the old values, then all of them with the new values, the
    /// number of the WHEN clause, and the id of the old row, which is NULL if there is none.
    pub query: BoundQuery,
    /// Actions of the WHEN clauses.
    pub actions: Vec<MergeKind>,
    /// Positions of the columns that any UPDATE clause sets.
    pub assigned: Vec<usize>,
    /// Positions of the table's columns that decide if a row is changed.
    pub deciding: BTreeSet<usize>,
    /// True if something else than the values of a row may decide if it is changed.
    pub is_volatile: bool,
}

/// Action of a WHEN clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeKind {
    /// Adds a row.
    Insert,
    /// Replaces the old row.
    Update,
    /// Removes the old row.
    Delete,
    /// Does nothing.
    Nothing,
}

/// A bound WHEN clause.
struct When {
    is_matched: bool,
    predicate: Option<Scalar>,
    kind: MergeKind,
    /// New values of columns. An UPDATE keeps the others.
    values: Vec<(usize, Scalar)>,
}

/// Values that the WHEN clause with this number writes.
struct WrittenValues {
    clause: Option<i32>,
    values: Vec<(usize, Scalar)>,
}

impl Binder<'_> {
    pub(super) fn bind_merge(&mut self, merge: &Merge) -> Bound<BoundChange> {
        let Merge { merge_token: _, optimizer_hints: _, into, table, source, on, clauses, output } =
            merge;
        refuse(!*into, &table.to_string())?;
        refuse(output.is_some(), "RETURNING")?;
        if clauses.is_empty() {
            return Err(Error::of("42601", "syntax error at end of input").into());
        }
        let (definition, alias) = self.bind_changed_table(table)?;
        let mut scope = ChangeScope::open(self, &definition, &alias);
        scope.show_system_columns(None);
        let mut source = bind_source(&mut scope, source)?;
        let order = scope.binder.level().source_order.clone();
        let on = scope.binder.within(Clause::Join, |binder| binder.bind_boolean(on, "JOIN/ON"))?;
        let mut whens: Vec<When> = Vec::with_capacity(clauses.len());
        for clause in clauses {
            let when = bind_when(&mut scope, clause)?;
            let is_last =
                |known: &When| known.predicate.is_none() && known.is_matched == when.is_matched;
            if whens.iter().any(is_last) {
                let message = "unreachable WHEN clause specified after unconditional WHEN clause";
                return Err(Error::of("42601", message).into());
            }
            whens.push(when);
        }
        let table = scope.table().clone();
        drop(scope);
        let deciding = || whens.iter().filter_map(|when| when.predicate.as_ref()).chain([&on]);
        let mut is_volatile = deciding().any(is_volatile);
        let mut deciding: BTreeSet<usize> =
            deciding().flat_map(|condition| columns_of(&table, condition)).collect();
        let mut values = whens.iter().flat_map(|when| &when.values);
        let reads_rows =
            !deciding.is_empty() || values.any(|(_, value)| !columns_of(&table, value).is_empty());
        // The policies of the actions refuse a row, where those of UPDATE and DELETE skip it.
        let allowed =
            if reads_rows { self.bind_policies(&table, &[PolicyCommand::Select])? } else { None };
        deciding.extend(allowed.iter().flat_map(|condition| columns_of(&table, condition)));
        is_volatile |= allowed.iter().any(crate::binder::is_volatile);
        let actions = whens.iter().map(|when| when.kind).collect();
        let updates = whens.iter().filter(|when| when.kind == MergeKind::Update);
        let assigned = updates.flat_map(|when| &when.values).map(|(at, _)| *at).collect();
        let order = self.order_of_actions(&table, &mut source, order, &whens);
        let query =
            self.merged_rows(&table, (source, with_address_keys(on)), allowed, order, whens)?;
        let action = Action::Merge(MergedRows { query, actions, assigned, deciding, is_volatile });
        Ok(BoundChange { table: definition, action, returning: None, reads_rows })
    }

    /// Returns the keys that restore the order of the source after the join; none if no trigger or function can observe it.
    fn order_of_actions(
        &mut self,
        table: &TableScan,
        source: &mut Relation,
        mut order: Vec<SortKey>,
        whens: &[When],
    ) -> Vec<SortKey> {
        // Unsorted rows may get their serial numbers in any order.
        let is_sorted = !order.is_empty();
        let mut observes = |part: &Scalar| {
            let is_serial =
                matches!(&part.kind, ScalarKind::External(own, _) if own.name() == "nextval");
            matches!(part.kind, ScalarKind::External(..))
                && is_volatile(part)
                && (is_sorted || !is_serial)
        };
        let mut values = whens
            .iter()
            .flat_map(|when| when.values.iter().map(|(_, value)| value).chain(&when.predicate));
        if !self.schema.has_row_triggers(&table.table) && !values.any(|own| own.any(&mut observes))
        {
            return Vec::new();
        }
        let id = self.add_column(Origin::Input, None);
        let serial = Scalar { kind: ScalarKind::RowSerial, pg_type: PgType::INT8 };
        let input = Box::new(std::mem::replace(source, Relation::OneRow));
        *source = Relation::Map { input, add: vec![(id, serial)] };
        let expression = column(id, PgType::INT8);
        order.push(SortKey { expression, descending: false, nulls_first: false });
        order
    }

    fn merged_rows(
        &mut self,
        table: &TableScan,
        (source, on): (Relation, Scalar),
        allowed: Option<Scalar>,
        order: Vec<SortKey>,
        whens: Vec<When>,
    ) -> Bound<BoundQuery> {
        let mut target = hide_rows(Relation::Table(table.clone()), allowed);
        let row_id = self.add_row_ids(&mut target);
        let kind = match whens.iter().all(|when| when.is_matched) {
            true => JoinKind::Inner,
            false => JoinKind::Left,
        };
        let conditions = match on {
            Scalar { kind: ScalarKind::And(conditions), .. } => conditions,
            on => vec![on],
        };
        let join = Relation::Join(Box::new(Join { left: source, right: target, kind, conditions }));
        let spares_rows = [true, false].into_iter().any(|is_matched| {
            let own = whens.iter().filter(|when| when.is_matched == is_matched);
            (is_matched || kind == JoinKind::Left)
                && (own.clone().all(|when| when.predicate.is_some())
                    || own.clone().any(|when| when.kind == MergeKind::Nothing))
        });
        let number = self.add_column(Origin::Input, None);
        let mut writes = Vec::new();
        let mut branches = Vec::with_capacity(whens.len());
        for (at, when) in whens.into_iter().enumerate() {
            let id = column(row_id.id, PgType::UUID);
            let is_matched = boolean(match when.is_matched {
                true => ScalarKind::IsNotNull(Box::new(id)),
                false => ScalarKind::IsNull(Box::new(id)),
            });
            let condition = match when.predicate {
                Some(predicate) => boolean(ScalarKind::And(vec![is_matched, predicate])),
                None => is_matched,
            };
            let clause = i32::try_from(at).ok().filter(|_| when.kind != MergeKind::Nothing);
            branches.push((condition, clause_number(clause)));
            if matches!(when.kind, MergeKind::Insert | MergeKind::Update) {
                writes.push(WrittenValues { clause, values: when.values });
            }
        }
        let numbers = Scalar { kind: ScalarKind::Case(branches, None), pg_type: PgType::INT4 };
        let numbered =
            Relation::Map { input: Box::new(ordered(join, order)), add: vec![(number, numbers)] };
        let is_changed = boolean(ScalarKind::IsNotNull(Box::new(column(number, PgType::INT4))));
        let input = Box::new(filter(numbered, spares_rows.then_some(is_changed)));
        let mut output = outputs_of(table);
        let mut add = Vec::with_capacity(output.len());
        for (at, old) in outputs_of(table).into_iter().enumerate() {
            let value = new_value(&old, (at, number), &mut writes)?;
            let id = self.add_column(Origin::Input, None);
            add.push((id, value));
            output.push(OutputColumn { id, ..old });
        }
        let name = String::new();
        output.push(OutputColumn { id: number, name, pg_type: PgType::INT4 });
        output.push(row_id);
        let relation = Relation::Map { input, add };
        Ok(BoundQuery::new(relation, output))
    }
}

/// Returns the new value of the column at a position, which depends on the number of the WHEN clause.
fn new_value(
    old: &OutputColumn,
    (at, number): (usize, ColumnId),
    writes: &mut [WrittenValues],
) -> Bound<Scalar> {
    let mut branches = Vec::with_capacity(writes.len());
    for WrittenValues { clause, values } in writes {
        let assigned = values.iter().position(|(position, _)| *position == at);
        let value = match assigned {
            Some(place) => values.swap_remove(place).1,
            None => column(old.id, old.pg_type),
        };
        let own = Box::new(clause_number(*clause));
        let number = Box::new(column(number, PgType::INT4));
        branches.push((boolean(ScalarKind::Compare(Comparison::Equal, number, own)), value));
    }
    let kind = match branches.is_empty() {
        true => ScalarKind::Constant(null_of(&catalog().arrow_type(old.pg_type))?),
        false => ScalarKind::Case(branches, None),
    };
    Ok(Scalar { kind, pg_type: old.pg_type })
}

const fn column(id: ColumnId, pg_type: PgType) -> Scalar {
    Scalar { kind: ScalarKind::Column(id), pg_type }
}

const fn boolean(kind: ScalarKind) -> Scalar {
    Scalar { kind, pg_type: PgType::BOOL }
}

const fn clause_number(clause: Option<i32>) -> Scalar {
    Scalar { kind: ScalarKind::Constant(ScalarValue::Int32(clause)), pg_type: PgType::INT4 }
}

fn bind_source(scope: &mut ChangeScope<'_, '_>, source: &TableFactor) -> Bound<Relation> {
    let item = TableWithJoins { relation: source.clone(), joins: Vec::new() };
    let source = scope.add_from(&[item]).map_err(|error| match error.state.0 {
        "42712" => {
            let message = error.message.replace("table name", "name");
            let detail = "The name is used both as MERGE target table and data source.";
            Error::of("42712", message).with_detail(detail)
        }
        _ => error,
    })?;
    Ok(source.expect("there is one item"))
}

fn bind_when(scope: &mut ChangeScope<'_, '_>, clause: &MergeClause) -> Bound<When> {
    let MergeClause { when_token: _, clause_kind, predicate, action } = clause;
    let is_matched = match clause_kind {
        MergeClauseKind::Matched => true,
        MergeClauseKind::NotMatched => false,
        MergeClauseKind::NotMatchedByTarget | MergeClauseKind::NotMatchedBySource => {
            return Err(syntax_error("BY"));
        }
    };
    // Without a match, there is no row of the table.
    let hidden = scope.binder.level_mut().scope.visible.clone();
    if !is_matched {
        scope.binder.level_mut().scope.visible.retain(|entry| entry.table != 0);
    }
    let predicate = predicate.as_ref().map(|predicate| {
        let place = "WHEN";
        scope.binder.within(Clause::MergeWhen, |binder| binder.bind_boolean(predicate, place))
    });
    let predicate = predicate.transpose()?;
    let (kind, values) = match action {
        MergeAction::Update(MergeUpdateExpr {
            update_token: _,
            kind,
            update_predicate,
            delete_predicate,
        }) if is_matched => {
            refuse(update_predicate.is_some(), "WHERE")?;
            refuse(delete_predicate.is_some(), "DELETE")?;
            let MergeUpdateKind::Set(assignments) = kind else { return Err(syntax_error("*")) };
            (MergeKind::Update, scope.bind_set(assignments)?)
        }
        MergeAction::Delete { delete_token: _ } if is_matched => (MergeKind::Delete, Vec::new()),
        MergeAction::Insert(insert) if !is_matched => {
            (MergeKind::Insert, bind_merge_insert(scope, insert)?)
        }
        MergeAction::DoNothing { do_token: _, nothing_token: _ } => {
            (MergeKind::Nothing, Vec::new())
        }
        MergeAction::Update(_) => return Err(syntax_error("UPDATE")),
        MergeAction::Delete { .. } => return Err(syntax_error("DELETE")),
        MergeAction::Insert(_) => return Err(syntax_error("INSERT")),
    };
    scope.binder.level_mut().scope.visible = hidden;
    Ok(When { is_matched, predicate, kind, values })
}

/// Binds the row of an INSERT in MERGE. It has a value for each column of the table.
fn bind_merge_insert(
    scope: &mut ChangeScope<'_, '_>,
    insert: &MergeInsertExpr,
) -> Bound<Vec<(usize, Scalar)>> {
    let MergeInsertExpr { insert_token: _, columns, kind_token: _, kind, insert_predicate } =
        insert;
    refuse(insert_predicate.is_some(), "WHERE")?;
    let MergeInsertKind::Values(values) = kind else { return Err(syntax_error(kind)) };
    let table = std::sync::Arc::clone(&scope.table().table);
    let positions = inserted_columns(&table, columns)?;
    let target =
        InsertTarget { table: &table, positions: &positions, names: columns, overrides: false };
    target.check_values(values)?;
    let [row] = values.rows.as_slice() else { return Err(syntax_error(",")) };
    let mut bound = Vec::with_capacity(table.columns.len());
    let binder = &mut *scope.binder;
    for ((value, assigned), at) in row.content.iter().zip(target.assignments()).zip(&positions) {
        let value = binder.within(Clause::Values, |binder| binder.bind_value(value, &assigned))?;
        if let Some(value) = value {
            bound.push((*at, value));
        }
    }
    for at in 0..table.columns.len() {
        if bound.iter().all(|(known, _)| *known != at) {
            bound.push((at, binder.bind_default(&table, at)?));
        }
    }
    Ok(bound)
}
