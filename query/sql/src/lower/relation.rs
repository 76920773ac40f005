//! Relations: tables, VALUES, calculations, filters and joins.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use arrow::datatypes::{DataType, Field};
use datafusion::{
    common::{Column, DFSchema, ScalarValue, TableReference},
    functions::expr_fn::coalesce,
    logical_expr::{Expr, JoinType, LogicalPlan, LogicalPlanBuilder, TableScanBuilder, Values},
    prelude::lit,
};

use super::{
    Lowering, Strictness,
    domain::{Domain, DomainColumn, DomainColumns},
    rows::{Rows, is_computed_name, project},
    scalar::{has_subquery, has_volatile, is_volatile},
};
use crate::{
    Error,
    binder::tree::{ColumnId, Comparison, Join, JoinKind, Relation, Scalar, ScalarKind, TableScan},
    interrupt::check_interrupt,
    pg_types::pg_type::PgType,
};

impl Lowering<'_> {
    /// Plans a relation for all values of the domain.
    pub(super) fn relation(&mut self, relation: &Relation, domain: &Domain) -> Result<Rows, Error> {
        let mut rows = match relation {
            Relation::OneRow => {
                Rows::new(LogicalPlanBuilder::empty(true).build()?, BTreeMap::new())
            }
            Relation::Table(scan) => self.table(scan)?,
            Relation::Values { rows, columns } => self.values(rows, columns, domain)?,
            Relation::Map { input, add } => {
                let rows = self.relation(input, domain)?;
                self.map(rows, add, domain)?
            }
            Relation::Filter { input, conditions } => {
                let mut conditions: Vec<_> =
                    conditions.iter().flat_map(Scalar::conjuncts).collect();
                let first =
                    conditions.iter().find_map(|own| self.first_rows(input, own).map(Box::new));
                let narrowed = first.or_else(|| filter_before_lateral(input, &mut conditions));
                let rows = self.relation(narrowed.as_ref().unwrap_or(input), domain)?;
                self.filter(rows, conditions, domain)?
            }
            Relation::Join(join) => self.join(join, domain)?,
            Relation::Aggregate(aggregate) => self.aggregate(aggregate, domain)?,
            Relation::GapFill(gaps) => self.gap_fill(gaps, domain)?,
            Relation::Window { input, calls } => self.window(input, calls, domain)?,
            Relation::Expand(expand) => self.expand(expand, domain)?,
            Relation::FirstOfEach { input, keys, order } => {
                self.distinct_on(input, keys, order, domain)?
            }
            Relation::Limit(limit) => self.limit(limit, domain)?,
            Relation::SetOperation(operation) => self.set_operation(operation, domain)?,
            Relation::Shared { definition, columns } => self.shared(definition, columns)?,
            Relation::Recursive(recursive) => self.recursive(recursive, domain)?,
            Relation::LastStep { recursion, columns } => self.last_step(*recursion, columns)?,
        };
        check_interrupt()?;
        rows.pending.clear();
        rows.inline.clear();
        Ok(rows)
    }

    pub(super) fn table(&mut self, scan: &TableScan) -> Result<Rows, Error> {
        let name = TableReference::bare(self.table_name());
        let source = Arc::clone(&scan.table.source);
        let schema = source.schema();
        // The plan reads each column once.
        let positions: BTreeMap<usize, ()> = scan.columns.iter().map(|(_, at)| (*at, ())).collect();
        let plan = match source.get_logical_plan() {
            // As a part of this plan, it computes its columns only for the rows that filters keep.
            Some(own) => LogicalPlanBuilder::new(own.into_owned()).alias(name.clone())?.build()?,
            None => LogicalPlan::TableScan(
                TableScanBuilder::new(name.clone(), Arc::clone(&source))
                    .with_projection(Some(positions.into_keys().collect()))
                    .build()?,
            ),
        };
        let column = |(id, at): &(ColumnId, usize)| {
            let field = schema.fields().get(*at);
            let field = field.ok_or_else(|| Error::of("XX000", "a table has no such column"))?;
            Ok((*id, Column::new(Some(name.clone()), field.name())))
        };
        let columns = scan.columns.iter().map(column).collect::<Result<BTreeMap<_, _>, Error>>()?;
        let mut rows = Rows::new(plan, columns);
        // A computed column could otherwise have the same name.
        if rows.columns.values().any(|column| is_computed_name(&column.name)) {
            rows = self.renamed_table(rows)?;
        }
        if let Some(clock) = self.clock_column.and_then(|id| rows.columns.get(&id)) {
            self.calls.now = Expr::Column(clock.clone());
        }
        Ok(rows)
    }

    /// Gives all columns new names.
    pub(super) fn renamed_table(&mut self, mut rows: Rows) -> Result<Rows, Error> {
        let mut names: HashMap<Column, Column> = HashMap::new();
        let mut renamed = Vec::new();
        for column in rows.used_columns() {
            let name = self.column_name();
            renamed.push(column.clone().alias(&name));
            if let Expr::Column(column) = column {
                names.insert(column, Column::new_unqualified(name));
            }
        }
        let domain = rows.domain.values_mut().map(|column| &mut column.column);
        for column in rows.columns.values_mut().chain(domain) {
            if let Some(name) = names.get(column) {
                *column = name.clone();
            }
        }
        rows.plan = project(rows.plan, renamed)?;
        Ok(rows)
    }

    /// Plans VALUES. Rows with outer columns, subqueries or volatile functions are branches of a CASE over their number.
    fn values(
        &mut self,
        rows: &[Vec<Scalar>],
        columns: &[(ColumnId, PgType)],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let simple =
            |value: &Scalar| !domain.reads(value) && !has_subquery(value) && !has_volatile(value);
        if rows.iter().flatten().all(simple) {
            return self.constant_values(rows, columns);
        }
        let number = |at: usize| vec![lit(at as i64)];
        let numbers = (0..rows.len()).map(number).collect();
        let (plan, names) = self.values_plan(numbers, &[DataType::Int64])?;
        // The id of the number belongs to no column of the statement.
        let id = ColumnId(u32::MAX);
        let own = names.into_iter().map(|name| (id, name)).collect();
        let numbered = Rows::new(plan, own);
        let int8 = |kind| Scalar { kind, pg_type: PgType::INT8 };
        let branch = |(at, value): (usize, &Scalar)| {
            let at = int8(ScalarKind::Constant(ScalarValue::Int64(Some(at as i64))));
            let number = int8(ScalarKind::Column(id));
            let kind = ScalarKind::Compare(Comparison::Equal, Box::new(number), Box::new(at));
            (Scalar { kind, pg_type: PgType::BOOL }, value.clone())
        };
        let add = columns.iter().enumerate().map(|(column, (id, pg_type))| {
            let values = rows.iter().filter_map(|row| row.get(column)).enumerate();
            let kind = ScalarKind::Case(values.map(branch).collect(), None);
            (*id, Scalar { kind, pg_type: *pg_type })
        });
        let add: Vec<_> = add.collect();
        let mut rows = self.map(numbered, &add, domain)?;
        rows.columns.remove(&id);
        Ok(rows)
    }

    fn constant_values(
        &mut self,
        rows: &[Vec<Scalar>],
        columns: &[(ColumnId, PgType)],
    ) -> Result<Rows, Error> {
        let nothing = self.relation(&Relation::OneRow, &Domain::none())?;
        let none = Domain::none();
        let mut by_column = Vec::new();
        let mut types = Vec::new();
        for (at, (_, pg_type)) in columns.iter().enumerate() {
            let values = rows.iter().filter_map(|row| row.get(at));
            let values = values.map(|value| self.expression(&nothing, value, &none));
            let values = self.one_type(&nothing, values.collect::<Result<_, _>>()?, *pg_type)?;
            types.push(match values.first() {
                Some(value) => nothing.data_type(value)?,
                None => DataType::Null,
            });
            by_column.push(values.into_iter());
        }
        let row = |_: &Vec<Scalar>| by_column.iter_mut().filter_map(Iterator::next).collect();
        let values = rows.iter().map(row).collect();
        let (plan, names) = self.values_plan(values, &types)?;
        let own = columns.iter().map(|(id, _)| *id).zip(names).collect();
        Ok(Rows::new(plan, own))
    }

    fn values_plan(
        &mut self,
        values: Vec<Vec<Expr>>,
        types: &[DataType],
    ) -> Result<(LogicalPlan, Vec<Column>), Error> {
        let names: Vec<String> = types.iter().map(|_| self.column_name()).collect();
        let field =
            |(name, data_type): (&String, &DataType)| Field::new(name, data_type.clone(), true);
        let fields: Vec<Field> = names.iter().zip(types).map(field).collect();
        let schema =
            DFSchema::from_unqualified_fields(fields.into(), HashMap::<String, String>::new())?;
        let plan = LogicalPlan::Values(Values { schema: Arc::new(schema), values });
        Ok((plan, names.into_iter().map(Column::new_unqualified).collect()))
    }

    pub(super) fn map(
        &mut self,
        rows: Rows,
        add: &[(ColumnId, Scalar)],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let scalars: Vec<_> = add.iter().map(|(_, value)| value).collect();
        let (rows, exprs) = self.scalars(rows, &scalars, domain)?;
        self.extend(rows, add.iter().map(|(id, _)| *id).zip(exprs).collect())
    }

    /// Keeps the rows for which all conditions are true.
    pub(super) fn filter(
        &mut self,
        rows: Rows,
        conditions: Vec<&Scalar>,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let (rows, conditions) = self.correlate(rows, conditions, domain)?;
        let (nested, plain): (Vec<_>, Vec<_>) =
            conditions.into_iter().partition(|condition| has_subquery(condition));
        let (plain, open): (Vec<_>, Vec<_>) = plain.into_iter().partition(|condition| {
            has_volatile(condition) || self.reached(&rows, condition, domain)
        });
        let (rows, exprs) = self.scalars(rows, &plain, domain)?;
        let mut rows = rows.filter(exprs)?;
        rows.open.extend(open.into_iter().cloned());
        if self.strictness == Strictness::Strict {
            rows = self.settle(rows, domain)?;
        }
        for condition in nested {
            rows = self.filter_by_subquery(rows, condition, domain)?;
        }
        Ok(rows)
    }

    fn join(&mut self, join: &Join, domain: &Domain) -> Result<Rows, Error> {
        let Join { left, right, kind, conditions } = join;
        let conditions: Vec<_> = conditions.iter().flat_map(Scalar::conjuncts).collect();
        if *kind == JoinKind::Right {
            // Conditions with subqueries are planned for the rows of the right side.
            let rows = (self.relation(right, domain)?, left);
            return self.join_sides(rows, JoinKind::Left, &conditions, domain);
        }
        let rows = (self.relation(left, domain)?, right);
        self.join_sides(rows, *kind, &conditions, domain)
    }

    fn join_sides(
        &mut self,
        (left, right): (Rows, &Relation),
        kind: JoinKind,
        conditions: &[&Scalar],
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let mut wanted = right.outer_columns();
        let lateral = wanted.iter().any(|id| left.columns.contains_key(id));
        let nested = conditions.iter().any(|condition| has_subquery(condition));
        match kind {
            JoinKind::Full if nested => {
                Err(Error::unsupported("a subquery in the condition of a full join"))
            }
            JoinKind::Inner if !lateral => {
                let right = self.relation(right, domain)?;
                let rows = self.cross_join(left, right, domain)?;
                self.filter(rows, conditions.to_vec(), domain)
            }
            _ if !lateral && !nested => {
                let right = self.relation(right, domain)?;
                self.outer_join(left, right, kind, (conditions, domain))
            }
            _ => {
                // The rows of the left side are the domain of the right side, and of the conditions.
                let left = self.settle(left, domain)?;
                if let Some(nearest) = self
                    .nearest_row(&left, right)
                    .filter(|_| kind == JoinKind::Inner || conditions.is_empty())
                {
                    let (rows, is_found) = self.join_nearest(left, nearest)?;
                    let rows =
                        rows.filter(Vec::from_iter((kind == JoinKind::Inner).then_some(is_found)))?;
                    return self.filter(rows, conditions.to_vec(), domain);
                }
                if kind == JoinKind::Left {
                    wanted
                        .extend(conditions.iter().flat_map(|condition| condition.outer_columns()));
                }
                let (left, inner_domain) = self.inner_domain(left, right, wanted, domain)?;
                let mut inner = self.relation(right, &inner_domain)?;
                let kind = if kind == JoinKind::Left { JoinType::Left } else { JoinType::Inner };
                if kind == JoinType::Left {
                    inner = self.filter(inner, conditions.to_vec(), &inner_domain)?;
                }
                let rows = self.join_inner(left, inner, (&inner_domain, domain), kind)?;
                match kind {
                    JoinType::Left => Ok(rows),
                    _ => self.filter(rows, conditions.to_vec(), domain),
                }
            }
        }
    }

    /// Joins each row of one side with each of the other that belongs to the same value of the domain.
    fn cross_join(&mut self, left: Rows, right: Rows, domain: &Domain) -> Result<Rows, Error> {
        let open = |at: &usize| right.domain.get(at).is_some_and(|column| !column.is_exact());
        let differ = left.domain.iter().any(|(at, column)| !column.is_exact() && open(at));
        let left = if differ { self.complete(left, domain)? } else { left };
        let conditions = self.same_domain(&left, &right, domain)?;
        let domain = right.domain.clone();
        let mut rows = left.join(right, JoinType::Inner, conditions)?;
        for (at, column) in domain {
            rows.domain.entry(at).or_insert(column);
        }
        Ok(rows)
    }

    /// Joins two sides and keeps the rows of the left one, or of both, that match none.
    fn outer_join(
        &mut self,
        left: Rows,
        right: Rows,
        kind: JoinKind,
        (conditions, domain): (&[&Scalar], &Domain),
    ) -> Result<Rows, Error> {
        let correlated = |rows: &Rows| !rows.domain.is_empty() || !rows.open.is_empty();
        let reads = conditions.iter().any(|condition| domain.reads(condition));
        let full = kind == JoinKind::Full;
        let both_complete = full && (reads || correlated(&left) || correlated(&right));
        let left = match reads || correlated(&right) || both_complete {
            true => self.complete(left, domain)?,
            false => self.settle(left, domain)?,
        };
        let right = match both_complete {
            true => self.complete(right, domain)?,
            false => self.settle(right, domain)?,
        };
        let kind = if full { JoinType::Full } else { JoinType::Left };
        let mut both = left.clone();
        both.plan = super::rows::join(both.plan, right.plan.clone(), JoinType::Inner, Vec::new())?;
        both.columns.extend(right.columns.clone());
        let mut all = self.same_domain(&left, &right, domain)?;
        for condition in conditions {
            all.push(self.expression(&both, condition, domain)?);
        }
        let right_domain = right.domain.clone();
        let rows = left.join(right, kind, all)?;
        if both_complete { self.either_domain(rows, right_domain) } else { Ok(rows) }
    }

    /// Lets the rows of a full join belong to the value of the domain of the side that they have.
    fn either_domain(&mut self, rows: Rows, right: DomainColumns) -> Result<Rows, Error> {
        let sides = rows.domain.values().zip(right.values());
        let column = |column: &DomainColumn| Expr::Column(column.column.clone());
        let either = sides.map(|(left, right)| coalesce(vec![column(left), column(right)]));
        let (mut rows, columns) = self.as_columns(rows.clone(), either.collect())?;
        for ((known, right), column) in
            rows.domain.values_mut().zip(right.into_values()).zip(columns)
        {
            known.never_null = known.never_null && right.never_null;
            known.column = column;
        }
        Ok(rows)
    }
}

/// Moves the conditions on the left side of a lateral join below it. Its subquery would otherwise run for the rows that fail them, too.
fn filter_before_lateral(input: &Relation, conditions: &mut Vec<&Scalar>) -> Option<Box<Relation>> {
    let Relation::Join(join) = input else { return None };
    let mut of_left = BTreeSet::new();
    join.left.each_definition(&mut |id| _ = of_left.insert(id));
    if !matches!(join.kind, JoinKind::Inner | JoinKind::Left)
        || join.right.outer_columns().is_disjoint(&of_left)
        || input.any(&mut is_volatile)
    {
        return None;
    }
    let fits = |own: &mut &Scalar| {
        own.outer_columns().is_subset(&of_left) && !has_subquery(own) && !has_volatile(own)
    };
    let conditions: Vec<Scalar> = conditions.extract_if(.., fits).cloned().collect();
    let mut join = (!conditions.is_empty()).then(|| join.clone())?;
    join.left = Relation::Filter { input: Box::new(join.left), conditions };
    Some(Box::new(Relation::Join(join)))
}
