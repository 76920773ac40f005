//! `pg_trigger`, `pg_get_triggerdef`, and the views of triggers in `information_schema`.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{TRIGGERS_MAX, Table, Trigger},
};
use hypertide_proto::{
    acl::AclMode,
    ids::TableId,
    trigger::{TriggerEvent, TriggerMode},
};
use hypertide_runtime::{Error, access::Object};

use super::{
    definitions::{DefinitionSource, show_condition},
    dump::restore_steps,
    functions::number,
    oid::{self, SessionCatalog},
};
use crate::{
    row_source::SystemTableContext,
    search_path::SearchPath,
    trigger_ddl::TriggerText,
    typed_row::{signed, typed_row},
    user_routines::{UserRoutines, routine_oid},
};

/// OID of `pg_trigger`.
pub(super) const PG_TRIGGER: i64 = 2620;
/// First OID of triggers.
const FIRST_OID: i64 = 2_000_000_000;

typed_row! {
    /// Row of `pg_trigger`.
    pub(crate) struct TriggerRow {
        oid: Oid,
        tgrelid: Oid,
        tgparentid: Oid = 0,
        tgname: Name,
        tgfoid: Oid,
        tgtype: Int2,
        tgenabled: Char,
        tgisinternal: Bool = false,
        tgconstrrelid: Oid = 0,
        tgconstrindid: Oid = 0,
        tgconstraint: Oid = 0,
        tgdeferrable: Bool = false,
        tginitdeferred: Bool = false,
        tgnargs: Int2,
        tgattr: Int2Vector,
        tgargs: Bytea,
        tgqual: Option<NodeTree>,
        tgoldtable: Option<Name>,
        tgnewtable: Option<Name>,
    }
}

pub(crate) fn triggers(context: &SystemTableContext<'_>) -> Vec<TriggerRow> {
    let image = context.snapshot.defining();
    let mut rows: Vec<_> =
        image.catalog.triggers().map(|(table, one)| trigger_row(image, table, one)).collect();
    if context.settings.is_dumping() {
        rows.extend(restore_steps::stand_in_triggers(image).map(|(oid, relation, name)| {
            TriggerRow {
                oid,
                tgrelid: relation,
                tgname: name.into(),
                tgfoid: 0,
                tgtype: 0,
                tgenabled: 'O',
                tgnargs: 0,
                tgattr: Vec::new(),
                tgargs: Vec::new(),
                tgqual: None,
                tgoldtable: None,
                tgnewtable: None,
            }
        }));
    }
    rows
}

fn trigger_row(image: &Image, table: &Table, trigger: &Trigger) -> TriggerRow {
    let text = TriggerText::of(&image.catalog, table, trigger);
    let clauses = &trigger.rule.clauses;
    let events: i64 = clauses.events.iter().map(|event| 4 << *event as u8).sum();
    let watched = text.watched_columns().filter_map(|name| table.columns.position(name));
    TriggerRow {
        oid: trigger_oid(table, trigger),
        tgrelid: oid::of_table(table),
        tgname: trigger.name.clone(),
        tgfoid: routine_oid(trigger.rule.function).into(),
        tgtype: i64::from(clauses.is_for_row) + 2 * i64::from(clauses.is_before) + events,
        tgenabled: match trigger.mode {
            TriggerMode::Origin => 'O',
            TriggerMode::Replica => 'R',
            TriggerMode::Always => 'A',
            TriggerMode::Disabled => 'D',
        },
        tgnargs: signed(clauses.arguments.len()),
        tgattr: watched.map(|at| signed(at + 1)).collect(),
        tgargs: clauses.arguments.iter().flat_map(|text| text.bytes().chain([0])).collect(),
        tgqual: text.condition,
        tgoldtable: clauses.old_table.clone(),
        tgnewtable: clauses.new_table.clone(),
    }
}

pub(super) fn trigger_oid(table: &Table, trigger: &Trigger) -> i64 {
    FIRST_OID + signed(table.id.0) * i64::from(TRIGGERS_MAX) + i64::from(trigger.number)
}

/// Returns the trigger with this OID.
pub(super) fn find(image: &Image, oid: i64) -> Option<(&Table, &Trigger)> {
    let id = TableId(u64::try_from(oid.checked_sub(FIRST_OID)?).ok()? / u64::from(TRIGGERS_MAX));
    let table = image.catalog.table(id).filter(|_| image.catalog.is_visible(id))?;
    Some((table, table.triggers.iter().find(|trigger| trigger_oid(table, trigger) == oid)?))
}

/// `pg_get_triggerdef(trigger [, pretty])`.
pub(super) fn definition(
    image: &SessionCatalog,
    values: &[ScalarValue],
) -> Result<Option<String>, Error> {
    let Some((table, trigger)) = number(values, 0).and_then(|oid| find(image, oid)) else {
        return Ok(restore_steps::trigger_definition(image, values));
    };
    let mut text = shown_text(image, &image.path, table, trigger);
    let is_pretty = values.get(1) == Some(&ScalarValue::Boolean(Some(true)));
    text.condition = show_condition(image, table, trigger, is_pretty)?;
    if is_pretty {
        text.table_name = oid::name(image, oid::of_table(table)).expect("the table is visible");
    }
    Ok(Some(text.definition()))
}

fn shown_text<'a>(
    image: &'a Image,
    path: &SearchPath,
    table: &'a Table,
    trigger: &'a Trigger,
) -> TriggerText<'a> {
    let mut text = TriggerText::of(&image.catalog, table, trigger);
    text.function_name = UserRoutines { image, path }.shown_name(text.function);
    text
}

typed_row! {
    /// Row of `information_schema.triggers`, for one event.
    pub(crate) struct TriggerEventRow {
        trigger_schema: Text,
        trigger_name: Text,
        event_manipulation: Text,
        event_object_schema: Text,
        event_object_table: Text,
        action_order: Int4,
        action_condition: Definition,
        action_statement: Text,
        action_orientation: Text,
        action_timing: Text,
        action_reference_old_table: Option<Text>,
        action_reference_new_table: Option<Text>,
    }
}

pub(crate) fn trigger_events(context: &SystemTableContext<'_>) -> Vec<TriggerEventRow> {
    let mut rows = Vec::new();
    let path = context.settings.get("search_path").unwrap_or_default();
    let path = SearchPath::parse(path, context.rights.name());
    for (table, trigger) in triggers_of_role(context) {
        let text = shown_text(context.snapshot.defining(), &path, table, trigger);
        let clauses = &trigger.rule.clauses;
        for event in clauses.events.iter().filter(|event| **event != TriggerEvent::Truncate) {
            let earlier = table.triggers.iter().filter(|other| other.name <= trigger.name);
            let alike = earlier.map(|other| &other.rule.clauses).filter(|other| {
                other.events.contains(event)
                    && other.is_before == clauses.is_before
                    && other.is_for_row == clauses.is_for_row
            });
            rows.push(TriggerEventRow {
                trigger_schema: table.schema.clone(),
                trigger_name: trigger.name.clone(),
                event_manipulation: event.word().into(),
                event_object_schema: table.schema.clone(),
                event_object_table: table.name.clone(),
                action_order: signed(alike.count()),
                action_condition: DefinitionSource::Trigger(trigger_oid(table, trigger)),
                action_statement: text.call(),
                action_orientation: clauses.level().into(),
                action_timing: clauses.timing().into(),
                action_reference_old_table: clauses.old_table.clone(),
                action_reference_new_table: clauses.new_table.clone(),
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `information_schema.triggered_update_columns`.
    pub(crate) struct WatchedColumnRow {
        trigger_schema: Text,
        trigger_name: Text,
        event_object_schema: Text,
        event_object_table: Text,
        event_object_column: Text,
    }
}

pub(crate) fn watched_columns(context: &SystemTableContext<'_>) -> Vec<WatchedColumnRow> {
    let catalog = &context.snapshot.defining().catalog;
    let rows = triggers_of_role(context).flat_map(|(table, trigger)| {
        TriggerText::of(catalog, table, trigger).watched_columns().map(|column| WatchedColumnRow {
            trigger_schema: table.schema.clone(),
            trigger_name: trigger.name.clone(),
            event_object_schema: table.schema.clone(),
            event_object_table: table.name.clone(),
            event_object_column: column.into(),
        })
    });
    rows.collect()
}

/// Returns the triggers of the tables on which the role has a privilege other than SELECT.
fn triggers_of_role<'a>(
    context: &'a SystemTableContext<'_>,
) -> impl Iterator<Item = (&'a Table, &'a Trigger)> {
    let wanted = AclMode::INSERT
        | AclMode::UPDATE
        | AclMode::DELETE
        | AclMode::TRUNCATE
        | AclMode::REFERENCES
        | AclMode::TRIGGER;
    let all = context.snapshot.defining().catalog.triggers();
    all.filter(move |(table, _)| context.rights.has_any(wanted, Object::Table(table)))
}
