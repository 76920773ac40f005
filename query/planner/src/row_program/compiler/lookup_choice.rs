//! Chooses the keys, the order and the limit with which a program looks up the rows of a table.

use std::collections::BTreeSet;

use datafusion::logical_expr::Expr;
use hypertide_distributed::{NullOrder, ScanIndex, ScanOrder, ScanSpec, lookup::KeyOrder};
use hypertide_sql::binder::tree::{
    ColumnId, Limit, Relation, Scalar, ScalarKind, SortKey, TableScan,
};

use super::{ColumnLayout, ExpectedRows, JoinChoice, ProgramCompiler, layout_of};
use crate::{
    context::QueryContext,
    row_program::{
        key_tests::{FoundTest, KeyTest, TestValues, TestedTable},
        steps::JoinSource,
    },
    rules::gives_order,
    stored_table::StoredTable,
    table_lookup::TableLookup,
};

impl ProgramCompiler<'_> {
    pub(super) fn choose_lookup(
        &mut self,
        scan: &TableScan,
        table: &StoredTable,
        conditions: &[Scalar],
        earlier: &ColumnLayout,
        limit: Option<&Limit>,
    ) -> Option<JoinChoice> {
        let columns = layout_of(scan);
        let name = |(_, at): &(ColumnId, usize)| {
            Some(table.table().columns.columns.get(*at)?.name.as_str())
        };
        let names = scan.columns.iter().map(name).collect::<Option<_>>()?;
        let tested = TestedTable { table, columns: &columns, names, earlier };
        let (mut keys, mut tests) = (Vec::<Expr>::new(), Vec::new());
        let (mut remaining, mut paired_by) = (Vec::new(), None);
        for condition in conditions {
            let is_own = columns.iter().any(|(id, _)| condition.outer_columns().contains(id));
            let found = is_own.then(|| self.find_test(condition, &tested)).flatten();
            if found.as_ref().is_none_or(|own| matches!(own.values, TestValues::Joined(_))) {
                remaining.push(condition.clone());
            }
            let Some(FoundTest { operand, key, values }) = found else { continue };
            if let (TestValues::Joined(value), None) = (&values, &paired_by) {
                paired_by = Some([value.clone(), self.typed_value(operand, &columns)?]);
            }
            tests.push(KeyTest { key: keys.len(), values });
            keys.push(key);
        }
        // A scan reads at least one column, and each only once.
        let mut read: BTreeSet<usize> = scan.columns.iter().map(|(_, at)| *at).collect();
        read.extend(read.is_empty().then_some(0).filter(|_| !scan.table.columns.is_empty()));
        let limit = limit.filter(|limit| remaining.is_empty() && limit.fetch.is_some());
        let order = limit.and_then(|limit| scan_order(scan, table, limit, self.ctx));
        let mut has_order = order.is_some();
        let by_key = limit.filter(|_| !has_order).and_then(|limit| {
            let &SortKey { ref expression, descending, nulls_first } = limit.order.first()?;
            keys.push(self.key_of(expression, &tested)?);
            Some(KeyOrder { key: keys.len() - 1, descending, nulls_first })
        });
        let mut lookup =
            TableLookup::new(table.clone(), &Vec::from_iter(read.clone()), &keys, order, self.ctx)?;
        has_order |= by_key.is_some_and(|own| lookup.order_by(own));
        let counts = limit.filter(|limit| limit.order.is_empty() || has_order);
        let counts = counts.and_then(|limit| self.counts_of(limit));
        let indexed = tests.iter().filter(|test| lookup.is_indexed(test.key));
        let sizes = indexed.map(|test| match test.values.is_list() {
            true => ExpectedRows::ListedKeys,
            false => ExpectedRows::RangeOfKeys,
        });
        let size = sizes.min().unwrap_or(ExpectedRows::Unknown);
        self.reads_tables = true;
        let positions = scan.columns.iter().map(|(_, at)| read.range(..*at).count()).collect();
        let source = JoinSource::Stored(Box::new(lookup), tests, counts);
        let mut choice = JoinChoice::new(source, positions, columns, &remaining);
        choice.step.paired_by = paired_by;
        Some(JoinChoice { size, ..choice })
    }
}

/// Returns the order and the counts of a limit, in terms of the rows to which these columns are added.
pub(super) fn limit_below(limit: &Limit, added: &[(ColumnId, Scalar)]) -> Limit {
    let mut order = limit.order.clone();
    if let Some(first) = order.first_mut()
        && let Some((_, value)) =
            added.iter().find(|(id, _)| first.expression.kind == ScalarKind::Column(*id))
        && added.iter().all(|(_, own)| own.kind != ScalarKind::RowSerial)
    {
        first.expression = value.clone();
    }
    Limit {
        input: Relation::OneRow,
        order,
        skip: limit.skip.clone(),
        fetch: limit.fetch.clone(),
        ..*limit
    }
}

/// Returns the order in which a scan finds the rows of a limit.
fn scan_order(
    scan: &TableScan,
    table: &StoredTable,
    limit: &Limit,
    ctx: &QueryContext,
) -> Option<ScanOrder> {
    let key = limit.order.first()?;
    let (_, at) =
        scan.columns.iter().find(|(id, _)| key.expression.kind == ScalarKind::Column(*id))?;
    let column = table.table().columns.columns.get(*at)?;
    let indexes = ScanIndex::all_of(&ctx.statement().snapshot.defining().catalog, table.table());
    let spec = ScanSpec { indexes, ..ScanSpec::of(table.table(), Some(&[*at])) };
    let is_indexed = spec.index_on(&column.name).is_some();
    let has_first_nulls = column.nullable && key.nulls_first;
    gives_order(column.column_type, is_indexed).then(|| ScanOrder {
        column: column.name.clone(),
        descending: key.descending,
        rows: None,
        page: None,
        nulls: NullOrder::new(has_first_nulls, limit.order.len() > 1 || limit.with_ties),
    })
}
