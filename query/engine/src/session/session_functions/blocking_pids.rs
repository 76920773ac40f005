//! `pg_blocking_pids`. A statement asks the access nodes once, for all its rows and for its views of sessions.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray as _, ListArray},
    datatypes::{DataType, Int32Type},
};
use datafusion::logical_expr::ScalarUDF;
use hypertide_planner::catalog_function::CatalogFunction;
use hypertide_runtime::Error;
use hypertide_system_catalog::views::locks::blocking_pids;
use hypertide_write::waits::survey::SessionQuestion;

use crate::session::{Frame, sequences::wait_for};

pub(super) fn find(name: &str, frame: &Frame) -> Option<ScalarUDF> {
    let frame = (name == "pg_blocking_pids").then(|| frame.clone())?;
    let apply = move |arguments: &[ArrayRef], _| Ok(list_blockers(&frame, arguments)?);
    Some(CatalogFunction::volatile_udf(
        name,
        DataType::new_list(DataType::Int32, true),
        Arc::new(apply),
    ))
}

fn list_blockers(
    Frame { engine, facts, .. }: &Frame,
    arguments: &[ArrayRef],
) -> Result<ArrayRef, Error> {
    let ask = || engine.waits.survey_for(&facts.waiter, SessionQuestion::Activity);
    let survey = wait_for(async { Ok(facts.survey.get_or_init(ask).await) })?;
    let image = engine.catalog.image();
    let pids =
        arguments.first().expect("the binder has resolved the call").as_primitive::<Int32Type>();
    let lists = pids
        .iter()
        .map(|pid| Some(blocking_pids(survey, &image.catalog, pid?).into_iter().map(Some)));
    Ok(Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>(lists)))
}
