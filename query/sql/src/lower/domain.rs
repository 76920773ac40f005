//! Correlation of subqueries with the rows around them.
//!
//! A subquery is planned once for all values of the outer columns that it reads, its domain. Its rows carry the value to which
//! they belong. There are three ways to know it, from cheap to expensive:
//!
//! - `m.dev = d.id` in a WHERE clause: the inner expression **is** the value. No join is needed for it.
//! - `m.v > d.limit`: the condition stays [open](Rows::open) until the rows are joined to the outer ones anyway.
//! - Anything else, such as `sum(m.v * d.factor)`: the rows are joined with the distinct values of the outer columns.
//!
//! ```text
//! EXISTS (SELECT 1 FROM m WHERE m.dev = d.id AND m.v > d.limit)
//!
//! domain {d.id, d.limit};  rows of m: d.id is r2.dev, open condition m.v > d.limit
//! ```
//!
//! The distinct values hold floats as [their bits](crate::functions::float_bits), since `-0` and `0` can give different rows.
//!
//! A subquery with a volatile function runs for each outer row, so its domain also has the number of that row. One that runs on
//! demand, and reads no outer column, has a constant as its domain: one value if an outer row passes the guards, and else none.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::DataType;
use datafusion::{
    common::Column,
    functions_window::expr_fn::row_number,
    logical_expr::{Distinct, Expr, JoinType, LogicalPlan},
    prelude::lit,
};

use super::{
    Lowering, Strictness,
    materialized::Source,
    rows::{Rows, project},
    scalar::{has_subquery, has_volatile, is_volatile, widening},
    set_operation::null_safe_equal,
    window::window_plan,
};
use crate::{
    Error,
    binder::tree::{Cast, ColumnId, Comparison, Relation, Scalar, ScalarKind},
    functions::{
        call::key_kernel,
        find_function,
        float_bits::{same_bits, without_floats},
        kernel_udf,
    },
    pg_types::pg_type::PgType,
};

/// Outer columns that a subquery reads.
#[derive(Debug)]
pub(super) struct Domain {
    columns: Vec<OuterColumn>,
    /// Outer rows.
    source: Source,
    /// Conditions for outer rows whose values count.
    guards: Vec<Expr>,
    /// True if volatile functions run for each value of the domain, even if they read none.
    guards_calls: bool,
    /// True once a plan reads the outer rows a second time, for their distinct values.
    pub(super) read: Cell<bool>,
}

/// Column of the outer rows.
#[derive(Debug)]
struct OuterColumn {
    id: ColumnId,
    column: Column,
    /// As in [`DomainColumn`], if the column is one of an enclosing domain.
    bits_of: Option<DataType>,
}

impl OuterColumn {
    /// Returns the value in the form in which a column of inner rows holds it.
    fn in_form_of(&self, inner: &DomainColumn) -> Expr {
        let held = Expr::Column(self.column.clone());
        match (&self.bits_of, &inner.bits_of) {
            (None, Some(floats)) => same_bits(held, without_floats(floats)),
            _ => held,
        }
    }
}

/// Column of inner rows that tells to which value of an outer column they belong.
#[derive(Clone, Debug)]
pub(super) struct DomainColumn {
    /// Column of the plan.
    pub(super) column: Column,
    /// True if the column is never NULL.
    pub(super) never_null: bool,
    /// `None` if the column holds exactly the outer value. Otherwise it holds the comparable form of this expression over the
    /// outer column, which is the same for several outer values, such as 1.0 and 1.00.
    compared: Option<Scalar>,
    /// The type of the outer value, if the column holds its floats as bits.
    bits_of: Option<DataType>,
}

impl DomainColumn {
    const fn exact(column: Column, bits_of: Option<DataType>) -> Self {
        Self { column, never_null: false, compared: None, bits_of }
    }

    /// Returns the outer value of an exact column.
    pub(super) fn value(&self) -> Expr {
        let held = Expr::Column(self.column.clone());
        match &self.bits_of {
            Some(floats) => same_bits(held, floats.clone()),
            None => held,
        }
    }

    /// Returns true if the column holds the outer value itself.
    pub(super) const fn is_exact(&self) -> bool {
        self.compared.is_none()
    }
}

/// Columns of inner rows by their position in the domain. Inner rows are the same for all values of the others.
pub(super) type DomainColumns = BTreeMap<usize, DomainColumn>;

impl Domain {
    /// Domain of a statement, which has no outer columns.
    pub(super) const fn none() -> Self {
        Self {
            columns: Vec::new(),
            source: Source::None,
            guards: Vec::new(),
            guards_calls: false,
            read: Cell::new(false),
        }
    }

    /// Returns the position of an outer column.
    pub(super) fn position(&self, id: ColumnId) -> Option<usize> {
        self.columns.iter().position(|column| column.id == id)
    }

    /// Returns true if an expression reads outer columns, also within subqueries.
    pub(super) fn reads(&self, scalar: &Scalar) -> bool {
        let mut reads = false;
        if !self.columns.is_empty() {
            scalar.each_column(&mut |id| reads |= self.position(id).is_some());
        }
        reads
    }
}

impl Lowering<'_> {
    /// Returns the domain of a subquery that reads the columns `wanted`. The outer rows then hold all of them.
    pub(super) fn inner_domain(
        &mut self,
        rows: Rows,
        subquery: &Relation,
        mut wanted: BTreeSet<ColumnId>,
        domain: &Domain,
    ) -> Result<(Rows, Domain), Error> {
        let beyond = |id: &ColumnId| rows.column(*id).is_err() && domain.position(*id).is_some();
        let rows = if wanted.iter().any(beyond) { self.complete(rows, domain)? } else { rows };
        // Columns that would be computed where they are used are needed earlier.
        let inline = wanted.iter().filter_map(|id| Some((*id, rows.inline.get(id)?.clone())));
        let inline: Vec<_> = inline.collect();
        let mut rows = self.extend(rows, inline)?;
        rows.inline.retain(|id, _| !wanted.contains(id));
        let mut guards_calls =
            subquery.any(&mut is_volatile) && !subquery.outer_columns().is_empty();
        if guards_calls {
            let number;
            (rows, number) = self.number_rows(rows)?;
            wanted.insert(number);
        } else if rows.is_on_demand && wanted.is_empty() {
            let constant = self.column_id();
            rows = self.extend(rows, vec![(constant, lit(1_i64))])?;
            wanted.insert(constant);
            guards_calls = true;
        } else {
            self.ignores_demand |= rows.is_on_demand && subquery.any(&mut is_volatile);
        }

        let column = |id: &ColumnId| {
            let own = rows.columns.get(id).map(|own| DomainColumn::exact(own.clone(), None));
            let outer = || rows.domain.get(&domain.position(*id)?).cloned();
            let DomainColumn { column, bits_of, .. } = own.or_else(outer)?;
            Some(OuterColumn { id: *id, column, bits_of })
        };
        let columns: Vec<_> = wanted.iter().filter_map(column).collect();
        let read = columns.iter().map(|outer| &outer.column);
        let read: Vec<_> = read.chain(rows.guards.iter().flat_map(Expr::column_refs)).collect();
        if self.strictness == Strictness::Strict {
            // It may have rows that conditions have excluded since.
            rows.base = None;
        }
        let source = match columns.is_empty() {
            true => Source::None,
            false => Source::of(&rows, &read, "outer rows"),
        };
        self.strict_differs |= rows.base.is_some() && !columns.is_empty();
        let guards = rows.guards.clone();
        Ok((rows, Domain { columns, source, guards, guards_calls, read: Cell::new(false) }))
    }

    /// Adds a column that tells the rows apart.
    pub(super) fn number_rows(&mut self, mut rows: Rows) -> Result<(Rows, ColumnId), Error> {
        let name = self.column_name();
        rows.plan = window_plan(rows.plan, vec![row_number().alias(&name)])?;
        let id = self.column_id();
        rows.columns.insert(id, Column::new_unqualified(name));
        Ok((rows, id))
    }

    /// Replaces outer values that may be long by their digests, before functions repeat each row. An array would otherwise be
    /// copied for each of its elements. Returns the new columns, which the caller must add to the plan.
    pub(super) fn shorten_domain(
        &mut self,
        rows: &mut Rows,
        calls: &[&Scalar],
        domain: &Domain,
    ) -> Result<Vec<Expr>, Error> {
        // The steps of a recursion hand the values themselves to each other.
        if !self.work_tables.is_empty() {
            return Ok(Vec::new());
        }
        let read: BTreeSet<ColumnId> = calls.iter().flat_map(|call| call.outer_columns()).collect();
        let mut digests = Vec::new();
        for id in read {
            let Some(at) = domain.position(id) else { continue };
            let Some(known) = rows.domain.get(&at).filter(|known| known.is_exact()) else {
                continue;
            };
            if rows.data_type(&Expr::Column(known.column.clone()))?.is_primitive() {
                continue;
            }
            let name = self.column_name();
            let digest = digest_of(id);
            digests.push(self.outer_value(rows, &digest, domain)?.alias(&name));
            let column = Column::new_unqualified(name);
            let compared = Some(digest);
            rows.domain
                .insert(at, DomainColumn { column, never_null: true, compared, bits_of: None });
        }
        Ok(digests)
    }

    /// Returns the outer rows after the subquery with this domain was planned. If it reads them as well, they may have to be
    /// computed once for both.
    pub(super) fn after_subquery(&mut self, rows: Rows, inner: &Domain) -> Result<Rows, Error> {
        if !inner.read.replace(false) {
            return Ok(rows);
        }
        let plan = self.materialized.share(rows.plan, &inner.source);
        Ok(Rows { plan, ..rows })
    }

    /// Returns the distinct values of the domain.
    pub(super) fn domain_rows(&mut self, domain: &Domain) -> Result<Rows, Error> {
        let Some(source) = domain.source.plan() else {
            return Err(Error::of("XX000", "a subquery without outer columns has no domain"));
        };
        domain.read.set(true);
        let source = Rows::new(source, BTreeMap::new()).filter(domain.guards.clone())?.plan;
        let (mut values, mut columns) = (Vec::new(), DomainColumns::new());
        for (at, outer) in domain.columns.iter().enumerate() {
            let name = self.column_name();
            let floats = domain.source.data_type(&outer.column).filter(has_floats);
            let column = Column::new_unqualified(&name);
            let known = DomainColumn::exact(column, outer.bits_of.clone().or(floats));
            values.push(outer.in_form_of(&known).alias(name));
            columns.insert(at, known);
        }
        let plan = Distinct::All(Arc::new(project(source, values)?));
        let mut rows = Rows::new(LogicalPlan::Distinct(plan), BTreeMap::new());
        rows.domain = columns;
        Ok(rows)
    }

    /// Returns rows for each value of the domain, which they hold exactly, without open conditions.
    pub(super) fn complete(&mut self, mut rows: Rows, domain: &Domain) -> Result<Rows, Error> {
        let open = std::mem::take(&mut rows.open);
        let exact = rows.domain.values().filter(|column| column.compared.is_none()).count();
        if exact < domain.columns.len() {
            let mut outer = self.domain_rows(domain)?;
            outer.is_on_demand = rows.is_on_demand;
            outer.guards = std::mem::take(&mut rows.guards);
            let conditions = self.same_domain(&outer, &rows, domain)?;
            rows = outer.join(rows, JoinType::Inner, conditions)?;
        }
        if open.is_empty() {
            return Ok(rows);
        }
        let (rows, conditions) = self.scalars(rows, &open.iter().collect::<Vec<_>>(), domain)?;
        rows.filter(conditions)
    }

    /// Returns the rows without open conditions.
    pub(super) fn settle(&mut self, rows: Rows, domain: &Domain) -> Result<Rows, Error> {
        if rows.open.is_empty() { Ok(rows) } else { self.complete(rows, domain) }
    }

    /// Returns rows that hold the outer columns that expressions read outside of subqueries.
    pub(super) fn reach(
        &mut self,
        rows: Rows,
        scalars: &[&Scalar],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let reached = scalars.iter().all(|scalar| self.reached(&rows, scalar, domain));
        let is_per_row = domain.guards_calls && scalars.iter().any(|scalar| has_volatile(scalar));
        if reached && !is_per_row { Ok(rows) } else { self.complete(rows, domain) }
    }

    pub(super) fn reached(&self, rows: &Rows, scalar: &Scalar, domain: &Domain) -> bool {
        if let ScalarKind::Column(id) = &scalar.kind
            && let Some(at) = domain.position(*id)
        {
            return rows.domain.get(&at).is_some_and(|column| column.compared.is_none());
        }
        // Subqueries reach for outer columns themselves.
        let mut reached = true;
        if !matches!(scalar.kind, ScalarKind::Subquery(_)) {
            scalar.each_operand(&mut |operand| {
                reached = reached && self.reached(rows, operand, domain);
            });
        }
        reached
    }

    /// Splits conditions on inner rows. Those of the form `outer column = inner expression` tell the value of the domain;
    /// those that remain are returned.
    pub(super) fn correlate<'s>(
        &mut self,
        rows: Rows,
        conditions: Vec<&'s Scalar>,
        domain: &Domain,
    ) -> Result<(Rows, Vec<&'s Scalar>), Error> {
        if domain.columns.is_empty() || self.strictness == Strictness::Strict {
            return Ok((rows, conditions));
        }
        let mut rest = Vec::new();
        let mut equations: BTreeMap<usize, Equation<'_>> = BTreeMap::new();
        for condition in conditions {
            match Equation::of(condition, domain) {
                Some((at, equation))
                    if !rows.domain.contains_key(&at) && !equations.contains_key(&at) =>
                {
                    equations.insert(at, equation);
                }
                _ => rest.push(condition),
            }
        }
        if equations.is_empty() {
            return Ok((rows, rest));
        }
        self.strict_differs = true;
        let inner: Vec<_> = equations.values().map(|equation| equation.inner).collect();
        let (rows, values) = self.scalars(rows, &inner, domain)?;
        let mut exact = Vec::new();
        let mut exprs = Vec::new();
        for ((at, equation), value) in equations.iter().zip(values) {
            let column = domain.columns.get(*at).map(|outer| &outer.column);
            let outer_type = column.and_then(|column| domain.source.data_type(column));
            let own_type = rows.data_type(&value)?;
            let same =
                equation.is_exact() && !has_floats(&own_type) && outer_type == Some(own_type);
            exact.push(same);
            exprs.push(match same {
                true => value,
                false => self.comparable(value, equation.inner.pg_type)?,
            });
        }
        let (mut rows, columns) = self.as_columns(rows, exprs)?;
        let known = columns.iter().map(|column| Expr::Column(column.clone()).is_not_null());
        let known = known.collect();
        for (((at, equation), column), exact) in equations.into_iter().zip(columns).zip(exact) {
            let compared = (!exact).then(|| equation.outer.clone());
            rows.domain
                .insert(at, DomainColumn { column, never_null: true, compared, bits_of: None });
        }
        Ok((rows.filter(known)?, rest))
    }

    /// Returns the conditions that rows of both sides belong to the same value of the domain.
    pub(super) fn same_domain(
        &self,
        left: &Rows,
        right: &Rows,
        domain: &Domain,
    ) -> Result<Vec<Expr>, Error> {
        let mut conditions = Vec::new();
        for (at, one) in &left.domain {
            let Some(other) = right.domain.get(at) else { continue };
            let columns = [one, other].map(|side| Expr::Column(side.column.clone()));
            let [a, b] = columns;
            conditions.extend(match (&one.compared, &other.compared) {
                (None, None) if one.never_null || other.never_null => vec![a.eq(b)],
                (None, None) => null_safe_equal((left, a), (right, b))?,
                (Some(compared), None) => vec![a.eq(self.outer_value(right, compared, domain)?)],
                (None, Some(compared)) => vec![self.outer_value(left, compared, domain)?.eq(b)],
                (Some(_), Some(_)) => vec![a.eq(b)],
            });
        }
        Ok(conditions)
    }

    /// Returns the conditions that connect inner rows with the outer rows around them.
    pub(super) fn outer_conditions(
        &self,
        outer: &Rows,
        inner: &Rows,
        domain: &Domain,
    ) -> Result<Vec<Expr>, Error> {
        let mut conditions = Vec::new();
        for (at, known) in &inner.domain {
            let Some(column) = domain.columns.get(*at) else { continue };
            let inner_column = Expr::Column(known.column.clone());
            let column = column.in_form_of(known);
            conditions.extend(match &known.compared {
                None if known.never_null => vec![column.eq(inner_column)],
                None => null_safe_equal((outer, column), (inner, inner_column))?,
                Some(compared) => {
                    let mut holder = outer.clone();
                    let own = |(at, one): (usize, &OuterColumn)| {
                        (at, DomainColumn::exact(one.column.clone(), one.bits_of.clone()))
                    };
                    holder.domain = domain.columns.iter().enumerate().map(own).collect();
                    vec![self.outer_value(&holder, compared, domain)?.eq(inner_column)]
                }
            });
        }
        Ok(conditions)
    }

    /// Returns the comparable form of an expression over an outer column, which `rows` hold.
    fn outer_value(&self, rows: &Rows, scalar: &Scalar, domain: &Domain) -> Result<Expr, Error> {
        let value = self.expression(rows, scalar, domain)?;
        self.comparable(value, scalar.pg_type)
    }
}

/// A condition `outer column = inner expression`.
struct Equation<'s> {
    /// The column, or a cast of it.
    outer: &'s Scalar,
    inner: &'s Scalar,
}

impl<'s> Equation<'s> {
    /// Recognises an equation. Returns it with the position of the column.
    fn of(condition: &'s Scalar, domain: &Domain) -> Option<(usize, Self)> {
        let ScalarKind::Compare(Comparison::Equal, left, right) = &condition.kind else {
            return None;
        };
        [(left, right), (right, left)].into_iter().find_map(|(outer, inner)| {
            let at = domain.position(cast_column(outer)?)?;
            let simple = !domain.reads(inner) && !has_subquery(inner) && !has_volatile(inner);
            simple.then_some((at, Self { outer, inner }))
        })
    }

    /// Returns true if equal values without floats also look the same, so that the inner one can replace the outer one.
    fn is_exact(&self) -> bool {
        matches!(self.outer.kind, ScalarKind::Column(_)) && key_kernel(self.inner.pg_type).is_none()
    }
}

fn has_floats(data_type: &DataType) -> bool {
    without_floats(data_type) != *data_type
}

fn digest_of(id: ColumnId) -> Scalar {
    let function = find_function("value_digest").expect("the kernel exists");
    let value = Scalar { kind: ScalarKind::Column(id), pg_type: PgType::UNKNOWN };
    let kind = ScalarKind::External(kernel_udf(function, DataType::Binary), vec![value]);
    Scalar { kind, pg_type: PgType::BYTEA }
}

/// Returns the column behind casts that cannot fail.
fn cast_column(scalar: &Scalar) -> Option<ColumnId> {
    match &scalar.kind {
        ScalarKind::Column(id) => Some(*id),
        ScalarKind::Cast(value, Cast::Relabel) => cast_column(value),
        ScalarKind::Cast(value, Cast::Function(function)) => {
            widening(function.kernel).and(cast_column(value))
        }
        _ => None,
    }
}
