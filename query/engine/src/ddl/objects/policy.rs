//! CREATE, ALTER, DROP and COMMENT ON POLICY, and ALTER TABLE … ROW LEVEL SECURITY.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    Command, POLICIES_MAX, PolicyCondition, Relation, RowPolicy, SecurityChange, Table,
    TableChange, TablePolicy,
};
use hypertide_proto::row_security::{PolicyCommand, SecuritySwitch};
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::definition::{
    CreateView,
    object::policy::{PolicyAction, PolicyClauses, PolicyStatement},
};
use hypertide_system_catalog::view_query::{parse_query, policy_text};
use sqlparser::ast::ObjectName;

use super::{role, skip_missing};
use crate::{
    ddl::{drop::note_cascade, find_or_skip, view},
    session::{Frame, Session, resolve_table::refuse_store},
};

pub(super) async fn run(
    session: &mut Session,
    frame: &Frame,
    statement: &PolicyStatement,
) -> Result<(), Error> {
    let PolicyStatement { name, table, action } = statement;
    let if_exists = matches!(action, PolicyAction::Drop(true));
    let Some(relation) = find_or_skip(session, frame, table, if_exists)? else { return Ok(()) };
    let table = frame.snapshot.image.catalog.table(relation.id());
    let about = |name: &str, state, what| {
        Error::of(state, format!("policy \"{name}\" for table \"{}\" {what}", relation.name()))
    };
    let find = |name: &str| table?.policies().find(|own| own.name == name);
    let old = find(name);
    let mut new = match (action, old) {
        (PolicyAction::Create(..), Some(_)) => return Err(about(name, "42710", "already exists")),
        (PolicyAction::Rename(to), Some(_)) if find(to).is_some() => {
            return Err(about(to, "42710", "already exists"));
        }
        (&PolicyAction::Create(command, is_permissive, _), None) => {
            let taken = BTreeSet::from_iter(
                table.into_iter().flat_map(Table::policies).map(|own| own.policy.number),
            );
            let number = (0..POLICIES_MAX).find(|own| !taken.contains(own));
            let number = number.ok_or_else(|| {
                Error::of("54000", format!("a table can have at most {POLICIES_MAX} policies"))
            })?;
            RowPolicy {
                number,
                command,
                is_permissive,
                roles: Vec::new(),
                using: None,
                check: None,
                comment: None,
            }
        }
        (_, Some(old)) => old.policy.clone(),
        (_, None) => {
            return skip_missing(session, about(name, "42704", "does not exist"), if_exists);
        }
    };
    let table = check_table(frame, relation)?;
    let new_name = match action {
        PolicyAction::Create(.., clauses) | PolicyAction::Alter(clauses) => {
            set_roles(session, &mut new, clauses);
            set_conditions(frame, table, &mut new, clauses).await?;
            Some(name)
        }
        PolicyAction::Comment(text) => {
            new.comment.clone_from(text);
            Some(name)
        }
        PolicyAction::Rename(to) => Some(to),
        PolicyAction::Drop(_) => None,
    };
    let added = new_name.map(|name| SecurityChange::Add(name.clone(), Box::new(new)));
    propose(session, command_for(table, old.map(TablePolicy::drop_change).into_iter().chain(added)))
        .await
}

/// Decides who obeys the policies of a table.
pub(in crate::ddl) async fn switch(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    switch: SecuritySwitch,
) -> Result<(), Error> {
    let present = [
        SecuritySwitch::Enable(table.security.is_enabled),
        SecuritySwitch::Force(table.security.is_forced),
    ];
    if present.contains(&switch) {
        return Ok(());
    }
    propose(
        session,
        command_for(check_table(frame, Relation::Table(table))?, [SecurityChange::Switch(switch)]),
    )
    .await
}

/// Returns the commands that drop policies for CASCADE, and adds a notice for each.
pub(in crate::ddl) fn drop_dependent(
    session: &mut Session,
    mut policies: Vec<TablePolicy<'_>>,
) -> Vec<Command> {
    policies.sort_by_key(|own| (own.table.id, own.name));
    policies.dedup_by_key(|own| (own.table.id, own.name));
    policies.iter().for_each(|own| note_cascade(session, own));
    policies.into_iter().map(|own| command_for(own.table, [own.drop_change()])).collect()
}

/// Removes roles from all policies of the database, and drops those that have no other.
pub(super) async fn remove_roles(session: &mut Session, roles: &[String]) -> Result<(), Error> {
    let image = session.fresh_snapshot().await?.image;
    for old in Vec::from_iter(image.catalog.tables().flat_map(Table::policies)) {
        let mut new = Box::new(old.policy.clone());
        new.roles.retain(|role| !roles.contains(role));
        if new.roles != old.policy.roles {
            let added =
                (!new.roles.is_empty()).then(|| SecurityChange::Add(old.name.to_owned(), new));
            session
                .propose_implied(command_for(
                    old.table,
                    [old.drop_change()].into_iter().chain(added),
                ))
                .await?;
        }
    }
    Ok(())
}

fn check_table<'a>(frame: &Frame, relation: Relation<'a>) -> Result<&'a Table, Error> {
    let (Relation::Table(table), "table") = (relation, relation.kind()) else {
        return Err(Error::wrong_kind(relation.name(), "table"));
    };
    refuse_store(&frame.snapshot.image.catalog, table.id)?;
    frame.rights.check(Right::Own, Object::Table(table))?;
    Ok(table)
}

fn set_roles(session: &mut Session, policy: &mut RowPolicy, clauses: &PolicyClauses) {
    let Some(named) = &clauses.roles else { return };
    let roles = BTreeSet::from_iter(named.iter().map(|name| role::resolve(name, session)));
    if roles.contains("public") && roles.len() > 1 {
        session.notice("WARNING", "22023", "ignoring specified roles other than PUBLIC");
    }
    policy.roles = if roles.contains("public") { Vec::new() } else { Vec::from_iter(roles) };
}

async fn set_conditions(
    frame: &Frame,
    table: &Table,
    policy: &mut RowPolicy,
    clauses: &PolicyClauses,
) -> Result<(), Error> {
    if let Some(text) = &clauses.using {
        if policy.command == PolicyCommand::Insert {
            return Err(Error::of("42601", "only WITH CHECK expression allowed for INSERT"));
        }
        policy.using = Some(define_condition(frame, table, text).await?);
    }
    if let Some(text) = &clauses.check {
        if matches!(policy.command, PolicyCommand::Select | PolicyCommand::Delete) {
            return Err(Error::of("42601", "WITH CHECK cannot be applied to SELECT or DELETE"));
        }
        policy.check = Some(define_condition(frame, table, text).await?);
    }
    Ok(())
}

/// Checks a condition, and gives it the same meaning in every session, like that of a view.
async fn define_condition(
    frame: &Frame,
    table: &Table,
    text: &str,
) -> Result<PolicyCondition, Error> {
    let start = policy_text::select_where(table);
    let sql = [&start, text].concat();
    let create = CreateView {
        name: ObjectName(Vec::new()),
        or_replace: false,
        columns: Vec::new(),
        query: Box::new(parse_query(&sql)?),
        query_bytes: 0..sql.len(),
        has_check_option: false,
        options: Vec::new(),
    };
    let query = Box::pin(view::define_query(frame, &create, &sql))
        .await
        .map_err(Error::without_position)?;
    let text = query.text.strip_prefix(&start).expect("the table had its schema already");
    policy_text::store_condition(&frame.snapshot.image.catalog, table, text)
}

fn command_for(table: &Table, changes: impl IntoIterator<Item = SecurityChange>) -> Command {
    Command::AlterTable {
        table: table.id,
        changes: changes.into_iter().map(TableChange::Security).collect(),
    }
}

async fn propose(session: &mut Session, command: Command) -> Result<(), Error> {
    // Open writers would fail at their commits, since their rows have missed the policy.
    session.ddl_fences.is_in_block = true;
    session.propose(command).await.map(drop)
}
