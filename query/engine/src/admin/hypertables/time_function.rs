//! Time partitioning functions. The table gets a generated column with the function's result, which becomes its time.

use std::sync::Arc;

use hypertide_meta::catalog::{Table, choose_name};
use hypertide_proto::routine::RoutineVolatility;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::routine::value_type,
    pg_types::{catalog::ANY_ELEMENT, pg_type::PgType},
    quoting::{qualified, quoted},
};
use hypertide_system_catalog::{job_config::routine_name, user_types::sql_name};

use super::{dimension_builders::RangeBuilder, dimensions::find_column};
use crate::{
    Session,
    admin::{descriptor::parameters::Arguments, jobs::user_job::find_routine},
    session::{
        Frame,
        routine_code::{CodeLanguage, RoutineCode},
    },
};

/// Returns the column and the function that a call names for the time.
pub(super) fn read_time_function(
    table: &Table,
    arguments: &Arguments,
) -> Result<Option<(String, String)>, Error> {
    let function = arguments.text("time_partitioning_func")?;
    let Some(range) = RangeBuilder::read(arguments)? else {
        return Ok(arguments.text("time_column_name")?.zip(function));
    };
    // Programs rely on `by_range` to partition by the column itself where that is possible.
    let is_time = find_column(table, &range.column)?.column_type.can_be_time();
    Ok(function.or(range.function.filter(|_| !is_time)).map(|own| (range.column, own)))
}

/// Adds the generated column, and returns its name. The session must have an open block.
pub(super) async fn add_time_column(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    (column, function): (String, String),
) -> Result<String, Error> {
    let catalog = &frame.snapshot.image.catalog;
    let input = PgType::of(PgType::of_column(find_column(table, &column)?.column_type).oid);
    let find = |input| find_routine(frame, &function, &[(input, &sql_name(catalog, input))]);
    let others = (input == PgType::VARCHAR)
        .then_some(PgType::TEXT)
        .into_iter()
        .chain([PgType::of(ANY_ELEMENT)]);
    let routine = find(input).or_else(|error| others.flat_map(find).next().ok_or(error))?;
    let definition = &routine.definition;
    if definition.attributes.volatility != RoutineVolatility::Immutable || definition.returns_set {
        return Err(Error::of("22023", "invalid partitioning function")
            .with_hint("It must be IMMUTABLE, and return one integer, timestamp or date."));
    }
    let name = choose_name(&column, "partition", "time", |own| table.columns.column(own).is_some());
    let sql = format!(
        "ALTER TABLE {} ADD {} {} NOT NULL GENERATED ALWAYS AS ({}({})) STORED",
        qualified(&table.schema, &table.name),
        quoted(&name),
        sql_name(catalog, value_type(definition.result)),
        routine_name(&routine),
        quoted(&column),
    );
    let code = Arc::new(RoutineCode {
        name: "create_hypertable".to_owned(),
        signature: "create_hypertable".to_owned(),
        language: CodeLanguage::Sql,
        body: sql,
        is_volatile: true,
        ..RoutineCode::default()
    });
    session.call_function(&code, Vec::new()).await?;
    let message = format!("adding generated column \"{name}\" for the partitioning function");
    session.notice("NOTICE", "00000", message);
    Ok(name)
}
