//! The tests of one lookup: those that all its rows pass, and the branches of at most one OR.

use std::collections::BTreeSet;

use datafusion::logical_expr::Expr;
use hypertide_distributed::lookup::WantedRows;
use hypertide_runtime::Error;
use hypertide_sql::binder::tree::{ColumnId, Scalar, ScalarKind};

use super::{
    compiler::ProgramCompiler,
    key_tests::{FoundTest, KeyTest, TestValues, TestedTable},
    optional_filter::OptionalFilter,
    steps::{ProgramRows, ProgramRun, TypedValue},
};
use crate::implied_tests::OrBranches;

#[derive(Debug)]
pub(super) struct LookupTests {
    pub(super) common: Vec<KeyTest>,
    pub(super) branched: Option<BranchedTests>,
    /// Number of conditions that are [joined](TestCoverage::Joined).
    pub(super) joined: usize,
    /// Number of conditions that read only its table, and that the tests do not replace.
    pub(super) untested: usize,
    /// The columns of its table that the query reads.
    pub(super) columns: BTreeSet<ColumnId>,
}

/// The tests of an OR.
#[derive(Debug)]
pub(super) struct BranchedTests {
    tests: Vec<KeyTest>,
    /// Their positions.
    branches: OrBranches<usize>,
    /// True if they replace the condition.
    pub(super) is_exact: bool,
}

/// The fit of some tests to their condition.
pub(super) enum TestCoverage<'s> {
    Exact,
    /// They may pass further rows.
    Partial,
    /// The same, and this operand equals a value of the earlier rows.
    Joined(&'s Scalar, TypedValue),
}

impl LookupTests {
    pub(super) async fn evaluate(
        &self,
        earlier: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<WantedRows, Error> {
        let mut wanted = WantedRows::default();
        for test in &self.common {
            test.add_to(&mut wanted.tests, earlier, run).await?;
        }
        let Some(BranchedTests { tests, branches, .. }) = &self.branched else { return Ok(wanted) };
        let mut computed = vec![Vec::new(); tests.len()];
        for (test, place) in tests.iter().zip(&mut computed) {
            test.add_to(place, earlier, run).await?;
        }
        let branches =
            branches.0.iter().map(|own| pick(&computed, own).flatten().cloned().collect());
        match <[_; 1]>::try_from(OrBranches(branches.collect()).with_merged_lists().0) {
            Ok([only]) => wanted.tests.extend(only),
            Err(branches) => wanted.branches = branches,
        }
        Ok(wanted)
    }
}

impl BranchedTests {
    /// Returns the tests of each branch.
    pub(super) fn branches(&self) -> impl Iterator<Item = impl Iterator<Item = &KeyTest>> {
        self.branches.0.iter().map(|own| pick(&self.tests, own))
    }
}

fn pick<'a, T>(all: &'a [T], positions: &[usize]) -> impl Iterator<Item = &'a T> {
    positions.iter().map(|at| all.get(*at).expect("it is a test's position"))
}

impl ProgramCompiler<'_> {
    /// Adds the tests of a condition, and their keys.
    pub(super) fn add_tests<'s>(
        &mut self,
        condition: &'s Scalar,
        table: &TestedTable<'_>,
        keys: &mut Vec<Expr>,
        tests: &mut Vec<KeyTest>,
    ) -> TestCoverage<'s> {
        let (read, mut coverage) = (condition.outer_columns(), TestCoverage::Partial);
        let own_columns = table.columns.iter().filter(|(id, _)| read.contains(id)).count();
        if own_columns == 0 {
            return coverage;
        }
        if let Some(OptionalFilter { lifting, tested, mut is_exact }) =
            OptionalFilter::of(condition)
            // `id = coalesce($1, earlier.id)` is the key of a join for any value.
            && (is_exact || own_columns == read.len())
            && let Some(unless) = self.expression(&lifting, &[])
        {
            let first = tests.len();
            for part in tested.conjuncts() {
                // A test has room for only one such condition.
                is_exact &= OptionalFilter::of(part).is_none()
                    && matches!(self.add_tests(part, table, keys, tests), TestCoverage::Exact);
            }
            tests.iter_mut().skip(first).for_each(|own| own.unless = Some(unless.clone()));
            return if is_exact { TestCoverage::Exact } else { coverage };
        }
        let found = [self.find_prefix(condition, table), self.find_test(condition, table)];
        for FoundTest { operand, key, values } in found.into_iter().flatten() {
            coverage = match &values {
                TestValues::Prefix(..) | TestValues::JoinedElements(_) => TestCoverage::Partial,
                TestValues::Joined(value) => TestCoverage::Joined(operand, value.clone()),
                _ => TestCoverage::Exact,
            };
            let known = keys.iter().position(|own| *own == key);
            tests.push(KeyTest { key: known.unwrap_or(keys.len()), values, unless: None });
            keys.extend(known.is_none().then_some(key));
        }
        coverage
    }

    /// Returns the tests of an OR and adds their keys; `None` if they are too many.
    pub(super) fn branch_tests(
        &mut self,
        condition: &Scalar,
        table: &TestedTable<'_>,
        keys: &mut Vec<Expr>,
    ) -> Option<BranchedTests> {
        let (mut tests, mut is_exact) = (Vec::new(), true);
        let branches = branches_of(condition, &mut |part| {
            let first = tests.len();
            is_exact &=
                matches!(self.add_tests(part, table, keys, &mut tests), TestCoverage::Exact);
            OrBranches::all_of(first..tests.len())
        })?;
        Some(BranchedTests { tests, branches, is_exact })
    }
}

fn branches_of(
    condition: &Scalar,
    of_part: &mut dyn FnMut(&Scalar) -> OrBranches<usize>,
) -> Option<OrBranches<usize>> {
    match &condition.kind {
        ScalarKind::And(parts) => parts
            .iter()
            .try_fold(OrBranches::all_of([]), |all, part| all.and(branches_of(part, of_part)?)),
        ScalarKind::Or(parts) => parts
            .iter()
            .try_fold(OrBranches(Vec::new()), |all, part| all.or(branches_of(part, of_part)?)),
        _ => Some(of_part(condition)),
    }
}
