//! WITH RECURSIVE.

use std::{collections::BTreeMap, sync::Arc};

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::{
    common::{
        Column, TableReference,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    datasource::{cte_worktable::CteWorkTable, provider_as_source, source_as_provider},
    logical_expr::{Expr, LogicalPlan, RecursiveQuery, TableScanBuilder},
};

use super::{
    Lowering,
    domain::{Domain, DomainColumns},
    rows::Rows,
};
use crate::{
    Error,
    binder::tree::{ColumnId, Recursive},
    functions::{
        call::{TypedExpr, key_kernel},
        io,
    },
    pg_types::pg_type::PgType,
};

/// Rows of the last step of a recursion.
#[derive(Clone, Debug)]
pub(super) struct WorkTable {
    recursion: u32,
    name: String,
    schema: SchemaRef,
    /// Columns that hold the domain.
    domain: DomainColumns,
}

impl Lowering<'_> {
    /// Plans a recursion.
    pub(super) fn recursive(
        &mut self,
        recursive: &Recursive,
        domain: &Domain,
    ) -> Result<Rows, Error> {
        let columns = &recursive.columns;
        let keyed = columns.iter().find(|column| key_kernel(column.pg_type).is_some());
        if let (true, Some(column)) = (recursive.distinct, keyed) {
            let name = crate::pg_types::catalog::format_type(column.pg_type);
            return Err(Error::unsupported(format_args!(
                "WITH RECURSIVE … UNION with type {name}"
            ))
            .with_hint("Use UNION ALL."));
        }
        let correlated = |relation: &crate::binder::tree::Relation| {
            relation.outer_columns().iter().any(|id| domain.position(*id).is_some())
        };
        let correlated = correlated(&recursive.start) || correlated(&recursive.step);

        let mut start = self.side(&recursive.start, columns, |column| column.left, domain)?;
        if correlated {
            start.rows = self.complete(start.rows, domain)?;
        }
        for (expr, column) in start.columns.iter_mut().zip(columns) {
            *expr = self.relabeled(&start.rows, expr.clone(), column.pg_type)?;
        }
        let start = self.named(start, columns)?;
        let fields = start.plan.schema().fields();
        let fields = fields.iter().map(|field| Field::clone(field).with_nullable(true));
        let table = WorkTable {
            recursion: recursive.recursion,
            name: name_work_table(recursive),
            schema: Arc::new(Schema::new(fields.collect::<Vec<_>>())),
            domain: start.domain.clone(),
        };
        let name = table.name.clone();
        self.work_tables.push(table);

        self.materialized.depth += 1;
        let step = self.side(&recursive.step, columns, |column| column.right, domain);
        self.work_tables.pop();
        let mut step = step?;
        if correlated {
            step.rows = self.complete(step.rows, domain)?;
        }
        for (expr, column) in step.columns.iter_mut().zip(columns) {
            *expr = self.relabeled(&step.rows, expr.clone(), column.pg_type)?;
        }
        let step = self.named(step, columns)?;
        check_same_types(&start.plan, &step.plan)?;
        let step = self.materialized.wrap(step.plan, self.materialized.depth);
        self.materialized.depth -= 1;
        check_read_once(&step, &name)?;

        let query = RecursiveQuery::try_new(
            name,
            Arc::new(start.plan),
            Arc::new(step),
            recursive.distinct,
        )?;
        let mut rows = Rows::new(LogicalPlan::RecursiveQuery(query), start.columns);
        rows.domain = start.domain;
        Ok(rows)
    }

    /// Gives a column the Arrow field that both terms have. DataFusion requires equal metadata, too.
    fn relabeled(&self, rows: &Rows, expr: Expr, pg_type: PgType) -> Result<Expr, Error> {
        let expr = io::relabel(&self.calls, TypedExpr { expr, pg_type }, PgType::of(pg_type.oid))?;
        // UNION compares the rows by their bits.
        let expr = self.calls.unify_nans(TypedExpr { expr, pg_type })?;
        let result = rows.data_type(&expr)?;
        self.calls.call("without_metadata", vec![TypedExpr { expr, pg_type }], result)
    }

    /// Plans the rows of the last step.
    pub(super) fn last_step(
        &mut self,
        recursion: u32,
        columns: &[(ColumnId, PgType)],
    ) -> Result<Rows, Error> {
        let table = self.work_tables.last().filter(|table| table.recursion == recursion).cloned();
        let table = table.ok_or_else(|| {
            Error::unsupported("reading a recursive query in the recursive term of another one")
        })?;
        let name = TableReference::bare(self.table_name());
        let source = CteWorkTable::new(&table.name, Arc::clone(&table.schema));
        let source = provider_as_source(Arc::new(source));
        let plan = TableScanBuilder::new(name.clone(), source).build()?;
        let fields = table.schema.fields().iter();
        let own = columns.iter().zip(fields);
        let own = own.map(|((id, _), field)| (*id, Column::new(Some(name.clone()), field.name())));
        let own: BTreeMap<ColumnId, Column> = own.collect();
        let mut rows = Rows::new(LogicalPlan::TableScan(plan), own);
        rows.domain = table.domain;
        for column in rows.domain.values_mut() {
            column.column.relation = Some(name.clone());
        }
        self.renamed_table(rows)
    }
}

/// Refuses terms whose columns have different Arrow types. Only records can: they do not keep their fields in an array.
fn check_same_types(start: &LogicalPlan, step: &LogicalPlan) -> Result<(), Error> {
    let mut fields = start.schema().fields().iter().zip(step.schema().fields());
    match fields.all(|(one, other)| one.data_type().equals_datatype(other.data_type())) {
        true => Ok(()),
        false => Err(Error::unsupported(
            "WITH RECURSIVE over records whose fields differ or are unknown",
        )),
    }
}

/// Returns a name such as `tree_1["id","depth"]`. Nothing else takes the names of the columns into a physical plan.
fn name_work_table(recursive: &Recursive) -> String {
    let columns = serde_json::Value::from(recursive.column_names.as_slice());
    format!("{}_{}{columns}", recursive.name, recursive.recursion)
}

/// Returns the user's names for the columns of a work table.
pub fn recursion_columns(table: &str) -> impl Iterator<Item = String> {
    let read = |(at, _): (usize, &str)| serde_json::from_str::<Vec<String>>(table.get(at..)?).ok();
    table.match_indices('[').find_map(read).into_iter().flatten()
}

/// Refuses a recursive term that scans its work table twice. DataFusion gives the rows to the first scan only.
fn check_read_once(step: &LogicalPlan, work_table: &str) -> Result<(), Error> {
    let mut scans = 0;
    step.apply(|node| {
        if let LogicalPlan::TableScan(scan) = node
            && let Ok(provider) = source_as_provider(&scan.source)
            && provider
                .downcast_ref::<CteWorkTable>()
                .is_some_and(|table| table.name() == work_table)
        {
            scans += 1;
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    match scans > 1 {
        true => Err(Error::unsupported("reading a recursive query twice in its recursive term")),
        false => Ok(()),
    }
}
