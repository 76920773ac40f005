//! The indexes of an ordinary table, and the lookups by which a scan uses them.
//!
//! Data nodes index each element by itself, and intersect or unite the rows that several of them find. An index has all rows, whatever its
//! predicate. For an element that is an expression, they index the query's own expression over the same columns, so the answer
//! does not depend on whether the two are equal.

pub(super) mod scan_expression;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hypertide_meta::catalog::{Catalog, IndexDefinition, IndexValue, Table};
use hypertide_proto::{
    predicate::{Predicate, Term, Test},
    schema::{ColumnType, RowExpression},
    wire::storage::IndexSize,
};
use hypertide_sql::{functions::call::key_kernel, pg_types::pg_type::PgType};
use hypertide_storage::{IndexKey, IndexLookup, Scan};
use serde::{Deserialize, Serialize};

use self::scan_expression::{ExpressionKey, ExpressionLookup};
use super::ScanSpec;

/// One in this number of rows is expected to have a value of an index that is not unique, as in PostgreSQL without statistics.
const EQUAL_SHARE: u64 = 200;

/// An index of a table. Columns have the names of chunk stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanIndex {
    name: String,
    /// The elements that are columns.
    columns: Vec<String>,
    /// The columns that each of the other elements reads.
    expressions: Vec<BTreeSet<String>>,
    /// The columns that its predicate reads. Their fixed values count as elements in the index of an order.
    #[serde(default)]
    conditions: BTreeSet<String>,
    /// True if `columns` are unique among all rows.
    is_key: bool,
}

impl ScanIndex {
    /// Returns the keys and indexes of a table; none for a hypertable.
    pub fn all_of(catalog: &Catalog, table: &Table) -> Vec<Self> {
        if table.hypertable().is_some() {
            return Vec::new();
        }
        let keys = || table.columns.keys.iter().filter(|key| key.is_total());
        let definitions = catalog.index_definitions(table.id).map(|(_, index)| index);
        let others = definitions
            .filter(|index| index.is_searchable() && keys().all(|key| key.name != index.name));
        let keys = keys().map(|key| Self {
            name: key.name.clone(),
            columns: key.columns.clone(),
            expressions: Vec::new(),
            conditions: BTreeSet::new(),
            is_key: true,
        });
        keys.chain(others.map(Self::of_definition)).collect()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns true if a data node has built this for an element of the index on a table. Several indexes may share it.
    pub fn is_served_by(&self, table: &Table, built: &IndexSize) -> bool {
        let has_computed_key = |stored: &str| {
            table.columns.column_stored_as(stored).is_some_and(|own| {
                key_kernel(PgType::of_column(own.column_type)).is_some()
                    || own.column_type == ColumnType::Real
            })
        };
        let is_column = matches!(built.columns.as_slice(), [only] if self.columns.contains(only) && (!built.is_computed || has_computed_key(only)));
        is_column
            || (built.is_computed
                && self.expressions.contains(&built.columns.iter().cloned().collect()))
    }

    /// Returns the place of a key among its elements, of which columns count first.
    fn position_of(&self, key: &ExpressionKey) -> Option<usize> {
        let read: BTreeSet<String> = key.value.stored_names().collect();
        let columns = self.columns.iter().chain(&self.conditions);
        let columns = columns.map(|own| key.compares_column && read.contains(own));
        let others = self.expressions.iter().map(|own| key.is_computed() && *own == read);
        columns.chain(others).position(|fits| fits)
    }

    fn of_definition(index: &IndexDefinition) -> Self {
        let read = |expression: &RowExpression| -> BTreeSet<String> {
            expression.columns.iter().map(|column| column.stored.clone()).collect()
        };
        let mut own = Self {
            name: index.name.clone(),
            columns: Vec::new(),
            expressions: Vec::new(),
            conditions: index.predicate.as_ref().map(read).unwrap_or_default(),
            is_key: false,
        };
        for element in &index.elements {
            let columns = match &element.value {
                IndexValue::Column(stored) => {
                    own.columns.push(stored.clone());
                    BTreeSet::from([stored.clone()])
                }
                IndexValue::Expression(expression) => {
                    own.expressions.push(read(expression));
                    read(expression)
                }
            };
            // The search for a partial key computes its elements only for the rows that pass the predicate.
            let guard = index.predicate.as_ref().filter(|_| index.unique);
            own.expressions.extend(guard.map(|predicate| &columns | &read(predicate)));
        }
        own
    }

    /// Estimates how many of the `rows` of a table pass a predicate; `None` unless it lists values of the first column.
    pub fn estimate_rows(&self, table: &Table, predicate: &Predicate, rows: u64) -> Option<u64> {
        let count_listed = |stored: &String| {
            let name = &table.columns.column_stored_as(stored)?.name;
            predicate.terms.iter().find_map(|Term { column, test }| match test {
                Test::In(values) if column == name && IndexLookup::is_selective(test) => {
                    Some(values.len() as u64)
                }
                _ => None,
            })
        };
        let counts: Vec<u64> = self.columns.iter().map_while(count_listed).collect();
        let is_unique = self.is_key && counts.len() == self.columns.len();
        let keys = counts.into_iter().reduce(u64::saturating_mul)?;
        Some(keys.saturating_mul(if is_unique { 1 } else { rows.div_ceil(EQUAL_SHARE) }))
    }
}

impl ScanSpec {
    /// Returns the name of an index that has a column, if possible as its first.
    pub fn index_on(&self, column: &str) -> Option<&str> {
        self.index_on_stored(self.stored.get(column).map_or(column, String::as_str))
    }

    pub(super) fn index_on_stored(&self, stored: &str) -> Option<&str> {
        let positions = self.indexes.iter().filter_map(|index| {
            Some((index.columns.iter().position(|own| own == stored)?, index.name.as_str()))
        });
        positions.min_by_key(|(position, _)| *position).map(|(_, name)| name)
    }

    /// Returns the name of an index that serves a key: one on its only column, or with an expression over exactly its columns.
    pub fn index_for(&self, key: &ExpressionKey) -> Option<&str> {
        let read = || key.value.stored_names();
        let on_column = read()
            .next()
            .filter(|_| key.compares_column)
            .and_then(|own| self.index_on_stored(&own));
        on_column.or_else(|| {
            let read = read().collect();
            let index = self.indexes.iter().find(|index| index.expressions.contains(&read))?;
            key.is_computed().then_some(index.name.as_str())
        })
    }

    /// Returns the names of the indexes that the scan may use.
    pub fn used_indexes(&self) -> Vec<&str> {
        let by_tests = |is_counted: fn(&Test) -> bool| {
            let terms = self.predicate.terms.iter().filter(move |term| is_counted(&term.test));
            let lookups = self.expression_lookups.iter().filter(move |own| is_counted(&own.test));
            let of_terms = terms.filter_map(|term| self.index_on(&term.column));
            of_terms.chain(lookups.filter_map(|own| self.index_for(&own.key)))
        };
        let mut names: BTreeSet<_> = by_tests(IndexLookup::is_selective).collect();
        let branches = self.indexed_branches().flatten();
        names.extend(branches.flatten().filter_map(|own| self.index_for(&own.key)));
        names.extend(self.key_filters.iter().filter_map(|filter| match &filter.expression {
            Some(key) => self.index_for(key),
            None => self.index_on(&filter.column),
        }));
        if names.is_empty() {
            let order = self.order.as_ref().filter(|order| order.rows.is_some());
            names.extend(order.and_then(|order| self.index_on(&order.column)));
            let first = self.expression_order.as_ref().and_then(|own| own.keys.first());
            names.extend(first.and_then(|(key, _)| self.index_for(key)));
            names.extend(by_tests(|_| true));
        }
        names.into_iter().collect()
    }

    /// Returns the branches of each OR that has an index for all of them.
    fn indexed_branches(&self) -> impl Iterator<Item = &[Vec<ExpressionLookup>]> {
        self.branch_lookups.iter().map(AsRef::as_ref).filter(|branches| {
            branches.iter().all(|all| all.iter().any(|own| self.index_for(&own.key).is_some()))
        })
    }

    /// Returns the lookups in indexed columns as terms, with the names of the chunk store.
    pub(super) fn implied_terms(&self) -> impl Iterator<Item = Term> {
        self.expression_lookups.iter().filter_map(|ExpressionLookup { key, test }| {
            (!key.is_computed() && self.index_for(key).is_some()).then_some(())?;
            Some(Term { column: key.value.stored_names().next()?, test: test.clone() })
        })
    }

    /// Returns the tests that all rows pass. Here and below, the columns must have the names of the chunk store.
    pub(super) fn tests_by_key(&self) -> impl Iterator<Item = (Arc<ExpressionKey>, &Test)> {
        let of_terms = self.predicate.terms.iter().filter_map(|term| {
            let column =
                self.columns.iter().chain(&self.tested).find(|own| own.name == term.column)?;
            Some((Arc::new(ExpressionKey::of_column(column)), &term.test))
        });
        of_terms.chain(self.expression_lookups.iter().map(|own| (Arc::clone(&own.key), &own.test)))
    }

    /// Returns as many keys as possible that have one value in all rows, and share an index with this one.
    pub(super) fn fixed_keys_beside(&self, key: &ExpressionKey) -> Vec<Arc<ExpressionKey>> {
        let indexes = self.indexes.iter().filter(|index| index.position_of(key).is_some());
        let fixed = indexes.map(|index| {
            let fixed = self.tests_by_key().filter(|(_, test)| IndexLookup::fixes_value(test));
            BTreeMap::from_iter(fixed.filter_map(|(key, _)| Some((index.position_of(&key)?, key))))
        });
        fixed.max_by_key(BTreeMap::len).into_iter().flat_map(BTreeMap::into_values).collect()
    }

    /// Lets a scan use the indexes, beginning with that of its `first` rows.
    pub(super) fn add_lookups(&self, scan: Scan, first: Option<&IndexLookup>) -> Scan {
        let lookups = first.cloned().into_iter().chain(self.index_lookups()).collect();
        self.lookups_of_ors().fold(scan.with_lookups(lookups), Scan::with_branches)
    }

    /// Returns for each OR the lookups of its branches.
    pub(super) fn lookups_of_ors(&self) -> impl Iterator<Item = Vec<Vec<IndexLookup>>> {
        self.indexed_branches()
            .map(|all| all.iter().map(|own| self.group_tests(&[], own)).collect())
    }

    /// Returns the lookups that all rows pass.
    pub(super) fn index_lookups(&self) -> Vec<IndexLookup> {
        self.group_tests(&self.predicate.terms, &self.expression_lookups)
    }

    /// Returns one lookup for each indexed value, the cheap and selective ones first.
    fn group_tests(&self, terms: &[Term], lookups: &[ExpressionLookup]) -> Vec<IndexLookup> {
        let mut by_key: BTreeMap<(&[u8], &str), IndexLookup> = BTreeMap::new();
        for term in terms.iter().filter(|term| self.index_on_stored(&term.column).is_some()) {
            let untested = || IndexLookup::new(IndexKey::of_column(&term.column), Vec::new());
            by_key
                .entry((&[], &term.column))
                .or_insert_with(untested)
                .tests
                .push(term.test.clone());
        }
        for ExpressionLookup { key, test } in lookups {
            if let Some(first) = self.index_for(key).and(key.value.columns.first()) {
                let untested = || IndexLookup::new(key.to_index_key(), Vec::new());
                let name = (key.definition.as_ref(), first.stored_name());
                by_key.entry(name).or_insert_with(untested).tests.push(test.clone());
            }
        }
        let mut all: Vec<_> = by_key.into_values().collect();
        all.sort_by_key(|own| !own.tests.iter().any(IndexLookup::is_selective));
        all
    }
}
