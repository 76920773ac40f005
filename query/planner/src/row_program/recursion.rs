//! WITH RECURSIVE in a row program: the pipeline of the recursive term runs over its own last rows until it finds no more.

use std::collections::HashSet;

use arrow::{array::BooleanArray, datatypes::DataType};
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{ColumnId, Recursive, Relation, SetColumn},
    functions::call::comparison_keys,
    pg_types::pg_type::PgType,
};

use super::{
    compiler::{OpenPipeline, ProgramCompiler},
    steps::{JoinSource, Pipeline, ProgramRows, ProgramRun, check_pairs},
    subprogram::plain_type,
};
use crate::table_lookup::needs_plan;

/// Greatest number of runs of the recursive term. Only a plan stops an endless recursion at the LIMIT of its reader.
const DEPTH_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct RecursionStep {
    recursion: u32,
    start: Pipeline,
    step: Pipeline,
    /// The types of the columns, if rows that were found before are dropped.
    distinct_by: Option<Vec<PgType>>,
}

impl RecursionStep {
    pub(super) async fn run(&self, run: ProgramRun<'_>) -> Result<ProgramRows, Error> {
        let mut seen = HashSet::new();
        let mut last = self.keep_new(self.start.run(run).await?, &mut seen)?;
        let (mut found, mut count) = (Vec::new(), 0);
        while found.len() < DEPTH_MAX {
            count += last.count;
            check_pairs(count)?;
            let next =
                self.step.run(ProgramRun { last_step: Some((self.recursion, &last)), ..run });
            let next = self.keep_new(next.await?, &mut seen)?;
            found.push(std::mem::replace(&mut last, next));
            if last.count == 0 {
                return ProgramRows::concat(&found);
            }
        }
        Err(needs_plan("a recursion is too deep"))
    }

    fn keep_new(
        &self,
        rows: ProgramRows,
        seen: &mut HashSet<Vec<ScalarValue>>,
    ) -> Result<ProgramRows, Error> {
        let Some(types) = &self.distinct_by else { return Ok(rows) };
        let keys =
            rows.columns.iter().zip(types).map(|(values, own)| comparison_keys(values, *own));
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        let mut are_new = Vec::with_capacity(rows.count);
        for row in 0..rows.count {
            let key = keys.iter().map(|values| ScalarValue::try_from_array(values, row));
            are_new.push(seen.insert(key.collect::<Result<_, _>>()?));
        }
        rows.filter(&BooleanArray::from(are_new))
    }
}

impl ProgramCompiler<'_> {
    pub(super) fn compile_recursion(&mut self, recursive: &Recursive) -> Option<OpenPipeline> {
        let columns = layout_of(recursive.columns.iter().map(|own| (own.id, own.pg_type)));
        let mut compile_term = |term: &Relation, side: fn(&SetColumn) -> ColumnId| {
            let ids: Vec<_> = recursive.columns.iter().map(side).collect();
            let (pipeline, own) = self.compile(term, None)?.close(Some(&ids))?;
            own.iter().zip(&columns).all(|(own, wanted)| own.1 == wanted.1).then_some(pipeline)
        };
        let types = || recursive.columns.iter().map(|own| own.pg_type).collect();
        let step = RecursionStep {
            recursion: recursive.recursion,
            start: compile_term(&recursive.start, |own| own.left)?,
            step: compile_term(&recursive.step, |own| own.right)?,
            distinct_by: recursive.distinct.then(types),
        };
        Some(OpenPipeline::of(JoinSource::Recursion(step), columns))
    }
}

/// Returns the pipeline that reads the rows of the last step.
pub(super) fn read_last_step(recursion: u32, columns: &[(ColumnId, PgType)]) -> OpenPipeline {
    OpenPipeline::of(JoinSource::LastStep(recursion), layout_of(columns.iter().copied()))
}

fn layout_of(columns: impl Iterator<Item = (ColumnId, PgType)>) -> Vec<(ColumnId, DataType)> {
    columns.map(|(id, pg_type)| (id, plain_type(pg_type))).collect()
}
