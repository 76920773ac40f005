//! Subqueries in expressions.

use sqlparser::ast::{Expr, Query, SelectItem, SetExpr, Spanned as _};

use super::operator::negate_if;
use crate::{
    Error,
    binder::{
        Binder, is_volatile, is_volatile_call,
        names::subquery_key,
        operand::{Bound, NOWHERE, Operand, PointTo as _},
        query::{ColumnRows, ordered},
        tree::{Relation, ScalarKind, Subquery, SubqueryKind},
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Binder<'_> {
    /// Binds the query of an expression. A reference to a recursion is not allowed there.
    fn bind_inner_query(&mut self, query: &Query) -> Bound<ColumnRows> {
        let rows = self.nested(|binder| binder.bind_rows(query))?;
        self.check_recursion(&rows.relation, "a subquery")?;
        Ok(rows)
    }

    /// Binds a query that must have one column.
    fn bind_column_query(&mut self, query: &Query) -> Bound<(ColumnRows, PgType)> {
        let rows = self.bind_inner_query(query)?;
        match rows.output.as_slice() {
            [column] => {
                let pg_type = column.pg_type;
                Ok((rows, pg_type))
            }
            _ => {
                let error = Error::of("42601", "subquery must return only one column");
                Err(error).at_operator("(", query.span().start)
            }
        }
    }

    /// Binds `(SELECT ...)` as a value.
    pub(super) fn bind_scalar_subquery(&mut self, query: &Query) -> Bound<Operand> {
        let (rows, pg_type) = self.bind_column_query(query)?;
        let column = rows.output.into_iter().next().expect("it has one column");
        self.subquery_names.insert(subquery_key(query), column.name);
        let kind = SubqueryKind::Value(column.id);
        Ok(subquery(Subquery { relation: rows.relation, kind }, pg_type))
    }

    /// Binds a subquery of one row as a value for each of its columns.
    pub(in crate::binder) fn bind_row_subquery(&mut self, query: &Query) -> Bound<Vec<Operand>> {
        let ColumnRows { relation, output, order: _ } = self.bind_inner_query(query)?;
        // Each column gets a subquery of its own, and all must find the same row.
        if output.len() > 1 && relation.any(&mut is_volatile_call) {
            return Err(Error::unsupported("a row of a volatile subquery").into());
        }
        let mut fields = Vec::with_capacity(output.len());
        for column in output {
            let value = subquery(
                Subquery { relation: relation.clone(), kind: SubqueryKind::Value(column.id) },
                column.pg_type,
            );
            fields.push(self.copy(&value));
        }
        Ok(fields)
    }

    /// Binds a comparison of a row constructor with the only row of a subquery.
    pub(super) fn compare_with_row(
        &mut self,
        name: &str,
        row: Operand,
        query: &Query,
    ) -> Bound<Operand> {
        let place = query.span().start;
        let fields = self.bind_row_subquery(query)?;
        check_width(&row, fields.len()).at_operator(name, place)?;
        self.operate(name, row, super::array::row(fields)).at_operator(name, place)
    }

    /// Binds `ARRAY(SELECT ...)`.
    pub(super) fn bind_array_subquery(&mut self, query: &Query) -> Bound<Operand> {
        let (rows, element) = self.bind_column_query(query)?;
        if catalog().element_of(element).is_some() {
            return Err(Error::unsupported("an array of several dimensions").into());
        }
        let Some(array) = catalog().array_of(element) else {
            let message = format_args!(
                "could not find array type for data type {}",
                super::cast::title(element)
            );
            return Err(Error::of("42704", message).into());
        };
        let column = rows.output.into_iter().next().expect("it has one column");
        let kind = SubqueryKind::Array(column.id);
        let relation = ordered(rows.relation, rows.order);
        Ok(subquery(Subquery { relation, kind }, array))
    }

    /// Binds `EXISTS (SELECT ...)`.
    pub(super) fn bind_exists(&mut self, query: &Query, negated: bool) -> Bound<Operand> {
        let relation = match self.bind_inner_query(query)?.relation {
            // As in PostgreSQL, the select list is not computed.
            Relation::Map { input, add }
                if add.iter().any(|(_, value)| is_volatile(value))
                    && selects_expression(query)
                    && !matches!(*input, Relation::Aggregate(_) | Relation::Window { .. }) =>
            {
                *input
            }
            other => other,
        };
        let exists = subquery(Subquery { relation, kind: SubqueryKind::Exists }, PgType::BOOL);
        Ok(negate_if(negated, exists))
    }

    /// Binds `expr IN (SELECT ...)`.
    pub(super) fn bind_in_subquery(
        &mut self,
        expr: &Expr,
        query: &Query,
        negated: bool,
    ) -> Bound<Operand> {
        Ok(negate_if(negated, self.bind_quantified(expr, ("=", "in"), query, false)?))
    }

    /// Binds `expr operator ANY (SELECT ...)`, or ALL. The statement may have another word for the operator: IN.
    pub(super) fn bind_quantified(
        &mut self,
        expr: &Expr,
        (name, word): (&str, &str),
        query: &Query,
        all: bool,
    ) -> Bound<Operand> {
        let place = query.span().start;
        let value = self.bind(expr)?;
        let rows = self.bind_inner_query(query)?;
        let start = value.start;
        check_width(&value, rows.output.len()).at_operator(word, place)?;
        let columns =
            rows.output.iter().map(|column| Operand::column(column.id, column.pg_type, NOWHERE));
        let columns: Vec<Operand> = columns.collect();
        let condition = match value.field_starts {
            Some(_) => self.operate(name, value, super::array::row(columns)),
            None => {
                let column = columns.into_iter().next().expect("it has one column");
                self.operate(name, value, column)
            }
        };
        let condition = condition.at_operator(word, place)?;
        if condition.pg_type() != PgType::BOOL {
            let message = format_args!(
                "operator {name} must return type boolean, not type {}",
                super::cast::title(condition.pg_type())
            );
            return Err(Error::of("42804", message)).at_operator(word, place);
        }
        let kind = SubqueryKind::Quantified { condition: Box::new(condition.scalar), all };
        let quantified = subquery(Subquery { relation: rows.relation, kind }, PgType::BOOL);
        Ok(Operand { start, ..quantified })
    }
}

/// Refuses a subquery whose rows are wider or narrower than the value that they are compared with.
fn check_width(value: &Operand, columns: usize) -> Result<(), Error> {
    let width = value.field_starts.as_ref().map_or(1, Vec::len);
    if width == columns {
        return Ok(());
    }
    let problem = if width < columns { "many" } else { "few" };
    Err(Error::of("42601", format_args!("subquery has too {problem} columns")))
}

fn subquery(subquery: Subquery, pg_type: PgType) -> Operand {
    Operand::new(ScalarKind::Subquery(Box::new(subquery)), pg_type, NOWHERE)
}

/// Returns true if the select list of a query has more than names of columns.
fn selects_expression(query: &Query) -> bool {
    let SetExpr::Select(select) = &*query.body else { return false };
    select.projection.iter().any(|item| {
        matches!(item, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }
            if !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)))
    })
}
