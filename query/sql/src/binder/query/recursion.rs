//! WITH RECURSIVE: a first term, and a recursive term over the rows of the last step.

use sqlparser::ast::{Query, SetExpr, SetOperator, SetQuantifier};

use super::{
    ColumnRows, Rows, Tail, map, tail_of,
    with::{CommonRows, CommonTable},
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::refuse,
        operand::{BindError, Bound, PointTo as _},
        tree::{ColumnId, OutputColumn, Recursive, Relation, Scalar, ScalarKind, SetColumn},
    },
    pg_types::{
        catalog::{common_type, format_type},
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Binds a common table expression that uses itself. Returns `None` if a name inside hides it, so that it does not.
    pub(super) fn bind_recursive(
        &mut self,
        name: &str,
        names: &[String],
        query: &Query,
    ) -> Bound<Option<ColumnRows>> {
        let unusable =
            |message| CommonTable { name: name.to_owned(), rows: CommonRows::Unusable(message) };
        let within = |place| {
            unusable(format!(
                "recursive reference to query \"{name}\" must not appear within {place}"
            ))
        };
        let Some((left, right, distinct)) = recursive_terms(query) else {
            let form = "non-recursive-term UNION [ALL] recursive-term";
            let message = format!("recursive query \"{name}\" does not have the form {form}");
            self.common_tables.push(unusable(message));
            let rows = self.nested(|binder| binder.bind_rows(query))?;
            self.common_tables.pop();
            return Ok(Some(rows));
        };
        check_tail(query)?;
        let visible = self.common_tables.len();
        if let Some(with) = &query.with {
            self.common_tables.push(within("a subquery"));
            self.bind_with(with)?;
        }
        self.common_tables.push(within("its non-recursive term"));
        let start = self.nested(|binder| binder.bind_body(left, Tail::default()))?;
        let mut start = self.compute_outputs(start)?;
        self.common_tables.pop();
        for (column, name) in start.output.iter_mut().zip(names) {
            column.name.clone_from(name);
        }
        let columns = start.output.iter().map(|column| (column.name.clone(), column.pg_type));
        let columns = columns.collect();
        self.recursions += 1;
        let recursion = self.recursions;
        let rows = CommonRows::LastStep { recursion, columns, uses: 0 };
        self.common_tables.push(CommonTable { name: name.to_owned(), rows });
        let step = self.nested(|binder| binder.bind_body(right, Tail::default()))?;
        let last_step = self.common_tables.pop();
        self.common_tables.truncate(visible);
        match last_step.map(|table| table.rows) {
            Some(CommonRows::LastStep { uses: 1, .. }) => {
                self.finish_recursion(name, recursion, start, step, distinct).map(Some)
            }
            Some(CommonRows::LastStep { uses: 2.., .. }) => {
                let message = format!(
                    "recursive reference to query \"{name}\" must not appear more than once"
                );
                Err(Error::of("42P19", message).into())
            }
            _ => Ok(None),
        }
    }

    fn finish_recursion(
        &mut self,
        name: &str,
        recursion: u32,
        start: ColumnRows,
        step: Rows,
        distinct: bool,
    ) -> Bound<ColumnRows> {
        if start.output.len() != step.outputs.len() {
            let message = "each UNION query must have the same number of columns";
            return Err(Error::of("42601", message).into());
        }
        let level = self.levels.len();
        let mut add: Vec<(ColumnId, _)> = Vec::new();
        let mut columns = Vec::with_capacity(start.output.len());
        let mut output = Vec::with_capacity(start.output.len());
        for (at, (first, (_, value))) in start.output.into_iter().zip(step.outputs).enumerate() {
            let OutputColumn { id: left, name: column, pg_type } = first;
            let overall = common_type(&[pg_type, value.pg_type()], "UNION").at(value.start)?;
            if overall != pg_type {
                return Err(changed_type(name, at + 1, pg_type, overall));
            }
            if distinct {
                self.check_equality(pg_type).at(value.start)?;
            }
            let first = Scalar { kind: ScalarKind::Column(left), pg_type };
            let lineage = self.merged_lineage([&first, &value.scalar]);
            let value = self.agree(value, pg_type)?;
            let right = self.column_for(value.scalar, level, &mut add);
            let id = self.add_column_at(level, Origin::Input, None);
            self.facts_mut(id).lineage = lineage;
            columns.push(SetColumn { id, left, right, pg_type });
            output.push(OutputColumn { id, name: column, pg_type });
        }
        let recursive = Recursive {
            recursion,
            name: name.to_owned(),
            column_names: output.iter().map(|column| column.name.clone()).collect(),
            start: start.relation,
            step: map(step.relation, add),
            distinct,
            columns,
        };
        let relation = Relation::Recursive(Box::new(recursive));
        Ok(ColumnRows { relation, output, order: Vec::new() })
    }

    /// Refuses a use of the last step of a recursion within a construct that sees only a part of its rows.
    pub(in crate::binder) fn check_recursion(&self, relation: &Relation, place: &str) -> Bound<()> {
        for table in &self.common_tables {
            let CommonRows::LastStep { recursion, .. } = &table.rows else { continue };
            if reads_step(relation, *recursion) {
                let message = format_args!(
                    "recursive reference to query \"{}\" must not appear within {place}",
                    table.name
                );
                return Err(Error::of("42P19", message).into());
            }
        }
        Ok(())
    }
}

/// Returns true if a relation or its inputs read the last step of a recursion.
fn reads_step(relation: &Relation, wanted: u32) -> bool {
    let mut found =
        matches!(relation, Relation::LastStep { recursion, .. } if *recursion == wanted);
    relation.each_input(&mut |input| found = found || reads_step(input, wanted));
    found
}

/// Returns both terms of a recursive query, and true for UNION without ALL.
fn recursive_terms(query: &Query) -> Option<(&SetExpr, &SetExpr, bool)> {
    match query.body.as_ref() {
        SetExpr::SetOperation { left, op: SetOperator::Union, set_quantifier, right } => {
            match set_quantifier {
                SetQuantifier::All => Some((left, right, false)),
                SetQuantifier::None | SetQuantifier::Distinct => Some((left, right, true)),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Refuses clauses after the terms of a recursive query.
fn check_tail(query: &Query) -> Bound<()> {
    let Query {
        with: _,
        body: _,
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
    let Tail { order, skip, fetch, with_ties: _, has_with: _, locks: _ } =
        tail_of(order_by.as_ref(), limit_clause.as_ref(), fetch.as_ref())?;
    let clause = match (order.is_empty(), skip, fetch, locks.is_empty()) {
        (true, None, None, true) => return Ok(()),
        (false, ..) => "ORDER BY",
        (_, Some(_), ..) => "OFFSET",
        (_, _, Some(_), _) => "LIMIT",
        _ => "FOR UPDATE/SHARE",
    };
    let message = format_args!("{clause} in a recursive query is not implemented");
    Err(Error::of("0A000", message).into())
}

fn changed_type(name: &str, column: usize, first: PgType, overall: PgType) -> BindError {
    let (first, overall) = (format_type(first), format_type(overall));
    let message = format_args!(
        "recursive query \"{name}\" column {column} has type {first} in non-recursive term but type {overall} overall"
    );
    let hint = "Cast the output of the non-recursive term to the correct type.";
    Error::of("42804", message).with_hint(hint).into()
}
