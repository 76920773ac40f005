//! The arguments of EXECUTE, which have the shapes of a query that selects them.

use arrow::array::RecordBatch;
use datafusion::common::ScalarValue;
use hypertide_runtime::Error;
use hypertide_sql::{parser::select_of, pg_types::pg_type::PgType};
use sqlparser::ast::{Expr, SelectItem, Statement as Ast};

use super::{StatementKind, shapes::StatementShapes};
use crate::{
    Prepared, Session,
    session::plan_query::{evaluate_arguments, values_of_row},
};

impl Session {
    /// Evaluates the arguments of the running statement as values of these types. `values` are its own parameters.
    pub(crate) async fn compute_arguments(
        &mut self,
        prepared: &Prepared,
        (arguments, types): (&[Expr], &[PgType]),
        values: &[ScalarValue],
    ) -> Result<Vec<ScalarValue>, Error> {
        let query = select_of(arguments)?;
        let shapes = StatementShapes::of(self, prepared, &query).map(|own| own.with_targets(types));
        if let Some(shapes) = &shapes
            && let Some(row) = self.compute_without_snapshot(shapes, values).await?
        {
            return values_of_row(&[row]);
        }
        let mut frame = self.frame().await?;
        if let Some(shapes) = &shapes
            && let Some((_, hit)) = shapes.find_or_admit(&frame, StatementKind::Arguments).await
            && hit.entry.link(&mut frame).await
            && let (Some(query), values) = (hit.entry.query(), hit.values(values))
            && let Some(started) = frame.start_program(query.program.as_ref(), &values).await
        {
            return values_of_row(&[frame.finish_program(started, &values).await?]);
        }
        evaluate_arguments(&frame, arguments, types, values).await
    }

    async fn compute_without_snapshot(
        &self,
        shapes: &StatementShapes<'_>,
        values: &[ScalarValue],
    ) -> Result<Option<RecordBatch>, Error> {
        let image = self.engine.catalog.image();
        let found = shapes.find_runnable(&image.catalog, |own| own.query().is_some());
        let Some((_, hit)) = found.filter(|(_, own)| !own.entry.uses_catalog) else {
            return Ok(None);
        };
        let program = hit.entry.query().and_then(|own| own.program.as_ref());
        let values = hit.values(values);
        let execution = self.execution(&values);
        match program.expect("arguments have no other form").start(&execution, None).await {
            Some(started) => started.finish(&execution).await.map(Some),
            None => Ok(None),
        }
    }
}

/// Returns the arguments that a query selects.
pub(super) fn selected_in(ast: &Ast) -> Vec<Expr> {
    let Ast::Query(query) = ast else { unreachable!("arguments have the shapes of a query") };
    let items = query.body.as_select().into_iter().flat_map(|select| &select.projection);
    let argument = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { expr, .. } => expr.clone(),
        _ => unreachable!("each argument has an alias"),
    };
    items.map(argument).collect()
}
