//! Lets the scan on the probe side of a join skip rows that can have no partner on the build side.
//!
//! `metrics JOIN devices USING (id) WHERE devices.site = 'north'` then reads only the series of the devices in the north, and
//! `WHERE time > (SELECT max(time) FROM metrics) - interval '1 hour'` only that hour. Joins by ranges and ASOF joins tell the scan
//! the times that they need of each series.

use std::{ptr, sync::Arc};

use datafusion::{
    common::{
        JoinSide, JoinType,
        tree_node::{Transformed, TreeNode as _, TreeNodeRecursion},
    },
    error::Result,
    physical_expr::PhysicalExprRef,
    physical_plan::{
        coalesce_partitions::CoalescePartitionsExec, recursive_query::RecursiveQueryExec,
    },
};
use hypertide_distributed::{
    AsofJoinExec, ChunkScanExec, JoinKeysExec, KeyFilter, KeyMatch, NearestRows,
};

use super::{
    JoinParts, Plan,
    column_source::{column_source, expression_source, scan_of_rows, with_changed_scan},
    indexed_key,
    join_parts::{JoinComparison, JoinRange},
    with_inputs,
};

/// Connects the joins of a plan with the scans that they probe.
pub(crate) fn filter_by_join_keys(plan: &Plan) -> Result<Plan> {
    use JoinType::{Inner, Left, LeftAnti, LeftSemi, RightSemi};
    // Each step of a recursion would have other keys.
    if plan.is::<RecursiveQueryExec>() {
        return Ok(Arc::clone(plan));
    }
    let mut inputs: Vec<Plan> = plan.children().into_iter().cloned().collect();
    if let [build, probe] = inputs.as_mut_slice() {
        let mut sides = JoinSides { build, probe };
        if let Some(join) = plan.downcast_ref::<AsofJoinExec>() {
            sides.connect_asof_join(join)?;
        } else if let Some(join) = JoinParts::of(plan)
            // The result must not depend on probe rows without a partner.
            && join.reads_first_side && matches!(join.kind, Inner | Left | LeftSemi | LeftAnti | RightSemi)
        {
            let comparisons = [join.bounds(JoinSide::Left), join.memberships()].concat();
            sides.connect_comparisons(join.keys, comparisons)?;
            if let Some(range) = join.range(JoinSide::Left) {
                sides.connect_ranges(join.keys, range, None)?;
            }
        }
    }
    with_inputs(plan, inputs.iter().map(filter_by_join_keys).collect::<Result<_>>()?)
}

/// Returns a fragment as EXPLAIN shows it: its scans have the filters that a data node will look up in indexes. It must not run.
pub fn connect_indexed_scans(fragment: &Plan) -> Result<Plan> {
    let connected = filter_by_join_keys(fragment)?;
    let mut scans = Vec::new();
    connected.apply(|node| {
        scans.extend(node.downcast_ref::<ChunkScanExec>());
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut scans = scans.into_iter();
    let shown = Arc::clone(fragment).transform_up(|node| {
        let both = node.downcast_ref::<ChunkScanExec>().and_then(|own| Some((own, scans.next()?)));
        Ok(match both.filter(|(old, new)| old.spec().used_indexes() != new.spec().used_indexes()) {
            Some((_, new)) => Transformed::yes(Arc::new(new.clone()) as Plan),
            None => Transformed::no(node),
        })
    });
    Ok(shown?.data)
}

/// The inputs of a join, while they are connected.
pub(super) struct JoinSides<'a> {
    pub(super) build: &'a mut Plan,
    pub(super) probe: &'a mut Plan,
}

type JoinKeys = [(PhysicalExprRef, PhysicalExprRef)];

impl JoinSides<'_> {
    fn connect_asof_join(&mut self, join: &AsofJoinExec) -> Result<()> {
        *self.build = Arc::new(CoalescePartitionsExec::new(Arc::clone(self.build)));
        let keys: Vec<_> = join.condition.keys.iter().map(|key| join.columns(*key)).collect();
        let (build, probe) = join.columns(join.condition.time);
        let direction = join.condition.direction;
        let matching = if direction.looks_ahead { KeyMatch::AtLeast } else { KeyMatch::AtMost };
        let bound = JoinComparison { probe, matching, build };
        self.connect_comparisons(&keys, vec![bound.clone()])?;
        self.connect_nearest(&keys, bound, NearestRows { direction, count: 1 })
    }

    /// Lets the scan return only the rows that lie nearest to each bound.
    pub(super) fn connect_nearest(
        &mut self,
        keys: &JoinKeys,
        bound: JoinComparison,
        nearest: NearestRows,
    ) -> Result<()> {
        let moments = JoinRange { value: bound.probe, bounds: [&bound.build; 2].map(Arc::clone) };
        match scan_of_rows(self.probe, true) {
            Some(_) => self.connect_ranges(keys, moments, Some(nearest)),
            None => Ok(()),
        }
    }

    fn connect_comparisons(&mut self, keys: &JoinKeys, bounds: Vec<JoinComparison>) -> Result<()> {
        let equal = keys.iter().cloned().map(|(build, probe)| JoinComparison {
            probe,
            matching: KeyMatch::Equal,
            build,
        });
        for comparison in equal.chain(bounds) {
            let probe = Arc::clone(self.probe);
            let Some(source) = column_source(&comparison.probe, &probe) else {
                self.connect_expression(comparison)?;
                continue;
            };
            let is_indexed = source.scan.spec().index_on(&source.column.name).is_some();
            if let Some(filter) = KeyFilter::new(source.column, comparison.matching, is_indexed) {
                self.connect(vec![comparison.build], source.scan, filter)?;
            }
        }
        Ok(())
    }

    fn connect_expression(&mut self, comparison: JoinComparison) -> Result<()> {
        let probe = Arc::clone(self.probe);
        if comparison.matching.is_equality()
            && let Some(source) = expression_source(&comparison.probe, &probe)
            && let Some(key) = indexed_key(&source.value, source.scan.spec())?
        {
            let filter = KeyFilter::of_expression(key, comparison.matching);
            self.connect(vec![comparison.build], source.scan, filter)?;
        }
        Ok(())
    }

    fn connect_ranges(
        &mut self,
        keys: &JoinKeys,
        range: JoinRange,
        nearest: Option<NearestRows>,
    ) -> Result<()> {
        let probe = Arc::clone(self.probe);
        let time = column_source(&range.value, &probe);
        let Some(time) =
            time.filter(|own| own.scan.spec().gives_all() && own.scan.plan().summaries)
        else {
            return Ok(());
        };
        let columns = keys
            .iter()
            .map(|(_, key)| column_source(key, &probe).filter(|own| ptr::eq(own.scan, time.scan)));
        let columns: Option<Vec<_>> = columns.map(|own| Some(own?.column)).collect();
        let Some(filter) =
            columns.and_then(|keys| KeyFilter::of_ranges(&keys, time.column, nearest))
        else {
            return Ok(());
        };
        self.connect(
            keys.iter().map(|(key, _)| Arc::clone(key)).chain(range.bounds).collect(),
            time.scan,
            filter,
        )
    }

    fn connect(
        &mut self,
        values: Vec<PhysicalExprRef>,
        scan: &ChunkScanExec,
        filter: KeyFilter,
    ) -> Result<()> {
        *self.probe =
            with_changed_scan(self.probe, scan, &|spec| spec.key_filters.push(filter.clone()))?;
        *self.build = Arc::new(JoinKeysExec::new(Arc::clone(self.build), values, filter));
        Ok(())
    }
}
