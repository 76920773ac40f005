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
        exists_keys::{ExistsKeys, uncorrelated_rows},
        key_tests::{KeyTest, TestValues, TestedTable},
        limited_join::JoinLimit,
        lookup_tests::{BranchedTests, LookupTests, TestCoverage},
        steps::{JoinSource, TypedValue},
    },
    rules::gives_order,
    stored_table::StoredTable,
    table_lookup::{TableLookup, is_open},
};

/// Number of rows beyond a limit that a lookup begins with, if later steps may drop some. With the greater one, listed keys
/// often give all their rows at once.
const SPARE_ROWS: usize = 8;
const SPARE_LISTED_ROWS: usize = 32;
/// Number of branches that may each turn out to read the whole table.
const FEW_BRANCHES: usize = 3;

/// The conditions of a table, divided between its lookup and the later steps.
struct ChosenTests {
    keys: Vec<Expr>,
    tests: LookupTests,
    remaining: Vec<Scalar>,
    paired_by: Option<[TypedValue; 2]>,
}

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
        let mut tested =
            TestedTable { table, columns: &columns, names, earlier, takes_open_keys: true };
        // A scan reads at least one column, and each only once.
        let mut read: BTreeSet<usize> = scan.columns.iter().map(|(_, at)| *at).collect();
        read.extend(read.is_empty().then_some(0).filter(|_| !scan.table.columns.is_empty()));
        let mut chosen = self.choose_tests(conditions, &tested, &read)?;
        // In `id = $1 AND balance - $2 >= 0`, a lookup for each amount would save nothing.
        if chosen.keys.iter().any(is_open) {
            tested.takes_open_keys = false;
            let closed = self.choose_tests(conditions, &tested, &read)?;
            match lists_unique_key(&closed.tests.common, &closed.keys, table) {
                true => chosen = closed,
                false => tested.takes_open_keys = true,
            }
        }
        let guessed = self.guess_test(&mut chosen, &tested);
        let ChosenTests { mut keys, mut tests, remaining, paired_by } = chosen;
        let limit = limit.filter(|limit| limit.fetch.is_some());
        let order = limit.and_then(|limit| scan_order(scan, table, limit, self.ctx));
        let has_scan_order = order.is_some();
        let has_tests =
            tests.branched.is_some() || tests.common.iter().any(|own| own.unless.is_none());
        let by_keys = limit.iter().flat_map(|limit| &limit.order).map_while(|by| {
            let &SortKey { ref expression, descending, nulls_first } = by;
            keys.push(self.key_of(expression, &tested)?);
            Some(KeyOrder { key: keys.len() - 1, descending, nulls_first })
        });
        let by_keys = by_keys.collect();
        let mut lookup =
            TableLookup::new(table.clone(), &Vec::from_iter(read.clone()), &keys, order, self.ctx)?;
        let has_order_index = lookup.order_by(by_keys);
        let of_branches = tests.branched.iter().map(|own| expect_of_branches(own, &lookup));
        let size = of_branches.fold(expect_rows(tests.common.iter(), &lookup), Ord::min);
        // Conditions that remain may take further attempts, each of which would scan the table without an index.
        let is_cheap = remaining.is_empty() || size < ExpectedRows::Unknown;
        let limit = limit.filter(|limit| match limit.order.is_empty() {
            true => is_cheap || !has_tests,
            false => has_order_index || (has_scan_order && is_cheap),
        });
        let spare_rows = match size {
            _ if remaining.is_empty() => 0,
            ExpectedRows::ListedKeys => SPARE_LISTED_ROWS,
            _ => SPARE_ROWS,
        };
        let limit =
            limit.and_then(|own| Some(JoinLimit { counts: self.counts_of(own)?, spare_rows }));
        tests.common.extend(guessed);
        self.reads_tables = true;
        let positions = scan.columns.iter().map(|(_, at)| read.range(..*at).count()).collect();
        let source = JoinSource::Stored(Box::new(lookup), tests);
        let mut choice = JoinChoice::new(source, positions, columns, &remaining);
        choice.step.paired_by = paired_by;
        Some(JoinChoice { size, limit, ..choice })
    }

    /// Returns a test by the [keys of an EXISTS](ExistsKeys), and adds its key, if nothing else narrows the first table of a join.
    fn guess_test(&mut self, chosen: &mut ChosenTests, table: &TestedTable<'_>) -> Option<KeyTest> {
        let ChosenTests { keys, tests, remaining, .. } = chosen;
        (table.earlier.is_empty() && tests.branched.is_none()).then_some(())?;
        let has_index = |key: &Expr| TableLookup::has_index_for(key, table.table, self.ctx);
        let (key, rows, value) = remaining.iter().find_map(|condition| {
            let (rows, pairs) = uncorrelated_rows(condition)?;
            let (key, value) = pairs.into_iter().find_map(|[operand, value]| {
                Some((self.key_of(operand, table).filter(has_index)?, value))
            })?;
            Some((key, rows, value.clone()))
        })?;
        (!keys.iter().any(has_index)).then_some(())?;
        let values = TestValues::Guessed(ExistsKeys::new(self, rows, &value)?);
        keys.push(key);
        Some(KeyTest { key: keys.len() - 1, values, unless: None })
    }

    fn choose_tests(
        &mut self,
        conditions: &[Scalar],
        table: &TestedTable<'_>,
        read: &BTreeSet<usize>,
    ) -> Option<ChosenTests> {
        let (mut keys, mut common, mut branched) = (Vec::new(), Vec::new(), None);
        let (mut settled, mut paired_by, mut joined) = (BTreeSet::new(), None, 0);
        let is_or = |own: &Scalar| matches!(own.kind, ScalarKind::Or(_));
        let mut sorted = Vec::from_iter(conditions.iter().enumerate());
        sorted.sort_by_key(|(_, own)| is_or(own));
        for (at, condition) in sorted {
            // Each branch costs a scan, which pays only if an index serves it, and no key finds the rows already.
            if is_or(condition)
                && branched.is_none()
                && !lists_unique_key(&common, &keys, table.table)
            {
                let known = keys.len();
                branched = self.branch_tests(condition, table, &mut keys).filter(|own| {
                    TableLookup::new(
                        table.table.clone(),
                        &Vec::from_iter(read.clone()),
                        &keys,
                        None,
                        self.ctx,
                    )
                    .is_some_and(|lookup| is_worth_splitting(own, &common, &lookup))
                });
                if let Some(own) = &branched {
                    settled.extend(own.is_exact.then_some(at));
                    continue;
                }
                keys.truncate(known);
            }
            match self.add_tests(condition, table, &mut keys, &mut common) {
                TestCoverage::Exact => _ = settled.insert(at),
                TestCoverage::Joined(operand, value) => {
                    joined += 1;
                    if paired_by.is_none() {
                        paired_by = Some([value, self.typed_value(operand, table.columns)?]);
                    }
                }
                TestCoverage::Partial => {}
            }
        }
        let remaining = conditions.iter().enumerate().filter(|(at, _)| !settled.contains(at));
        let remaining: Vec<_> = remaining.map(|(_, own)| own.clone()).collect();
        let columns: BTreeSet<_> = table.columns.iter().map(|(id, _)| *id).collect();
        let untested =
            remaining.iter().filter(|own| own.outer_columns().is_subset(&columns)).count();
        let tests = LookupTests { common, branched, joined, untested, columns };
        Some(ChosenTests { keys, tests, remaining, paired_by })
    }
}

fn expect_rows<'a>(tests: impl Iterator<Item = &'a KeyTest>, lookup: &TableLookup) -> ExpectedRows {
    let sizes = tests.map(|test| match lookup.is_indexed(test.key) {
        true if test.is_list() => ExpectedRows::ListedKeys,
        false if !lookup.bounds_indexed_time(test.key) => ExpectedRows::Unknown,
        _ => ExpectedRows::RangeOfKeys,
    });
    sizes.min().unwrap_or(ExpectedRows::Unknown)
}

/// Returns true if a scan for each branch likely costs less than one for the `common` tests.
fn is_worth_splitting(tests: &BranchedTests, common: &[KeyTest], lookup: &TableLookup) -> bool {
    if tests.branches().count() <= FEW_BRANCHES {
        return expect_of_branches(tests, lookup) < ExpectedRows::Unknown;
    }
    let is_narrow = |test: &KeyTest| test.is_list() && lookup.is_indexed(test.key);
    tests.is_exact && tests.branches().flatten().all(is_narrow) && !common.iter().any(is_narrow)
}

/// Expects more rows of an OR than of a list, so that a join begins with a key.
fn expect_of_branches(tests: &BranchedTests, lookup: &TableLookup) -> ExpectedRows {
    tests.branches().map(|own| expect_rows(own, lookup)).fold(ExpectedRows::RangeOfKeys, Ord::max)
}

/// Returns true if the tests list values for each column of a unique key.
fn lists_unique_key(tests: &[KeyTest], keys: &[Expr], table: &StoredTable) -> bool {
    let schema = &table.table().columns;
    let listed = tests.iter().filter(|test| test.is_list());
    let columns = listed.filter_map(|test| keys.get(test.key)).flat_map(Expr::column_refs);
    let positions: Vec<usize> = columns.filter_map(|own| schema.position(&own.name)).collect();
    let mut unique = schema.keys.iter().filter(|key| key.is_total());
    unique.any(|key| schema.key_positions(key).iter().all(|at| positions.contains(at)))
}

/// Returns the order and the counts of a limit, in terms of the rows to which these columns are added.
pub(super) fn limit_below(limit: &Limit, added: &[(ColumnId, Scalar)]) -> Limit {
    let mut order = limit.order.clone();
    if added.iter().all(|(_, own)| own.kind != ScalarKind::RowSerial) {
        for (id, value) in added.iter().rev() {
            let keys = order.iter_mut().filter(|by| by.expression.kind == ScalarKind::Column(*id));
            keys.for_each(|by| by.expression = value.clone());
        }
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
