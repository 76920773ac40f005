//! Computes a selector with its range function and its sum on the data nodes.
//!
//! The query groups by the hash column, so the planner finishes each series where it lies, or else brings its samples together.

use std::collections::BTreeMap;

use arrow::{
    array::AsArray as _,
    datatypes::{Int32Type, Int64Type},
};
use hypertide_promql::{LabelSet, SeriesSelection, StepPartial};
use hypertide_runtime::Error;
use hypertide_sql::quoting::standard_literal;
use hypertide_storage::batch::bytes_of;
use serde_json::json;

use super::{
    promql_error,
    series_reader::{FoundSeries, SeriesReader, number_at, on_days},
};
use crate::server::collectors::DAY_MICROS;

impl SeriesReader {
    /// Returns `None` if the access node needs the samples.
    pub(super) async fn push_selection(
        &mut self,
        selection: &SeriesSelection,
        found: &FoundSeries,
    ) -> Result<Option<Vec<(LabelSet, StepPartial)>>, Error> {
        let is_delta =
            |own: &LabelSet| own.get("__temporality__").is_some_and(|own| own == "delta");
        let (Some(program), Some(are_deltas)) =
            (&selection.program, found.labels.first().map(is_delta))
        else {
            return Ok(None);
        };
        let ids = BTreeMap::from_iter(found.places.iter().map(|((id, _), at)| (*id, *at)));
        let fits = self.script.session.settings().on("hypertide.enable_pushdown")
            && found.labels.iter().all(|own| is_delta(own) == are_deltas)
            && ids.len() == found.labels.len()
            && found.places.iter().all(|((id, _), at)| ids.get(id) == Some(at));
        if !fits || self.shares_ids(found).await? {
            return Ok(None);
        }
        let (mut groups, mut table) = (BTreeMap::new(), Vec::new());
        for (id, at) in ids {
            let (labels, next) = (
                selection.group_of(found.labels.get(at).expect("it is a position")),
                groups.len() as i32,
            );
            table.extend(
                id.to_be_bytes()
                    .into_iter()
                    .chain(groups.entry(labels).or_insert(next).to_be_bytes()),
            );
        }
        let group =
            format!("public._promql_group('\\x{}'::bytea, series_id::int8)", hex::encode(table));
        let program = standard_literal(&json!(program).to_string());
        let mut sql = format!(
            "SELECT {group}, public._promql_steps({program}::text, {are_deltas}, array_agg(time::timestamptz), array_agg(value::float8)) \
             FROM prometheus.samples WHERE {} GROUP BY series_id",
            found.of_points(),
        );
        if groups.len() < found.labels.len() {
            sql = format!(
                "SELECT number, public._promql_merge(steps) FROM ({sql}) series (number, steps) GROUP BY number"
            );
        }
        let mut partials = BTreeMap::new();
        self.query(&sql, |rows| {
            for (number, bytes) in rows
                .column(0)
                .as_primitive::<Int32Type>()
                .values()
                .iter()
                .zip(rows.column(1).as_binary::<i32>())
            {
                partials.insert(
                    *number,
                    StepPartial::from_bytes(bytes.expect("a group has samples"))
                        .map_err(promql_error)?,
                );
            }
            Ok(bytes_of(rows))
        })
        .await?;
        Ok(Some(
            groups
                .into_iter()
                .filter_map(|(labels, number)| Some((labels, partials.remove(&number)?)))
                .collect(),
        ))
    }

    /// Returns true if another series has one of the ids on a day that a found one lacks.
    async fn shares_ids(&mut self, found: &FoundSeries) -> Result<bool, Error> {
        let [first, last] = found.range.map(|own| own.div_euclid(DAY_MICROS));
        let own_rows = found.places.len() as i64;
        if own_rows == found.labels.len() as i64 * (last - first + 1) {
            return Ok(false);
        }
        let sql = format!(
            "SELECT count(*) FROM prometheus.series WHERE {} AND {}",
            on_days(found.range),
            found.of_ids()
        );
        let mut all_rows = 0;
        self.query(&sql, |rows| {
            all_rows += (0..rows.num_rows())
                .filter_map(|row| number_at::<Int64Type>(rows, 0, row))
                .sum::<i64>();
            Ok(0)
        })
        .await?;
        Ok(all_rows != own_rows)
    }
}
