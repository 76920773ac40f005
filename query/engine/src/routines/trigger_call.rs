//! Calls a trigger function with NEW, OLD and the facts of its trigger.

use std::sync::Arc;

use arrow::array::{
    AsArray as _, Int32Array, ListBuilder, RecordBatch, RecordBatchOptions, StringBuilder,
    UInt32Array,
};
use arrow::datatypes::Int64Type;
use hypertide_meta::catalog::{Relation, Table};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::{assign, enum_labels::to_labels},
    pg_types::{catalog::enums::EnumDefinition, pg_type::PgType, time_zone::Zone},
};
use hypertide_system_catalog::columns::column_domains;
use hypertide_system_catalog::user_types::{UserTypes, read_labels};

use super::{
    entry_points::compile,
    interpreter::{check_columns, run_routine},
};
use crate::{
    Session,
    session::{
        frame::ComputedTables,
        routine_code::RoutineCode,
        routines::{
            compiled_routine::CompiledRoutine,
            routine_scope::CallSite,
            transition_table::{BATCH_TABLE, batch_table},
            value::{RecordValue, RoutineValue, in_arrow_type},
        },
    },
};

/// The values of `TG_NAME` and the like, and the transition tables.
#[derive(Clone, Debug)]
pub(crate) struct TriggerFacts {
    pub(crate) name: String,
    pub(crate) when: &'static str,
    pub(crate) level: &'static str,
    pub(crate) operation: &'static str,
    pub(crate) table: Arc<Table>,
    pub(crate) table_oid: u32,
    pub(crate) arguments: Vec<String>,
    pub(crate) transition_tables: ComputedTables,
    /// The role that calls the function, unless it is the current user.
    pub(crate) role: Option<String>,
}

/// The cases in which one call for many rows has the effect of a call for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchValidity {
    Always,
    /// The plan may test a condition on rows that no single call would have read.
    IfNoRowFails,
    /// As before `IF NOT FOUND THEN INSERT`. No row may fail either: a call that misses its row might have prevented that.
    IfAllAreFound,
}

impl Session {
    /// Calls a trigger function. Rows have the columns of the table as they are stored. Returns the row with which a BEFORE trigger
    /// for each row lets the change go on.
    ///
    /// A transaction block must be open, and have the writer.
    pub(crate) async fn call_trigger(
        &mut self,
        code: &Arc<RoutineCode>,
        facts: &TriggerFacts,
        old: Option<&RecordBatch>,
        new: Option<&RecordBatch>,
    ) -> Result<Option<RecordBatch>, Error> {
        let rows = TableRows::of(self, &facts.table)?;
        match self.run_trigger(code, facts, &rows, [new, old]).await? {
            RoutineValue::Record(row)
                if !row.is_null && facts.when == "BEFORE" && facts.level == "ROW" =>
            {
                rows.to_stored(&row).map(Some).map_err(|mut error| {
                    error.context =
                        Some(format!("PL/pgSQL function {} during function exit", code.signature));
                    error
                })
            }
            RoutineValue::Record(_) | RoutineValue::Scalar(..) => Ok(None),
        }
    }

    /// Calls a function that was rewritten for batches with the rows of NEW and OLD of each turn. Returns false, and has no
    /// effect, if that does not stand for the single calls.
    pub(crate) async fn call_trigger_in_turns(
        &mut self,
        code: &Arc<RoutineCode>,
        facts: &TriggerFacts,
        turns: &[[Option<&RecordBatch>; 2]],
        validity: BatchValidity,
    ) -> Result<bool, Error> {
        if validity == BatchValidity::Always {
            for sides in turns {
                self.call_for_turn(code, facts, *sides).await?;
            }
            return Ok(true);
        }
        let savepoints = self.begin_subtransaction().await?;
        for sides in turns {
            match self.call_for_turn(code, facts, *sides).await {
                Ok(false) if validity == BatchValidity::IfAllAreFound => {}
                Ok(_) => continue,
                Err(error) if ["22", "23"].iter().any(|class| error.state.0.starts_with(class)) => {
                }
                Err(error) => return Err(error),
            }
            return self.roll_back_subtransaction(savepoints).await.map(|()| false);
        }
        self.release_savepoints(savepoints);
        Ok(true)
    }

    /// Returns true if the function has changed as many rows as it got.
    async fn call_for_turn(
        &mut self,
        code: &Arc<RoutineCode>,
        facts: &TriggerFacts,
        sides: [Option<&RecordBatch>; 2],
    ) -> Result<bool, Error> {
        let rows = TableRows::of(self, &facts.table)?;
        let mut own = facts.clone();
        own.transition_tables.push((BATCH_TABLE.to_owned(), batch_table(&facts.table, sides)?));
        let changed = match self.run_trigger(code, &own, &rows, sides).await? {
            RoutineValue::Record(RecordValue { fields, is_null: false, .. }) => {
                let (_, count) = fields.first().expect("the function returns its count");
                count.to_array()?.as_primitive::<Int64Type>().value(0)
            }
            _ => 0,
        };
        Ok(sides.iter().flatten().all(|given| given.num_rows() as i64 == changed))
    }

    /// Returns a trigger function with its parsed body.
    pub(crate) fn compile_trigger(
        &self,
        code: &Arc<RoutineCode>,
    ) -> Result<Arc<CompiledRoutine>, Error> {
        compile(&self.routines.shared, &self.engine, code)
    }

    /// Runs a function with the first row of NEW and of OLD.
    async fn run_trigger(
        &mut self,
        code: &Arc<RoutineCode>,
        facts: &TriggerFacts,
        rows: &TableRows<'_>,
        [new, old]: [Option<&RecordBatch>; 2],
    ) -> Result<RoutineValue, Error> {
        let routine = self.compile_trigger(code)?;
        let given =
            [rows.to_record(new)?, rows.to_record(old)?].into_iter().chain(facts.to_values());
        let site = CallSite {
            transition_tables: facts.transition_tables.clone(),
            role: facts.role.clone(),
            deadline: Some(self.waiter.deadline()),
            ..CallSite::default()
        };
        run_routine(self, &routine, given.map(Some).collect(), site).await
    }
}

impl TriggerFacts {
    /// Returns the values of the variables after NEW and OLD.
    fn to_values(&self) -> [RoutineValue; 10] {
        let mut arguments = ListBuilder::with_capacity(StringBuilder::with_capacity(0, 0), 1);
        arguments
            .append_option((!self.arguments.is_empty()).then(|| self.arguments.iter().map(Some)));
        [
            RoutineValue::text(PgType::NAME, &self.name),
            RoutineValue::text(PgType::TEXT, self.when),
            RoutineValue::text(PgType::TEXT, self.level),
            RoutineValue::text(PgType::TEXT, self.operation),
            RoutineValue::Scalar(PgType::OID, Arc::new(UInt32Array::from(vec![self.table_oid]))),
            RoutineValue::text(PgType::NAME, &self.table.name),
            RoutineValue::text(PgType::NAME, &self.table.name),
            RoutineValue::text(PgType::NAME, &self.table.schema),
            RoutineValue::Scalar(
                PgType::INT4,
                Arc::new(Int32Array::from(vec![self.arguments.len() as i32])),
            ),
            RoutineValue::Scalar(PgType::TEXT_ARRAY, Arc::new(arguments.finish())),
        ]
    }
}

/// Converts between the stored rows of a table and records.
struct TableRows<'a> {
    table: &'a Table,
    /// The enum of each column that has one.
    enums: Vec<Option<EnumDefinition>>,
}

impl<'a> TableRows<'a> {
    fn of(session: &Session, table: &'a Table) -> Result<Self, Error> {
        let types =
            UserTypes { image: &session.engine.catalog.image(), path: &session.search_path() };
        let enums = table.columns.columns.iter().map(|column| types.enum_of(column));
        Ok(Self { table, enums: enums.collect::<Result<_, _>>()? })
    }

    fn to_record(&self, row: Option<&RecordBatch>) -> Result<RoutineValue, Error> {
        let columns = self.table.columns.columns.iter().zip(&self.enums).enumerate();
        let fields = columns.map(|(at, (column, labels))| {
            let pg_type = PgType::of_column(column.column_type);
            let value = match (row, labels) {
                (None, _) => RoutineValue::null(pg_type),
                (Some(row), None) => RoutineValue::of_row(pg_type, row.column(at), 0)?,
                (Some(row), Some(labels)) => {
                    RoutineValue::of_row(pg_type, &to_labels(labels, row.column(at))?, 0)?
                }
            };
            Ok((column.name.clone(), value))
        });
        let domains = column_domains(Relation::Table(self.table)).into_iter().enumerate();
        Ok(RoutineValue::Record(RecordValue {
            domains: domains.filter_map(|(at, domain)| Some((at, domain?))).collect(),
            fields: fields.collect::<Result<_, Error>>()?,
            is_null: row.is_none(),
        }))
    }

    fn to_stored(&self, row: &RecordValue) -> Result<RecordBatch, Error> {
        const MISMATCH: &str =
            "returned row structure does not match the structure of the triggering table";
        let columns = &self.table.columns.columns;
        let wanted: Vec<_> =
            columns.iter().map(|column| PgType::of_column(column.column_type)).collect();
        let found: Vec<_> = row.fields.iter().map(|(_, value)| value.pg_type()).collect();
        check_columns(&found, &wanted, MISMATCH)?;
        let mut arrays = Vec::with_capacity(columns.len());
        for (((_, value), column), labels) in row.fields.iter().zip(columns).zip(&self.enums) {
            let values = read_labels(value.to_array()?, labels.as_ref())?;
            arrays.push(match value.pg_type() == PgType::of_column(column.column_type) {
                true => in_arrow_type(&values, &column.column_type.to_arrow())?,
                // The value has not been checked against the length or precision of the column.
                false => assign(&values, column, Zone::UTC)?,
            });
        }
        let options = RecordBatchOptions::new().with_row_count(Some(1));
        Ok(RecordBatch::try_new_with_options(self.table.columns.to_arrow(), arrays, &options)?)
    }
}
