//! Turns conditions into tests on the keys of a lookup, and computes the values of these tests in each execution.

use arrow::array::AsArray as _;
use datafusion::logical_expr::Expr;
use hypertide_proto::predicate::{Test, Value};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{Cast, ColumnId, Comparison, Scalar, ScalarKind, SubqueryKind, comparison_of},
    pg_types::{catalog::catalog, pg_type::PgType},
};

use super::{
    compiler::{ColumnLayout, ProgramCompiler},
    exists_keys::ExistsKeys,
    join_tree::is_volatile,
    steps::{Pipeline, ProgramRows, ProgramRun, TypedValue},
};
use crate::{
    compiled_expression::CompiledExpression,
    implied_tests::PrefixMatch,
    stored_table::StoredTable,
    table_lookup::{TableLookup, as_key, check_count, comparable, is_open, key_values, needs_plan},
};

/// A test on the key at a position.
#[derive(Debug)]
pub(super) struct KeyTest {
    pub(super) key: usize,
    pub(super) values: TestValues,
    /// A condition without columns that lifts the test, as in `$1 IS NULL OR id = $1`.
    pub(super) unless: Option<CompiledExpression>,
}

#[derive(Debug)]
pub(super) enum TestValues {
    Fixed(Test),
    /// One end of a range.
    Bound(fn(Value) -> Test, TypedValue),
    Listed(Vec<TypedValue>),
    /// An array, with the type of its elements.
    Elements(TypedValue),
    Subquery(Pipeline, PgType),
    /// An execution may do without this test, so it does not replace its condition.
    Guessed(ExistsKeys),
    /// A value of each earlier row. This test does not replace its condition.
    Joined(TypedValue),
    /// The same for the elements of an array.
    JoinedElements(TypedValue),
    /// The range of a pattern. It does not replace its condition either.
    Prefix(PrefixMatch, TypedValue),
}

/// The table of a lookup, at one place in a program.
pub(super) struct TestedTable<'a> {
    pub(super) table: &'a StoredTable,
    /// The columns that the query reads, and their names.
    pub(super) columns: &'a ColumnLayout,
    pub(super) names: Vec<&'a str>,
    /// The columns of the rows to which it is joined.
    pub(super) earlier: &'a ColumnLayout,
    /// True if its keys may read parameters.
    pub(super) takes_open_keys: bool,
}

/// A condition in the form of a test.
pub(super) struct FoundTest<'a> {
    pub(super) operand: &'a Scalar,
    pub(super) key: Expr,
    pub(super) values: TestValues,
}

impl KeyTest {
    /// Computes its values, and adds it to the tests of a request.
    pub(super) async fn add_to(
        &self,
        tests: &mut Vec<(usize, Test)>,
        earlier: &ProgramRows,
        run: ProgramRun<'_>,
    ) -> Result<(), Error> {
        let one = &ProgramRows::ONE;
        if let Some(condition) = &self.unless
            && run.test(condition, one).await?.true_count() > 0
        {
            return Ok(());
        }
        let mut keys = Vec::new();
        match &self.values {
            TestValues::Fixed(test) => {
                tests.push((self.key, test.clone()));
                return Ok(());
            }
            TestValues::Guessed(values) => {
                tests.extend(Box::pin(values.find(run)).await?.map(|test| (self.key, test)));
                return Ok(());
            }
            TestValues::Prefix(kind, value) => {
                if let Some(Value::Text(text)) = run.compute_keys(value, one).await?.pop().flatten()
                {
                    tests.extend(kind.tests(&text).into_iter().map(|test| (self.key, test)));
                }
                return Ok(());
            }
            TestValues::Bound(test, value) => {
                if let Some(value) = run.compute_keys(value, one).await?.pop().flatten() {
                    tests.push((self.key, test(value)));
                    return Ok(());
                }
            }
            TestValues::Listed(values) => {
                for value in values {
                    keys.extend(run.compute_keys(value, one).await?);
                }
            }
            TestValues::Elements(array) => keys = element_keys(array, one, run).await?,
            TestValues::JoinedElements(array) => keys = element_keys(array, earlier, run).await?,
            TestValues::Subquery(pipeline, pg_type) => {
                let rows = pipeline.run(run).await?;
                keys = key_values(rows.columns.first().expect("it has one column"), *pg_type)?;
            }
            TestValues::Joined(value) => keys = run.compute_keys(value, earlier).await?,
        }
        tests.push((self.key, Test::In(keys.into_iter().flatten().collect())));
        Ok(())
    }

    /// Returns true if the test lists values, and so likely has few rows.
    pub(super) const fn is_list(&self) -> bool {
        self.unless.is_none()
            && !matches!(
                self.values,
                TestValues::Fixed(_) | TestValues::Bound(..) | TestValues::Prefix(..)
            )
    }
}

/// Returns the elements that an array has for all rows.
async fn element_keys(
    TypedValue { expression, pg_type }: &TypedValue,
    rows: &ProgramRows,
    run: ProgramRun<'_>,
) -> Result<Vec<Option<Value>>, Error> {
    let arrays = run.evaluate(expression, rows).await?;
    let arrays = arrays.as_list_opt::<i32>().ok_or_else(|| needs_plan("ANY has no list"))?;
    let mut keys = Vec::new();
    for elements in arrays.iter().flatten() {
        check_count(keys.len() + elements.len())?;
        keys.extend(key_values(&elements, *pg_type)?);
    }
    Ok(keys)
}

impl ProgramCompiler<'_> {
    /// Returns a condition as a test; `None` if the access node must compute it.
    pub(super) fn find_test<'s>(
        &mut self,
        condition: &'s Scalar,
        table: &TestedTable<'_>,
    ) -> Option<FoundTest<'s>> {
        let truth = |value| TestValues::Fixed(Test::In(vec![Value::Bool(value)]));
        let found = match &condition.kind {
            ScalarKind::IsNull(operand) => {
                self.test_of(operand, TestValues::Fixed(Test::IsNull), table)
            }
            ScalarKind::IsNotNull(operand) => {
                self.test_of(operand, TestValues::Fixed(Test::IsNotNull), table)
            }
            ScalarKind::Not(operand) if comparisons_in(condition).is_none() => {
                self.test_of(operand, truth(false), table)
            }
            ScalarKind::InList(operand, list) => {
                let value = |own: &Scalar| {
                    self.typed_value(own, &[]).filter(|_| are_alike(operand.pg_type, own.pg_type))
                };
                let values = list.iter().map(value).collect::<Option<_>>();
                values.and_then(|values| self.test_of(operand, TestValues::Listed(values), table))
            }
            ScalarKind::AnyElement { value, array, operator, all: false }
                if comparison_of(operator) == Some(Comparison::Equal) =>
            {
                let element = catalog()
                    .element_of(array.pg_type)
                    .filter(|own| are_alike(value.pg_type, *own));
                let (values, columns): (fn(_) -> _, _) = match array.outer_columns().is_empty() {
                    true => (TestValues::Elements, [].as_slice()),
                    false => (TestValues::JoinedElements, table.earlier),
                };
                element.zip(self.expression(array, columns)).and_then(|(pg_type, expression)| {
                    self.test_of(value, values(TypedValue { expression, pg_type }), table)
                })
            }
            ScalarKind::Subquery(subquery) => {
                let SubqueryKind::Quantified { condition, all: false } = &subquery.kind else {
                    return None;
                };
                let [(Comparison::Equal, operand, value), _] = comparisons_in(condition)? else {
                    return None;
                };
                let key = self.key_of(operand, table)?;
                let values = TestValues::Subquery(
                    self.compile_values(&subquery.relation, value)?,
                    value.pg_type,
                );
                Some(FoundTest { operand, key, values })
            }
            _ => comparisons_in(condition)
                .into_iter()
                .flatten()
                .find_map(|own| self.comparison_test(own, table)),
        };
        found.or_else(|| self.test_of(condition, truth(true), table))
    }

    /// Returns the test for the prefix that a condition requires of a text.
    pub(super) fn find_prefix<'s>(
        &self,
        condition: &'s Scalar,
        table: &TestedTable<'_>,
    ) -> Option<FoundTest<'s>> {
        let ScalarKind::Call(procedure, arguments) = &condition.kind else { return None };
        let [operand, pattern] = arguments.as_slice() else { return None };
        // The key of a `char(n)` lacks the blanks that a pattern sees.
        let kind =
            PrefixMatch::of_kernel(procedure.kernel).filter(|_| operand.pg_type == PgType::TEXT)?;
        self.test_of(operand, TestValues::Prefix(kind, self.typed_value(pattern, &[])?), table)
    }

    fn comparison_test<'s>(
        &self,
        (comparison, operand, value): ComparedValues<'s>,
        table: &TestedTable<'_>,
    ) -> Option<FoundTest<'s>> {
        let key = self.key_of(operand, table)?;
        let is_never_null = matches!(&value.kind, ScalarKind::Constant(own) if !own.is_null());
        let bound: fn(Value) -> Test = match comparison {
            Comparison::NotDistinct if !is_never_null => return None,
            Comparison::Equal | Comparison::NotDistinct => {
                let values = match value.outer_columns().is_empty() {
                    true => TestValues::Listed(vec![self.typed_value(value, &[])?]),
                    false => TestValues::Joined(self.typed_value(value, table.earlier)?),
                };
                return Some(FoundTest { operand, key, values });
            }
            Comparison::Less => Test::Lt,
            Comparison::LessOrEqual => Test::LtEq,
            Comparison::Greater => Test::Gt,
            Comparison::GreaterOrEqual => Test::GtEq,
            Comparison::NotEqual | Comparison::Distinct => return None,
        };
        Some(FoundTest {
            operand,
            key,
            values: TestValues::Bound(bound, self.typed_value(value, &[])?),
        })
    }

    fn test_of<'s>(
        &self,
        operand: &'s Scalar,
        values: TestValues,
        table: &TestedTable<'_>,
    ) -> Option<FoundTest<'s>> {
        Some(FoundTest { operand, key: self.key_of(operand, table)?, values })
    }

    pub(super) fn key_of(&self, operand: &Scalar, table: &TestedTable<'_>) -> Option<Expr> {
        let expr = self.open(operand, table.columns)?.with_column_names(&table.names)?;
        as_key(comparable(expr, operand.pg_type).ok()?, table.table).filter(|key| {
            !is_open(key)
                || (table.takes_open_keys && TableLookup::has_index_for(key, table.table, self.ctx))
        })
    }
}

/// Returns an expression without columns that a column equals in all rows that pass the conditions.
pub fn fixed_value(conditions: &[Scalar], column: ColumnId) -> Option<&Scalar> {
    let mut comparisons =
        conditions.iter().flat_map(Scalar::conjuncts).filter_map(comparisons_in).flatten();
    let found = comparisons.find(|(comparison, operand, value)| {
        *comparison == Comparison::Equal
            && is_column(operand, column)
            && value.outer_columns().is_empty()
            && !is_volatile(value)
    });
    found.map(|(_, _, value)| value)
}

/// Returns true for a column, also as `text` if it is a `varchar`.
fn is_column(operand: &Scalar, column: ColumnId) -> bool {
    match &operand.kind {
        ScalarKind::Cast(value, Cast::Relabel) => {
            operand.pg_type == PgType::TEXT && is_column(value, column)
        }
        kind => *kind == ScalarKind::Column(column),
    }
}

pub(super) type ComparedValues<'s> = (Comparison, &'s Scalar, &'s Scalar);

/// Returns a comparison of values whose keys are alike, as it is written and with its sides swapped.
pub(super) fn comparisons_in(condition: &Scalar) -> Option<[ComparedValues<'_>; 2]> {
    let (comparison, left, right) = match &condition.kind {
        ScalarKind::Not(negated) => match negated.as_comparison()? {
            (Comparison::NotEqual, left, right) => (Comparison::Equal, left, right),
            (Comparison::Distinct, left, right) => (Comparison::NotDistinct, left, right),
            _ => return None,
        },
        _ => condition.as_comparison()?,
    };
    are_alike(left.pg_type, right.pg_type)
        .then_some([(comparison, left, right), (comparison.swapped(), right, left)])
}

pub(super) fn are_alike(one: PgType, other: PgType) -> bool {
    let is_integer =
        |own: PgType| matches!(PgType::of(own.oid), PgType::INT2 | PgType::INT4 | PgType::INT8);
    one.oid == other.oid || (is_integer(one) && is_integer(other))
}
