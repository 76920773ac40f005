//! The routines of users in `information_schema`: their rows among those of all routines, their privileges, and what they use.

use std::collections::BTreeMap;

use crate::{pg_catalog::definitions::DefinitionSource, user_types::domains::base_type};
use hypertide_meta::{
    Image,
    catalog::{AclObject, Relation, Routine},
};
use hypertide_proto::{
    acl::PUBLIC,
    routine::{ParameterMode, RoutineKind, RoutineLanguage, RoutineType, RoutineVolatility},
};
use hypertide_runtime::access::{Object, Right};
use hypertide_sql::binder::routine::value_type;
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    routines::{RoutineParameterRow, RoutineRow},
    types::TypeNames,
    yes_or_no,
};
use crate::{
    row_source::SystemTableContext,
    typed_row::typed_row,
    user_routines::{named_routines, routine_oid, row_relation},
};

/// Returns the routines that the current user owns or may call.
fn known_routines<'a>(context: &'a SystemTableContext<'_>) -> impl Iterator<Item = &'a Routine> {
    let all = context.snapshot.defining().catalog.routines();
    all.filter(|own| {
        owns(context, own) || context.rights.allows(Right::Execute, Object::Routine(own))
    })
}

fn owns(context: &SystemTableContext<'_>, routine: &Routine) -> bool {
    context.rights.inherits_from(&routine.header.owner)
}

fn specific_name(routine: &Routine) -> String {
    format!("{}_{}", routine.header.name, routine_oid(routine.id))
}

fn type_names(image: &Image, declared: RoutineType) -> TypeNames {
    match declared {
        RoutineType::Oid(oid) => TypeNames::of(image, PgType::of(oid)),
        RoutineType::Row(id) => {
            let relation = row_relation(&image.catalog, id);
            TypeNames {
                data_type: "USER-DEFINED".into(),
                udt_schema: relation.schema().into(),
                udt_name: relation.name().into(),
            }
        }
    }
}

pub(super) fn routine_rows(context: &SystemTableContext<'_>) -> Vec<RoutineRow> {
    let rows = known_routines(context).map(|routine| {
        let Routine { header, definition, .. } = routine;
        let attributes = &definition.attributes;
        let result = type_names(context.snapshot.defining(), definition.result);
        let of_function =
            |text: String| (definition.kind != RoutineKind::Procedure).then_some(text);
        let source = if definition.has_standard_body { "" } else { &definition.body };
        RoutineRow {
            specific_schema: header.schema.clone(),
            specific_name: specific_name(routine),
            routine_schema: header.schema.clone(),
            routine_name: header.name.clone(),
            routine_type: definition
                .aggregate
                .is_none()
                .then(|| definition.kind.noun().to_ascii_uppercase()),
            data_type: of_function(result.data_type),
            type_udt_schema: of_function(result.udt_schema),
            type_udt_name: of_function(result.udt_name),
            routine_body: if definition.language == RoutineLanguage::Sql {
                "SQL"
            } else {
                "EXTERNAL"
            }
            .into(),
            routine_definition: owns(context, routine).then(|| source.to_owned()),
            external_language: definition.language.name().to_ascii_uppercase(),
            is_deterministic: yes_or_no(attributes.volatility == RoutineVolatility::Immutable),
            is_null_call: of_function(yes_or_no(attributes.is_strict)),
            security_type: if attributes.is_security_definer { "DEFINER" } else { "INVOKER" }
                .into(),
        }
    });
    rows.collect()
}

pub(super) fn parameter_rows(context: &SystemTableContext<'_>) -> Vec<RoutineParameterRow> {
    let rows = known_routines(context).flat_map(|routine| {
        (1_i64..).zip(&routine.definition.parameters).map(move |(number, own)| {
            let TypeNames { data_type, udt_schema, udt_name } =
                type_names(context.snapshot.defining(), own.declared);
            let mode = match own.mode {
                ParameterMode::In | ParameterMode::Variadic => "IN",
                ParameterMode::Out | ParameterMode::Table => "OUT",
                ParameterMode::InOut => "INOUT",
            };
            RoutineParameterRow {
                specific_schema: routine.header.schema.clone(),
                specific_name: specific_name(routine),
                ordinal_position: number,
                parameter_mode: mode.into(),
                parameter_name: Some(own.name.clone()).filter(|name| !name.is_empty()),
                data_type,
                udt_schema,
                udt_name,
                dtd_identifier: number.to_string(),
                parameter_default: own.default.as_ref().filter(|_| owns(context, routine)).map(
                    |text| {
                        let catalog = &context.snapshot.defining().catalog;
                        DefinitionSource::of_default(
                            text,
                            base_type(catalog, value_type(own.declared)),
                        )
                    },
                ),
            }
        })
    });
    rows.collect()
}

/// Declares a row whose first columns name a routine, and its constructor for the texts of the others.
macro_rules! routine_row {
    ($(#[$doc:meta])* $row:ident { $($column:ident),* }) => {
        typed_row! {
            $(#[$doc])*
            pub(crate) struct $row {
                specific_schema: Text,
                specific_name: Text,
                routine_schema: Text,
                routine_name: Text,
                $($column: Text,)*
            }
        }

        impl $row {
            fn new(routine: &Routine, $($column: &str),*) -> Self {
                Self {
                    specific_schema: routine.header.schema.clone(),
                    specific_name: specific_name(routine),
                    routine_schema: routine.header.schema.clone(),
                    routine_name: routine.header.name.clone(),
                    $($column: $column.to_owned(),)*
                }
            }
        }
    };
}

routine_row! {
    /// Row of `routine_privileges` and `role_routine_grants`.
    RoutineGrantRow { grantor, grantee, privilege_type, is_grantable }
}
routine_row! {
    /// Row of `routine_table_usage`.
    RoutineTableRow { table_schema, table_name }
}
routine_row! {
    /// Row of `routine_column_usage`.
    RoutineColumnRow { table_schema, table_name, column_name }
}
routine_row! {
    /// Row of `routine_sequence_usage`.
    RoutineSequenceRow { sequence_schema, sequence_name }
}
routine_row! {
    /// Row of `routine_routine_usage`, whose last columns name the called routine.
    RoutineCallRow {}
}

pub(crate) fn grants<const WITH_PUBLIC: bool>(
    context: &SystemTableContext<'_>,
) -> Vec<RoutineGrantRow> {
    let catalog = &context.snapshot.defining().catalog;
    let mut rows = Vec::new();
    for routine in catalog.routines() {
        let list =
            catalog.access_list(&AclObject::Routine(routine.id)).expect("the routine exists");
        for item in list.items.iter() {
            let is_public = item.grantee == PUBLIC;
            if (is_public && WITH_PUBLIC)
                || [&item.grantor, &item.grantee]
                    .iter()
                    .any(|role| context.rights.inherits_from(role))
            {
                let grantee = if is_public { "PUBLIC" } else { &item.grantee };
                let is_grantable =
                    yes_or_no(item.grantee == list.owner || !item.options.is_empty());
                rows.push(RoutineGrantRow::new(
                    routine,
                    &item.grantor,
                    grantee,
                    "EXECUTE",
                    &is_grantable,
                ));
            }
        }
    }
    rows
}

/// Returns the routines with the relations of the current user that their standard bodies name.
fn used_relations<'a>(
    context: &'a SystemTableContext<'_>,
) -> impl Iterator<Item = (&'a Routine, Relation<'a>)> {
    let catalog = &context.snapshot.defining().catalog;
    let pairs = catalog.routines().flat_map(move |routine| {
        let sources = routine.sources.iter().filter_map(|source| catalog.relation(source.relation));
        sources.map(move |relation| (routine, relation))
    });
    pairs.filter(|(_, relation)| context.rights.inherits_from(relation.owner()))
}

pub(crate) fn table_usage(context: &SystemTableContext<'_>) -> Vec<RoutineTableRow> {
    let tables = used_relations(context).filter(|(_, used)| !matches!(used, Relation::Sequence(_)));
    tables
        .map(|(routine, used)| RoutineTableRow::new(routine, used.schema(), used.name()))
        .collect()
}

pub(crate) fn sequence_usage(context: &SystemTableContext<'_>) -> Vec<RoutineSequenceRow> {
    let sequences =
        used_relations(context).filter(|(_, used)| matches!(used, Relation::Sequence(_)));
    sequences
        .map(|(routine, used)| RoutineSequenceRow::new(routine, used.schema(), used.name()))
        .collect()
}

pub(crate) fn column_usage(context: &SystemTableContext<'_>) -> Vec<RoutineColumnRow> {
    let rows = used_relations(context).flat_map(|(routine, used)| {
        let columns = used
            .columns()
            .into_iter()
            .filter(move |own| routine.uses_column(used.id(), &own.stored));
        columns
            .map(move |own| RoutineColumnRow::new(routine, used.schema(), used.name(), &own.name))
    });
    rows.collect()
}

pub(crate) fn routine_usage(context: &SystemTableContext<'_>) -> Vec<RoutineCallRow> {
    let catalog = &context.snapshot.defining().catalog;
    let mut rows = BTreeMap::new();
    for caller in catalog.routines() {
        for text in catalog.stored_texts(caller.id) {
            for called in named_routines(catalog, &text.content.text)
                .into_iter()
                .filter(|own| owns(context, own))
            {
                let row = RoutineCallRow {
                    routine_schema: called.header.schema.clone(),
                    routine_name: specific_name(called),
                    ..RoutineCallRow::new(caller)
                };
                rows.insert((caller.id, called.id), row);
            }
        }
    }
    rows.into_values().collect()
}

typed_row! {
    /// Row of `view_routine_usage`.
    pub(crate) struct ViewCallRow {
        table_schema: Text,
        table_name: Text,
        specific_schema: Text,
        specific_name: Text,
    }
}

pub(crate) fn view_usage(context: &SystemTableContext<'_>) -> Vec<ViewCallRow> {
    let catalog = &context.snapshot.defining().catalog;
    let mut rows = BTreeMap::new();
    for view in catalog.views() {
        for called in
            named_routines(catalog, &view.query.text).into_iter().filter(|own| owns(context, own))
        {
            let row = ViewCallRow {
                table_schema: view.header.schema.clone(),
                table_name: view.header.name.clone(),
                specific_schema: called.header.schema.clone(),
                specific_name: specific_name(called),
            };
            rows.insert((view.id, called.id), row);
        }
    }
    rows.into_values().collect()
}
