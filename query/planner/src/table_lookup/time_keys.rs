//! Keys that round a column of times, or convert it to another type, as `created::date` does. Their tests also
//! [bound that column](crate::prune::implied_terms), which the lookup has as a further key.

use arrow::datatypes::DataType;
use datafusion::{
    catalog::TableProvider as _,
    common::{DFSchema, ScalarValue},
    logical_expr::{Expr, ExprSchemable as _, ident, lit},
};
use hypertide_distributed::{lookup::WantedRows, scalar::scalar_of};
use hypertide_proto::predicate::{Test, Value};

use super::{TableLookup, open_keys::fill};
use crate::{
    prune::{followed_column, implied_terms},
    stored_table::StoredTable,
};

#[derive(Debug)]
pub(super) struct TimeKey {
    /// Its position among the keys, and that of its column.
    key: usize,
    column_key: usize,
    value: Expr,
    data_type: DataType,
}

impl TimeKey {
    /// Finds such keys. Also returns all keys, followed by the columns that these add.
    pub(super) fn find_all(keys: &[Expr], table: &StoredTable) -> (Vec<Expr>, Vec<Self>) {
        let mut all = keys.to_vec();
        let examples = [ScalarValue::from("day"), ScalarValue::new_interval_mdn(0, 1, 0)];
        let found = keys.iter().enumerate().filter_map(|(key, value)| {
            // A unit or a width may be a parameter. The lookup for its real value decides again.
            let example = examples.iter().find_map(|own| fill(value, |_| Some(own)).ok())?;
            let column = ident(followed_column(table.table(), &example)?);
            let columns = DFSchema::try_from(table.schema()).ok()?;
            let data_type = example.get_type(&columns).ok()?;
            let known = all.iter().position(|own| *own == column);
            let column_key = known.unwrap_or(all.len());
            all.extend(known.is_none().then_some(column));
            Some(Self { key, column_key, value: value.clone(), data_type })
        });
        let found = found.collect();
        (all, found)
    }

    /// Returns a test of the key as a filter; `None` for a test of NULL.
    fn filter_for(&self, test: &Test) -> Option<Expr> {
        let constant = |value: &Value| scalar_of(value, &self.data_type).map(lit);
        let key = self.value.clone();
        Some(match test {
            Test::Lt(value) => key.lt(constant(value)?),
            Test::LtEq(value) => key.lt_eq(constant(value)?),
            Test::Gt(value) => key.gt(constant(value)?),
            Test::GtEq(value) => key.gt_eq(constant(value)?),
            Test::In(all) => key.in_list(all.iter().map(constant).collect::<Option<_>>()?, false),
            Test::IsNull | Test::IsNotNull => return None,
        })
    }
}

impl TableLookup {
    /// Returns true if the tests of the key at a position give a range of an indexed column.
    pub(crate) fn bounds_indexed_time(&self, key: usize) -> bool {
        self.time_keys.iter().any(|own| own.key == key && self.is_indexed(own.column_key))
    }

    pub(super) fn add_time_bounds(&self, wanted: &mut WantedRows) {
        for time in &self.time_keys {
            for tests in std::iter::once(&mut wanted.tests).chain(&mut wanted.branches) {
                let own = tests.iter().filter(|(key, _)| *key == time.key);
                let filters: Vec<Expr> =
                    own.filter_map(|(_, test)| time.filter_for(test)).collect();
                let terms = implied_terms(self.table.table(), &filters);
                tests.extend(terms.into_iter().map(|term| (time.column_key, term.test)));
            }
        }
    }
}
