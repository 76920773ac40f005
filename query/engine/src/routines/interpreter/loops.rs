//! LOOP, WHILE, FOR and FOREACH.

use std::sync::Arc;

use arrow::array::{AsArray as _, Int32Array};
use futures::TryStreamExt as _;
use hypertide_planner::catalog_function::state_use::StateUse;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{
        FetchDirection,
        plpgsql::tree::{
            CursorOpening, IntegerRange, LoopKind, ProgramStep, QuerySource, ScopeDepth, Sql,
            VariablePath,
        },
    },
    pg_types::{
        catalog::{catalog, format_type},
        pg_type::PgType,
    },
};
use hypertide_write::kept_rows::KeptRows;

use super::{
    DATATYPE_MISMATCH, Flow, Interpreter, NULL_VALUE_NOT_ALLOWED, assignment::as_record,
    queries::rows_of,
};
use crate::{
    routines::effects::name_reach::{use_of_body, use_of_expression},
    session::routines::{row_demand::unread_writes, value::RoutineValue},
};

/// Rows of a FOR loop that PostgreSQL, too, computes before the first pass, unless the routine may commit.
const PREFETCHED_ROWS: usize = 10;

/// The statements of a loop.
#[derive(Clone, Copy)]
pub(super) struct LoopBody<'a> {
    /// The loop itself.
    pub(super) head: &'a ProgramStep,
    pub(super) depth: ScopeDepth,
    pub(super) steps: &'a [ProgramStep],
}

/// The way in which a loop has ended; `None` if its statements never ran.
type LoopEnd = Result<Option<Flow>, Error>;

impl<'a> Interpreter<'a> {
    pub(super) async fn run_loop(
        &mut self,
        kind: &LoopKind,
        body: LoopBody<'a>,
    ) -> Result<Flow, Error> {
        let end = match kind {
            LoopKind::While(condition) => return self.run_while(condition.as_ref(), body).await,
            LoopKind::Integers(range) => self.for_integers(range, body).await?,
            LoopKind::Rows(targets, source) => self.for_rows(targets, source, body).await?,
            LoopKind::Cursor(target, opening) => self.for_cursor(target, opening, body).await?,
            LoopKind::Elements(targets, slice, array) => {
                self.for_elements(targets, *slice > 0, array, body).await?
            }
        };
        self.set_found(end.is_some());
        Ok(end.unwrap_or(Flow::Next))
    }

    /// Runs the statements once. Returns `None` if the loop goes on.
    async fn run_pass(&mut self, body: LoopBody<'a>) -> Result<Option<Flow>, Error> {
        let flow = self.run_steps(body.steps).await?;
        self.reach(body.head.line, body.head.name);
        Ok(match flow {
            Flow::Next => None,
            Flow::Continue(depth) if depth == body.depth => None,
            Flow::Exit(depth) if depth == body.depth => Some(Flow::Next),
            outward => Some(outward),
        })
    }

    async fn run_while(
        &mut self,
        condition: Option<&Sql>,
        body: LoopBody<'a>,
    ) -> Result<Flow, Error> {
        loop {
            if let Some(condition) = condition
                && !self.is_true(condition).await?
            {
                return Ok(Flow::Next);
            }
            if let Some(end) = self.run_pass(body).await? {
                return Ok(end);
            }
        }
    }

    async fn for_integers(&mut self, range: &IntegerRange, body: LoopBody<'a>) -> LoopEnd {
        let first = self.evaluate_integer(&range.first, "lower bound of FOR loop").await?;
        let last = self.evaluate_integer(&range.last, "upper bound of FOR loop").await?;
        let step = match &range.step {
            Some(step) => self.evaluate_integer(step, "BY value of FOR loop").await?,
            None => 1,
        };
        if step <= 0 {
            return Err(Error::of("22023", "BY value of FOR loop must be greater than zero"));
        }
        let sign = if range.is_reversed { -1 } else { 1 };
        let distance = (last - first) * sign;
        for offset in (0..=distance).step_by(step as usize) {
            let counter =
                i32::try_from(first + offset * sign).expect("it lies between two integers");
            self.store(
                range.counter,
                RoutineValue::Scalar(PgType::INT4, Arc::new(Int32Array::from(vec![counter]))),
            )?;
            if let end @ Some(_) = self.run_pass(body).await? {
                return Ok(end);
            }
        }
        Ok((distance >= 0).then_some(Flow::Next))
    }

    /// Reads all rows before the first pass, because the statements may commit, or change what the query reads.
    async fn for_rows(
        &mut self,
        targets: &[VariablePath],
        source: &QuerySource,
        body: LoopBody<'a>,
    ) -> LoopEnd {
        let ready = self.ready_query(source).await?;
        let text = Arc::clone(&ready.prepared.sql);
        let mut rows = rows_of(self.start(ready).await?)?;
        let has_written_ahead = self.session.routines.has_written_ahead;
        let kept = KeptRows::collect(self.session.engine.row_limit(), &mut rows).await?;
        self.note_sql(None);
        if kept.count() == 0 {
            let nulls =
                self.read_row(&arrow::array::RecordBatch::new_empty(rows.schema()), 0).await?;
            return self.assign_row(targets, nulls).await.map(|()| None);
        }
        drop(rows);
        let prefetched = if self.scope.may_end_transaction { 1 } else { PREFETCHED_ROWS };
        let called = (kept.count() > prefetched)
            .then(|| use_of_expression(&self.session.engine.catalog.image().catalog, &text));
        let called = called.filter(|used| !used.is_empty());
        if called.as_ref().is_some_and(|used| used.conflicts_with(&self.use_after(source))) {
            self.warn_of_early_calls();
        }
        let mut unread = kept.count();
        let mut batches = kept.stream();
        while let Some(batch) = batches.try_next().await? {
            for row in 0..batch.num_rows() {
                let row = self.read_row(&batch, row).await?;
                self.assign_row(targets, row).await?;
                unread -= 1;
                if let end @ Some(_) = self.run_pass(body).await? {
                    if unread > 0
                        && called.is_some_and(|used| used.affects(&StateUse::of_any_sequence()))
                    {
                        self.warn_of_early_calls();
                    }
                    return if has_written_ahead && unread > 0 {
                        Err(unread_writes())
                    } else {
                        Ok(end)
                    };
                }
            }
        }
        Ok(Some(Flow::Next))
    }

    /// Returns the state that the statements after the query of a loop may use.
    fn use_after(&self, source: &QuerySource) -> StateUse {
        let (QuerySource::Written(sql) | QuerySource::Dynamic(sql, _)) = source;
        let later: Vec<&str> =
            self.routine.program.embedded.iter().skip(sql.id + 1).map(|own| &*own.text).collect();
        use_of_body(&self.session.engine.catalog.image().catalog, &later.join("\n;"), true)
    }

    fn warn_of_early_calls(&self) {
        let message =
            "the query of a FOR loop calls its functions for all rows before the first pass";
        self.session.waiter.warn_once(message.to_owned());
    }

    async fn for_cursor(
        &mut self,
        target: &VariablePath,
        opening: &CursorOpening,
        body: LoopBody<'a>,
    ) -> LoopEnd {
        let before = self.value_of(opening.cursor).clone();
        let name = self.open_cursor(opening, true).await?;
        self.loop_cursors.push(name.clone());
        let end = self.for_fetched(target, &name, body).await;
        self.loop_cursors.pop();
        self.session.cursors.close(&name);
        self.store(opening.cursor, before)?;
        end
    }

    async fn for_fetched(
        &mut self,
        target: &VariablePath,
        cursor: &str,
        body: LoopBody<'a>,
    ) -> LoopEnd {
        let mut has_run = false;
        while self
            .fetch_into(cursor, FetchDirection::Count(1), std::slice::from_ref(target))
            .await?
            > 0
        {
            has_run = true;
            if let end @ Some(_) = self.run_pass(body).await? {
                return Ok(end);
            }
        }
        Ok(has_run.then_some(Flow::Next))
    }

    /// Runs FOREACH. An array has one dimension, so its only slice is the array itself.
    async fn for_elements(
        &mut self,
        targets: &[VariablePath],
        is_sliced: bool,
        array: &Sql,
        body: LoopBody<'a>,
    ) -> LoopEnd {
        let array = self.evaluate(array).await?;
        if array.is_null() {
            return Err(Error::of(NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null"));
        }
        let mut pg_type = catalog().element_of(array.pg_type()).ok_or_else(|| {
            Error::of(
                DATATYPE_MISMATCH,
                format_args!(
                    "FOREACH expression must yield an array, not type {}",
                    format_type(array.pg_type())
                ),
            )
        })?;
        let mut values = array.to_array()?.as_list::<i32>().value(0);
        if is_sliced && values.is_empty() {
            return Err(Error::of("2202E", "slice dimension (1) is out of the valid range 0..0"));
        }
        let is_array =
            matches!(targets, [only] if catalog().element_of(self.read(only)?.pg_type()).is_some());
        if is_array != is_sliced {
            return Err(Error::of(
                DATATYPE_MISMATCH,
                match is_sliced {
                    true => "FOREACH ... SLICE loop variable must be of an array type",
                    false => "FOREACH loop variable must not be of an array type",
                },
            ));
        }
        if is_sliced {
            pg_type = array.pg_type();
            values = array.to_array()?;
        }
        for at in 0..values.len() {
            let value = RoutineValue::of_row(pg_type, &values, at)?;
            match targets {
                [only] => self.assign(only, value).await?,
                _ => self.assign_row(targets, as_record(value)?).await?,
            }
            if let end @ Some(_) = self.run_pass(body).await? {
                return Ok(end);
            }
        }
        Ok((!values.is_empty()).then_some(Flow::Next))
    }
}
