//! Functions and their parameters in `information_schema`.

use crate::pg_catalog::definitions::DefinitionSource;
use hypertide_sql::pg_types::{
    catalog::{Procedure, ProcedureKind},
    pg_type::PgType,
};

use super::{types::TypeNames, user_routines, yes_or_no};
use crate::{
    pg_catalog::routines::{default_text, list_all, source},
    row_source::SystemTableContext,
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `information_schema.routines`.
    pub(crate) struct RoutineRow {
        specific_schema: Text,
        specific_name: Text,
        routine_schema: Text,
        routine_name: Text,
        routine_type: Option<Text>,
        data_type: Option<Text>,
        type_udt_schema: Option<Text>,
        type_udt_name: Option<Text>,
        dtd_identifier: Text = "0".into(),
        routine_body: Text,
        routine_definition: Option<Text>,
        external_language: Text,
        parameter_style: Text = "GENERAL".into(),
        is_deterministic: Text,
        sql_data_access: Text = "MODIFIES".into(),
        is_null_call: Option<Text>,
        schema_level_routine: Text = "YES".into(),
        max_dynamic_result_sets: Int4 = 0,
        security_type: Text,
        as_locator: Text = "NO".into(),
        is_udt_dependent: Text = "NO".into(),
    }
}

pub(crate) fn routines(context: &SystemTableContext<'_>) -> Vec<RoutineRow> {
    let rows = list_all(context.routines).map(|procedure| {
        let result = TypeNames::of(context.snapshot.defining(), PgType::of(procedure.result));
        RoutineRow {
            specific_schema: procedure.schema().into(),
            specific_name: specific_name(procedure),
            routine_schema: procedure.schema().into(),
            routine_name: procedure.name.into(),
            routine_type: (procedure.kind == ProcedureKind::Function).then(|| "FUNCTION".into()),
            data_type: Some(result.data_type),
            type_udt_schema: Some(result.udt_schema),
            type_udt_name: Some(result.udt_name),
            routine_definition: Some(source(procedure).into()),
            routine_body: "EXTERNAL".into(),
            external_language: "INTERNAL".into(),
            security_type: "INVOKER".into(),
            is_deterministic: yes_or_no(procedure.volatility == 'i'),
            is_null_call: Some(yes_or_no(procedure.strict)),
        }
    });
    rows.chain(user_routines::routine_rows(context)).collect()
}

typed_row! {
    /// Row of `information_schema.parameters`.
    pub(crate) struct RoutineParameterRow {
        specific_schema: Text,
        specific_name: Text,
        ordinal_position: Int4,
        parameter_mode: Text,
        is_result: Text = "NO".into(),
        as_locator: Text = "NO".into(),
        parameter_name: Option<Text>,
        data_type: Text,
        udt_schema: Text,
        udt_name: Text,
        dtd_identifier: Text,
        parameter_default: Option<Definition>,
    }
}

pub(crate) fn parameters(context: &SystemTableContext<'_>) -> Vec<RoutineParameterRow> {
    let mut rows = Vec::new();
    for procedure in list_all(context.routines) {
        let inputs = procedure
            .arguments
            .iter()
            .enumerate()
            .map(|(at, oid)| ("IN", procedure.argument_names.get(at), oid));
        let outputs = procedure.columns.iter().map(|(name, oid)| ("OUT", Some(name), oid));
        for (at, (mode, name, oid)) in inputs.chain(outputs).enumerate() {
            let TypeNames { data_type, udt_schema, udt_name } =
                TypeNames::of(context.snapshot.defining(), PgType::of(*oid));
            rows.push(RoutineParameterRow {
                specific_schema: procedure.schema().into(),
                specific_name: specific_name(procedure),
                ordinal_position: signed(at + 1),
                parameter_mode: mode.into(),
                parameter_name: name.map(|name| (*name).to_owned()),
                data_type,
                udt_schema,
                udt_name,
                dtd_identifier: (at + 1).to_string(),
                parameter_default: default_text(procedure, at).map(DefinitionSource::Plain),
            });
        }
    }
    rows.extend(user_routines::parameter_rows(context));
    rows
}

fn specific_name(procedure: &Procedure) -> String {
    format!("{}_{}", procedure.name, procedure.oid)
}
