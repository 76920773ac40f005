//! An object that CASCADE drops with a type or a routine.

use hypertide_meta::catalog::{Catalog, Relation, Routine, TextPlace, UserType};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::{Statement, parse},
    quoting::{qualified, quoted},
};
use hypertide_system_catalog::{routine_ddl::full_signature, view_query::full_name};

use super::{alter_table, drop, objects, routines};
use crate::Session;

/// An object that cannot outlast another one.
pub(super) struct DependentObject {
    /// Its kind and name in messages.
    pub(super) title: String,
    /// The statement that drops it.
    pub(super) statement: String,
}

impl DependentObject {
    /// Drops the object. The future is boxed, since the statement may cascade in turn.
    pub(super) fn run_drop(
        self,
        session: &mut Session,
    ) -> futures::future::BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            match parse(&self.statement, |_| false)? {
                Statement::Drop(kind, names) => drop::run(session, kind, &names).await,
                Statement::AlterTable(alter) => alter_table::run(session, &alter).await,
                Statement::Object(object) => objects::run(session, &object).await,
                Statement::Routine(routine) => routines::run(session, &routine).await,
                _ => unreachable!("no other statement drops a dependent object"),
            }
        })
    }

    /// Returns the object with a text of a relation, a routine or a domain.
    pub(super) fn of_place(catalog: &Catalog, id: TableId, place: &TextPlace) -> Self {
        match (catalog.routine(id), catalog.user_type(id)) {
            (Some(routine), _) => Self::of_routine(catalog, routine),
            (_, Some(domain)) => Self::of_domain_text(domain, place),
            _ => Self::of_text(catalog.relation(id).expect("the catalog lists it"), place),
        }
    }

    pub(super) fn of_routine(catalog: &Catalog, routine: &Routine) -> Self {
        let statement =
            format!("DROP ROUTINE IF EXISTS {} CASCADE", full_signature(catalog, routine));
        Self { title: routine.to_string(), statement }
    }

    pub(super) fn of_domain_text(own: &UserType, place: &TextPlace) -> Self {
        let (title, part) = match place {
            TextPlace::Check(name) => {
                (format!("constraint {name}"), format!("CONSTRAINT {}", quoted(name)))
            }
            _ => (format!("default value for {own}"), "DEFAULT".to_owned()),
        };
        Self {
            title,
            statement: format!(
                "ALTER DOMAIN {} DROP {part}",
                full_name(&own.header.schema, &own.header.name)
            ),
        }
    }

    pub(super) fn of_text(relation: Relation<'_>, place: &TextPlace) -> Self {
        let target = qualified(relation.schema(), relation.name());
        let (title, statement) = match place {
            TextPlace::Query => (
                relation.to_string(),
                format!("DROP {} IF EXISTS {target} CASCADE", relation.kind()),
            ),
            TextPlace::Index(name) => (
                format!("index {name}"),
                format!("DROP INDEX IF EXISTS {}", qualified(relation.schema(), name)),
            ),
            TextPlace::Check(name) => (
                format!("constraint {name} on {relation}"),
                format!("ALTER TABLE {target} DROP CONSTRAINT {}", quoted(name)),
            ),
            TextPlace::Default(name) => (
                format!("default value for column {name} of {relation}"),
                format!("ALTER TABLE {target} ALTER COLUMN {} DROP DEFAULT", quoted(name)),
            ),
            TextPlace::RoutineBody | TextPlace::ParameterDefault(_) => {
                unreachable!("the text belongs to a relation")
            }
            TextPlace::Trigger(name) => (
                format!("trigger {name} on {relation}"),
                format!("DROP TRIGGER IF EXISTS {} ON {target}", quoted(name)),
            ),
            TextPlace::Policy(name) => (
                format!("policy {name} on {relation}"),
                format!("DROP POLICY IF EXISTS {} ON {target}", quoted(name)),
            ),
            TextPlace::Generated(name) => return Self::of_column(relation, name),
        };
        Self { title, statement }
    }

    pub(super) fn of_column(table: Relation<'_>, name: &str) -> Self {
        let target = qualified(table.schema(), table.name());
        Self {
            title: format!("column {name} of {table}"),
            statement: format!(
                "ALTER TABLE {target} DROP COLUMN IF EXISTS {} CASCADE",
                quoted(name)
            ),
        }
    }
}
