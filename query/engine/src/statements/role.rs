//! Statements about roles, their memberships, their settings, their objects and their privileges.
//!
//! A password is turned into its SCRAM verifier here, on the access node that takes the statement. The catalog, the
//! other nodes and the backups know only the verifier.

mod grant;
pub(super) mod named_relations;
pub(super) mod named_types;

use hypertide_meta::catalog::{
    AccessChange, Command, DATABASE_OWNER, MembershipChange, Notice, Outcome, Privilege, Reject,
    RoleChange, RoleFlag, SettingsTarget, Verifier,
};
use hypertide_proto::{scram::ScramVerifier, tls::random_bytes, version::ClusterVersion};
use hypertide_runtime::{Error, Settings, settings::is_of_transaction};
use hypertide_sql::{
    parser::{
        role::{
            Attribute, GrantMembership, LoginSetting, Password, RoleName, RoleStatement,
            SettingAction, without_password,
        },
        set::{AUTHORIZATION, SettingScope},
    },
    pg_types::datetime_parse,
};
use hypertide_write::writer::blocking;

use super::transaction::AtomicStatement;
use crate::{Session, ddl::objects::drop_owned, session::write_id::WRITE_ID};

/// Prefix of passwords that PostgreSQL stored before SCRAM, and the length with the hash.
const MD5: (&str, usize) = ("md5", 35);

/// Logs a statement about roles that has succeeded. Its transaction block may still roll it back.
pub(super) fn log_change(session: &Session, sql: &str) {
    let in_block = session.status() != hypertide_runtime::TransactionStatus::Idle;
    tracing::info!(by = session.login.user, in_block, "{}", without_password(sql.trim()));
}

/// Runs a statement about roles.
pub(super) async fn run(session: &mut Session, statement: &RoleStatement) -> Result<(), Error> {
    // Another access node may just have changed the roles.
    let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
    let command = match statement {
        RoleStatement::Create { name, if_not_exists: true, .. }
            if image.catalog.role_id(name).is_some() =>
        {
            session.notice(
                "NOTICE",
                "42710",
                format!("{}, skipping", Reject::RoleExists(name.clone())),
            );
            return Ok(());
        }
        RoleStatement::Create { name, attributes, memberships, .. } => {
            return Box::pin(create(session, name, attributes, memberships)).await;
        }
        RoleStatement::Alter { role, attributes } => {
            let changes = changes(session, attributes).await?;
            Command::AlterRole { name: resolve(role, session), changes }
        }
        RoleStatement::Drop { roles, if_exists } => {
            let names = resolve_all(roles, session);
            let is_own = names.iter().any(|name| {
                [session.current_user(), session.session_user(), &session.login.user]
                    .contains(&name.as_str())
            });
            let command = Command::DropRole { names, if_exists: *if_exists };
            if is_own {
                session.rights(&image)?.check_command(&command)?;
                return Err(Error::of("55006", "current user cannot be dropped"));
            }
            command
        }
        RoleStatement::Membership(membership) => membership_command(session, membership)?,
        RoleStatement::Privileges(grant) => {
            return Box::pin(grant::run(session, &image, grant)).await;
        }
        RoleStatement::Setting(setting) => setting_command(session, setting)?,
        RoleStatement::DropOwned { roles, cascade } => {
            let roles = resolve_all(roles, session);
            return Box::pin(drop_owned::run(session, &roles, *cascade)).await;
        }
        RoleStatement::Reassign { from, to } => {
            Command::ReassignOwned { from: resolve_all(from, session), to: resolve(to, session) }
        }
    };
    propose(session, command, "00000").await
}

async fn create(
    session: &mut Session,
    name: &str,
    attributes: &[Attribute],
    memberships: &[GrantMembership],
) -> Result<(), Error> {
    let mut changes = changes(session, attributes).await?;
    // A new role has no flags. Without them, every cluster version has the command.
    changes.retain(|change| !matches!(change, RoleChange::Flag(_, false)));
    let statement = AtomicStatement::begin(session, !memberships.is_empty());
    let result = async {
        session.propose(Command::CreateRole { name: name.to_owned(), changes }).await?;
        for membership in memberships {
            let command = membership_command(session, membership)?;
            propose(session, command, "00000").await?;
        }
        Ok(())
    };
    let result = result.await;
    statement.end(session, result).await
}

fn membership_command(session: &Session, statement: &GrantMembership) -> Result<Command, Error> {
    let GrantMembership { is_grant, admin_option, .. } = *statement;
    let groups = resolve_all(&statement.groups, session);
    let members = resolve_all(&statement.members, session);
    if let Some(other) = groups.iter().find(|name| {
        name.starts_with("pg_") && *name != DATABASE_OWNER && Privilege::named(name).is_none()
    }) {
        let names = Privilege::ALL.map(Privilege::name).join(", ");
        return Err(Error::unsupported(format_args!("the predefined role \"{other}\""))
            .with_hint(format_args!("Roles can be members of {names}.")));
    }
    if !admin_option
        && session.engine.catalog.image().catalog.cluster_version() < ClusterVersion::DATABASES
        && let Some(privileges) = groups.iter().map(|name| Privilege::named(name)).collect()
    {
        return Ok(Command::GrantPrivileges { roles: members, privileges, grant: is_grant });
    }
    let grantor = resolve(statement.grantor.as_ref().unwrap_or(&RoleName::CurrentUser), session);
    Ok(access_command(AccessChange::Membership(MembershipChange {
        groups,
        members,
        is_grant,
        admin_option,
        grantor,
    })))
}

/// Returns the name and the value of a setting that is stored with a `holder`, after checking them.
pub(crate) fn stored_setting(
    session: &Session,
    action: &SettingAction,
    holder: &str,
) -> Result<(Option<String>, Option<String>), Error> {
    let (name, value) = match action {
        SettingAction::Set(name, value) => (Some(name), Some(value.clone())),
        SettingAction::FromCurrent(name) => {
            (Some(name), Some(session.settings.show(name)?.to_owned()))
        }
        SettingAction::Reset(name) => (name.as_ref(), None),
    };
    let name = name.map(|name| Settings::shown_name(&name.to_ascii_lowercase()));
    if let Some((name, value)) = name.as_deref().zip(value.as_deref()) {
        if is_of_transaction(name) || [WRITE_ID, AUTHORIZATION].contains(&name) {
            return Err(Error::unsupported(format_args!(
                "the parameter \"{name}\" as a default of a {holder}"
            )));
        }
        session.check_may_set(name)?;
        check_default_value(name, value, holder)?;
    }
    Ok((name, value))
}

/// Refuses a value that a `holder` cannot give to a setting. Backups and dumps rely on standard literals in a new session.
pub(crate) fn check_default_value(name: &str, value: &str, holder: &str) -> Result<(), Error> {
    let mut trial = Settings::default();
    trial.set(name, value, SettingScope::Session)?;
    match trial.on("standard_conforming_strings") {
        true => Ok(()),
        false => Err(Error::unsupported(format_args!("{name} = off as a default of a {holder}"))),
    }
}

fn setting_command(session: &Session, setting: &LoginSetting) -> Result<Command, Error> {
    let (name, value) = stored_setting(session, &setting.action, "role")?;
    let image = session.engine.catalog.image();
    let database = setting
        .database
        .as_ref()
        .map(|name| grant::find_database(&image.catalog, name))
        .transpose()?;
    let role = setting.role.as_ref().map(|role| resolve(role, session));
    if role.is_none() && database.is_some() {
        return Err(
            Error::unsupported("ALTER ROLE ALL IN DATABASE").with_hint("Use ALTER DATABASE … SET.")
        );
    }
    Ok(access_command(AccessChange::Settings {
        target: SettingsTarget { role, database },
        name,
        value,
    }))
}

fn access_command(change: AccessChange) -> Command {
    Command::ChangeAccess(Box::new(change))
}

/// Proposes a command, and passes on its notices with this SQLSTATE.
async fn propose(
    session: &mut Session,
    command: Command,
    state: &'static str,
) -> Result<(), Error> {
    if let Outcome::Roles { notices, .. } = session.propose(command).await? {
        for Notice { warning, text } in notices {
            session.notice(if warning { "WARNING" } else { "NOTICE" }, state, text);
        }
    }
    Ok(())
}

fn resolve_all(roles: &[RoleName], session: &Session) -> Vec<String> {
    roles.iter().map(|role| resolve(role, session)).collect()
}

pub(crate) fn resolve(role: &RoleName, session: &Session) -> String {
    match role {
        RoleName::Named(name) => name.clone(),
        RoleName::CurrentUser => session.current_user().to_owned(),
        RoleName::SessionUser => session.session_user().to_owned(),
    }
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
            Attribute::Inherit(inherits) => RoleChange::Flag(RoleFlag::NoInherit, !inherits),
            Attribute::CreateDb(is_set) => RoleChange::Flag(RoleFlag::CreateDb, *is_set),
            Attribute::CreateRole(is_set) => RoleChange::Flag(RoleFlag::CreateRole, *is_set),
            Attribute::Replication(is_set) => RoleChange::Flag(RoleFlag::Replication, *is_set),
            Attribute::BypassRls(is_set) => RoleChange::Flag(RoleFlag::BypassRls, *is_set),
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
