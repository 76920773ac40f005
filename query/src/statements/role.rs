//! CREATE, ALTER and DROP ROLE or USER, GRANT and REVOKE of privileges, and REASSIGN OWNED.
//!
//! A password is turned into its SCRAM verifier here, on the access node that takes the statement. The catalog, the
//! other nodes and the backups know only the verifier.

use hypertide_meta::catalog::{Command, Notice, Outcome, Privilege, RoleChange, Verifier};
use hypertide_proto::{scram::ScramVerifier, tls::random_bytes};
use hypertide_sql::{
    parser::role::{Attribute, Password, RoleName, RoleStatement},
    pg_types::datetime_parse,
};

use crate::{
    Error, Session,
    access::{Object, right_of_command},
    write::writer::blocking,
};

/// Prefix of passwords that PostgreSQL stored before SCRAM, and the length with the hash.
const MD5: (&str, usize) = ("md5", 35);

/// Returns the command by which the catalog executes the statement.
async fn command_of(session: &mut Session, statement: &RoleStatement) -> Result<Command, Error> {
    let named = |roles: &[RoleName], session: &Session| {
        roles.iter().map(|role| resolve(role, session)).collect::<Vec<String>>()
    };
    Ok(match statement {
        RoleStatement::Create { name, attributes } => {
            let changes = changes(session, attributes).await?;
            Command::CreateRole { name: name.clone(), changes }
        }
        RoleStatement::Alter { role, attributes } => {
            let changes = changes(session, attributes).await?;
            Command::AlterRole { name: resolve(role, session), changes }
        }
        RoleStatement::Drop { roles, if_exists } => {
            Command::DropRole { names: named(roles, session), if_exists: *if_exists }
        }
        RoleStatement::Grant { privileges, roles, grant } => {
            let unknown = |name: &String| Error::unsupported(format_args!("GRANT {name}"));
            let privileges = privileges.iter().map(|name| {
                let privilege = Privilege::named(name);
                privilege.ok_or_else(|| unknown(name))
            });
            Command::GrantPrivileges {
                roles: named(roles, session),
                privileges: privileges.collect::<Result<_, _>>()?,
                grant: *grant,
            }
        }
        RoleStatement::Reassign { from, to } => {
            Command::ReassignOwned { from: named(from, session), to: resolve(to, session) }
        }
    })
}

pub(super) fn resolve(role: &RoleName, session: &Session) -> String {
    match role {
        RoleName::Named(name) => name.clone(),
        RoleName::CurrentUser => session.current_user().to_owned(),
        RoleName::SessionUser => session.session_user().to_owned(),
    }
}

/// Runs a statement about roles. `tag` names it in a refusal.
pub(super) async fn run(
    session: &mut Session,
    statement: &RoleStatement,
    tag: &str,
) -> Result<(), Error> {
    let command = command_of(session, statement).await?;
    let rights = session.rights(&session.engine.catalog.image())?;
    rights.check(right_of_command(&command, &rights), Object::Statement(tag))?;
    if let Command::DropRole { names, .. } = &command
        && names.iter().any(|name| name == rights.name() || *name == session.user)
    {
        return Err(Error::of("55006", "current user cannot be dropped"));
    }
    if let Outcome::Roles { notices, .. } = session.propose(command).await? {
        for Notice { warning, text } in notices {
            session.notice(if warning { "WARNING" } else { "NOTICE" }, "00000", text);
        }
    }
    Ok(())
}

/// Converts attributes to changes of the catalog.
async fn changes(
    session: &mut Session,
    attributes: &[Attribute],
) -> Result<Vec<RoleChange>, Error> {
    let mut changes = Vec::with_capacity(attributes.len());
    for attribute in attributes {
        changes.push(match attribute {
            Attribute::Superuser(superuser) => RoleChange::Superuser(*superuser),
            Attribute::Login(login) => RoleChange::Login(*login),
            Attribute::Password(None) => RoleChange::Password(None),
            Attribute::Password(Some(password)) => {
                RoleChange::Password(verifier(session, password).await?)
            }
            Attribute::ValidUntil(text) => RoleChange::ValidUntil(until(session, text)?),
            Attribute::ConnectionLimit(limit) => RoleChange::ConnectionLimit(*limit),
        });
    }
    Ok(changes)
}

/// Returns the verifier to store for a password; `None` for an empty one, with which nobody can log in.
async fn verifier(
    session: &mut Session,
    Password(text): &Password,
) -> Result<Option<Verifier>, Error> {
    if text.is_empty() {
        let message = "empty string is not a valid password, clearing password";
        session.notice("NOTICE", "00000", message);
        return Ok(None);
    }
    if let Some(ready) = Verifier::parse(text) {
        return Ok(Some(ready));
    }
    let (prefix, length) = MD5;
    let hash = text.strip_prefix(prefix).filter(|_| text.len() == length);
    if hash.is_some_and(|hash| hash.bytes().all(|byte| byte.is_ascii_hexdigit())) {
        return Err(Error::unsupported("a password stored as MD5")
            .with_hint("Give the password itself, or its SCRAM-SHA-256 verifier."));
    }
    let text = text.clone();
    let hashed = blocking(move || Ok(ScramVerifier::from_password(&text, &random_bytes())));
    Ok(Some(Verifier::from(&hashed.await?)))
}

/// Reads the end of a role's validity in microseconds since the Unix epoch; `None` for no end.
fn until(session: &Session, text: &str) -> Result<Option<i64>, Error> {
    if text.trim().eq_ignore_ascii_case("infinity") {
        return Ok(None);
    }
    let parsed = datetime_parse::parse_timestamptz(text, session.settings.text_style());
    parsed.map(Some).map_err(|_| {
        let message = "invalid input syntax for type timestamp with time zone";
        Error::of("22007", format_args!("{message}: \"{text}\""))
    })
}

#[cfg(test)]
mod tests {
    use hypertide_sql::parser::role::PREDEFINED_ROLES;

    use super::*;

    #[test]
    fn the_parser_knows_all_privileges() {
        assert_eq!(Privilege::ALL.map(Privilege::name), PREDEFINED_ROLES);
    }
}
