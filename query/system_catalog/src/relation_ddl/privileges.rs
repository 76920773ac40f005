//! Owners, grants and the roles that they need in backups. Any reader of all tables can make a backup, so the passwords stand apart.

use hypertide_meta::catalog::{
    AclObject, Catalog, DATABASE_OWNER, DEFAULT_SCHEMA, Privilege, Role, SUPERUSER,
};
use hypertide_proto::{
    acl::{AclItem, AclKind, AclMode, PUBLIC},
    version::ClusterVersion,
};
use hypertide_sql::{
    functions::quote_literal,
    quoting::{qualified, quoted},
};

use super::name_of;
use crate::{routine_ddl::full_signature, search_path::split};

/// Returns the statements for the present database. They run when all its objects exist.
pub(super) fn statements(catalog: &Catalog) -> Vec<String> {
    if catalog.cluster_version() < ClusterVersion::DATABASES {
        return Vec::new();
    }
    let mut statements = role_statements(catalog);
    let database = catalog.database_id();
    statements.extend(object_statements(
        catalog,
        &AclObject::Database(database),
        &quoted(catalog.database_name()),
        Some(SUPERUSER),
    ));
    let mut schemas: Vec<&str> = catalog
        .recorded_schemas()
        .map(|schema| schema.name.as_str())
        .filter(|name| *name != DEFAULT_SCHEMA)
        .collect();
    schemas.sort_unstable();
    for (name, owner) in
        schemas.into_iter().map(|name| (name, SUPERUSER)).chain([(DEFAULT_SCHEMA, DATABASE_OWNER)])
    {
        statements.extend(object_statements(
            catalog,
            &AclObject::Schema(database, name.to_owned()),
            &quoted(name),
            Some(owner),
        ));
    }
    for header in
        catalog.user_types().map(|found| &found.header).filter(|header| header.owner != SUPERUSER)
    {
        statements.push(format!(
            "ALTER TYPE {} OWNER TO {}",
            qualified(&header.schema, &header.name),
            quoted(&header.owner)
        ));
    }
    let mut relations: Vec<_> = catalog
        .relations()
        .filter(|relation| catalog.cagg_stored_in(relation.id()).is_none())
        .collect();
    // The sequence of a column gets its owner with its table.
    let follows_table =
        |id| catalog.sequence(id).is_some_and(|sequence| sequence.owned_by.is_some());
    relations
        .sort_by_key(|relation| (follows_table(relation.id()), relation.schema(), relation.name()));
    for relation in relations {
        let owner = (!follows_table(relation.id())).then_some(SUPERUSER);
        statements.extend(object_statements(
            catalog,
            &AclObject::Relation(relation.id()),
            &name_of(relation),
            owner,
        ));
    }
    statements.extend(catalog.routines().flat_map(|own| {
        object_statements(
            catalog,
            &AclObject::Routine(own.id),
            &full_signature(catalog, own),
            Some(SUPERUSER),
        )
    }));
    statements.extend(default_statements(catalog));
    statements.extend(setting_statements(catalog));
    statements
}

/// Returns the statements that create missing roles. Leaves out accounts to which nothing in the catalog refers.
fn role_statements(catalog: &Catalog) -> Vec<String> {
    let all: Vec<Role> = catalog.roles().collect();
    let is_needed = |role: &&Role| {
        !role.flags.is_empty()
            || role
                .memberships()
                .any(|(group, terms)| terms.is_admin || Privilege::named(group).is_none())
            || all.iter().any(|other| other.member_of.contains_key(&role.name))
            || catalog.all_login_settings().any(|row| row.target.role.as_ref() == Some(&role.name))
            || catalog.check_owns_nothing(&role.name).is_err()
    };
    let needed: Vec<&Role> = all.iter().filter(is_needed).collect();
    let memberships = needed.iter().copied().flat_map(membership_statements);
    needed
        .iter()
        .copied()
        .filter(|role| role.name != SUPERUSER)
        .map(create_role)
        .chain(memberships)
        .collect()
}

/// Returns the statements that create all missing roles, with the verifiers of their passwords. Only superusers may see them.
pub(crate) fn login_statements(catalog: &Catalog) -> Vec<String> {
    let roles: Vec<Role> = catalog.roles().collect();
    let creations = roles.iter().filter_map(|role| {
        let verifier = role.password.as_ref().map(|verifier| quote_literal(verifier.as_str()));
        let password = verifier.map(|verifier| format!(" PASSWORD {verifier}"));
        if role.name != SUPERUSER {
            return Some(create_role(role) + password.as_deref().unwrap_or_default());
        }
        // Every cluster has this role. A password with which the restore logs in must stay.
        let body = format!(
            "BEGIN IF (SELECT rolpassword IS NULL FROM pg_catalog.pg_authid WHERE rolname = '{SUPERUSER}') \
             THEN ALTER ROLE {SUPERUSER}{}; END IF; END",
            password?
        );
        Some(format!("DO {}", quote_literal(&body)))
    });
    creations.chain(roles.iter().flat_map(membership_statements)).collect()
}

fn membership_statements(role: &Role) -> Vec<String> {
    let grants = role.memberships().map(|(group, terms)| {
        let option = if terms.is_admin { " WITH ADMIN OPTION" } else { "" };
        format!("GRANT {} TO {}{option}", quoted(group), quoted(&role.name))
    });
    grants.collect()
}

/// Returns the statements that give one object its owner and its grants, with the roles that they need.
pub(crate) fn owner_and_grants(catalog: &Catalog, object: &AclObject, name: &str) -> Vec<String> {
    let list = catalog.access_list(object).expect("the object exists");
    let is_named = |name: &str| {
        list.owner == name
            || list.items.iter().any(|item| item.grantee == name || item.grantor == name)
    };
    let roles = catalog.roles().filter(|role| role.name != SUPERUSER && is_named(&role.name));
    roles
        .map(|role| create_role(&role))
        .chain(object_statements(catalog, object, name, Some(SUPERUSER)))
        .collect()
}

fn create_role(role: &Role) -> String {
    let mut text = format!("CREATE ROLE IF NOT EXISTS {}", quoted(&role.name));
    text.extend(role.superuser.then_some(" SUPERUSER"));
    text.extend(role.login.then_some(" LOGIN"));
    text.extend(role.flags.iter().map(|flag| format!(" {flag}")));
    text.extend(role.connection_limit.map(|limit| format!(" CONNECTION LIMIT {limit}")));
    text.extend(role.valid_until_us.map(|until| {
        match chrono::DateTime::from_timestamp_micros(until.max(0)) {
            Some(time) => format!(
                " VALID UNTIL '{}'",
                time.format("%F %T%.f+00").to_string().trim_start_matches('+')
            ),
            None => " VALID UNTIL 'infinity'".to_owned(),
        }
    }));
    text
}

/// Returns the statements for one object. A restore creates it with `first_owner`; `None` if it has the right one by then.
fn object_statements(
    catalog: &Catalog,
    object: &AclObject,
    name: &str,
    first_owner: Option<&str>,
) -> Vec<String> {
    let Some(list) = catalog.access_list(object) else { return Vec::new() };
    let target = format!("{} {name}", list.kind.keyword());
    let owner = quoted(&list.owner);
    let mut statements = Vec::from_iter(
        first_owner
            .filter(|first| *first != list.owner)
            .map(|_| format!("ALTER {target} OWNER TO {owner}")),
    );
    if list.is_initial {
        return statements;
    }
    statements.push(format!("REVOKE ALL ON {target} FROM PUBLIC, {owner}"));
    // A grantor needs its grant option first. Privileges that rest on none, as after the end of a membership, come from the owner.
    let mut missing = list.items.to_vec();
    let mut restored = list.clone();
    restored.items.to_mut().clear();
    while !missing.is_empty() {
        let mut ready = missing
            .iter()
            .map(|item| item.privileges & restored.options_of(&[&item.grantor]))
            .enumerate();
        let found = ready.find(|(_, ready)| !ready.is_empty());
        let at = found.map_or(0, |(at, _)| at);
        let whole = missing.remove(at);
        let part = |privileges| AclItem {
            privileges,
            options: whole.options & privileges,
            ..whole.clone()
        };
        let item = part(found.map_or(whole.privileges, |(_, ready)| ready));
        if item != whole {
            missing.insert(at, part(whole.privileges - item.privileges));
        }
        let grantor = (found.is_some() && item.grantor != list.owner)
            .then(|| format!(" GRANTED BY {}", quoted(&item.grantor)));
        statements.extend(
            grants(&item, &target).map(|grant| grant + grantor.as_deref().unwrap_or_default()),
        );
        restored.items.to_mut().push(item);
    }
    statements
}

fn grants(item: &AclItem, target: &str) -> impl Iterator<Item = String> {
    let grantee = if item.grantee == PUBLIC { "PUBLIC".to_owned() } else { quoted(&item.grantee) };
    let parts: [(AclMode, _); 2] =
        [(item.privileges - item.options, ""), (item.options, " WITH GRANT OPTION")];
    let parts = parts.into_iter().filter(|(privileges, _)| !privileges.is_empty());
    parts.map(move |(privileges, option)| {
        format!("GRANT {privileges} ON {target} TO {grantee}{option}")
    })
}

fn default_statements(catalog: &Catalog) -> Vec<String> {
    let mut statements = Vec::new();
    for (future, items) in catalog.default_privileges() {
        let creator = quoted(&future.creator);
        let target = format!("{}S", future.kind.keyword());
        let mut start = format!("ALTER DEFAULT PRIVILEGES FOR ROLE {creator}");
        match &future.schema {
            Some(schema) => start = format!("{start} IN SCHEMA {}", quoted(schema)),
            None if future.kind == AclKind::Routine => {
                statements.push(format!("{start} REVOKE ALL ON {target} FROM PUBLIC, {creator}"))
            }
            None => statements.push(format!("{start} REVOKE ALL ON {target} FROM {creator}")),
        }
        statements.extend(
            items
                .iter()
                .flat_map(|item| grants(item, &target))
                .map(|grant| format!("{start} {grant}")),
        );
    }
    statements
}

fn setting_statements(catalog: &Catalog) -> Vec<String> {
    let mut statements = Vec::new();
    for row in catalog
        .all_login_settings()
        .filter(|row| row.target.database.is_none_or(|id| id == catalog.database_id()))
    {
        let mut start = format!(
            "ALTER ROLE {}",
            row.target.role.as_deref().map_or_else(|| "ALL".to_owned(), quoted)
        );
        start.extend(
            row.target
                .database
                .map(|_| format!(" IN DATABASE {}", quoted(catalog.database_name()))),
        );
        for (name, value) in &row.values {
            statements.push(format!("{start} {}", set_clause(name, value)));
        }
    }
    statements
}

/// Returns the clause of ALTER ROLE or ALTER DATABASE for a setting.
pub(crate) fn set_clause(name: &str, value: &str) -> String {
    let values = if name == "search_path" { split(value) } else { vec![value.to_owned()] };
    let values: Vec<_> = values.iter().map(|value| quote_literal(value)).collect();
    let values = if values.is_empty() { "''".to_owned() } else { values.join(", ") };
    let name = if name.contains('.') { quoted(name) } else { name.to_owned() };
    format!("SET {name} TO {values}")
}
