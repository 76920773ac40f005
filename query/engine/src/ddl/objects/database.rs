//! CREATE, ALTER and DROP DATABASE, and COMMENT ON DATABASE.

use std::time::{Duration, Instant};

use hypertide_meta::{
    Image,
    catalog::{Command, Database, DatabaseChange, DatabaseOption, Outcome},
};
use hypertide_runtime::{
    Error, Settings,
    access::{Object, Right},
    backends::{BackendReport, BackendSignal},
    settings::is_of_transaction,
};
use hypertide_sql::{
    parser::{
        definition::object::database::{
            DatabaseAction, DatabaseAlteration, DatabaseStatement, GivenOption,
        },
        role::SettingAction,
    },
    pg_types::boolean::parse_bool,
};
use hypertide_write::waits::survey::SessionQuestion;

use super::note;
use crate::{
    Session,
    admin::chunks::tell_dropped,
    session::{
        database::find_database,
        roles::{AUTHORIZATION, ROLE},
        write_id::WRITE_ID,
    },
    statements::role,
};

/// Time for which a statement waits for the sessions of a database to end. Their clients may have closed them already.
const SESSIONS_WAIT: Duration = Duration::from_secs(2);
/// The same with FORCE. A session ends only after its running commit.
const FORCED_SESSIONS_WAIT: Duration = Duration::from_secs(30);
const SESSIONS_POLL: Duration = Duration::from_millis(50);

/// Runs the statement.
pub(crate) async fn run(session: &mut Session, statement: &DatabaseStatement) -> Result<(), Error> {
    let DatabaseStatement { name, action } = statement;
    if session.block.is_explicit() && !matches!(action, DatabaseAction::Alter(_)) {
        let message = format_args!("{} cannot run inside a transaction block", statement.tag());
        return Err(Error::of("25001", message));
    }
    let image = session.fresh_snapshot().await?.image;
    let rights = session.rights(&image)?;
    let owned = || {
        let database = find_database(&image, name)?;
        rights.check(Right::Own, Object::Database(name)).map(|()| database)
    };
    let change = match action {
        DatabaseAction::Create(options) => creation(session, &image, name, options)?,
        DatabaseAction::Alter(alteration) => {
            let database = owned()?;
            DatabaseChange::Alter(
                database.id,
                altered_options(session, database, alteration).await?,
            )
        }
        DatabaseAction::Drop { if_exists: true, .. } if find_database(&image, name).is_err() => {
            note(session, format_args!("database \"{name}\" does not exist, skipping"));
            return Ok(());
        }
        DatabaseAction::Drop { force, .. } => {
            let database = owned()?;
            if database.is_template {
                return Err(Error::of("42809", "cannot drop a template database"));
            }
            if database.id == image.catalog.database_id() {
                return Err(Error::of("55006", "cannot drop the currently open database"));
            }
            await_unused(session, database, *force).await?;
            DatabaseChange::Drop(database.id)
        }
    };
    let outcome = session.propose(Command::ChangeDatabase(Box::new(change))).await?;
    if let Outcome::Dropped(chunks) = outcome {
        tell_dropped(session, chunks);
    }
    Ok(())
}

fn creation(
    session: &mut Session,
    image: &Image,
    name: &str,
    given: &[GivenOption],
) -> Result<DatabaseChange, Error> {
    let mut owner = session.current_user().to_owned();
    let mut template = "template1";
    let mut options = Vec::new();
    for (option, value) in given {
        match (option.as_str(), value.as_deref()) {
            ("owner", value) => owner = value.map_or(owner, str::to_owned),
            ("template", value) => template = value.unwrap_or(template),
            ("encoding", value) => value.map_or(Ok(()), check_encoding)?,
            (
                "locale" | "lc_collate" | "lc_ctype" | "icu_locale" | "builtin_locale"
                | "icu_rules" | "locale_provider" | "collation_version",
                value,
            ) => warn_of_locale(session, option, value),
            // Both strategies copy an empty template alike.
            ("strategy", value) => match value.map(str::to_ascii_lowercase).as_deref() {
                None | Some("wal_log" | "file_copy") => {}
                Some(other) => {
                    let message = format_args!("invalid create database strategy \"{other}\"");
                    return Err(Error::of("22023", message));
                }
            },
            ("oid", _) => return Err(Error::unsupported("CREATE DATABASE … OID")),
            (_, value) => options.extend(read_option(option, value)?),
        }
    }
    let missing =
        || Error::of("3D000", format_args!("template database \"{template}\" does not exist"));
    let template = image.catalog.database_named(template).ok_or_else(missing)?.id;
    Ok(DatabaseChange::Create { name: name.to_owned(), owner, template, options })
}

fn check_encoding(name: &str) -> Result<(), Error> {
    match name.to_ascii_lowercase().replace(['-', '_'], "").as_str() {
        "utf8" | "unicode" | "6" => Ok(()),
        _ => Err(Error::unsupported(format_args!("a database with encoding \"{name}\""))
            .with_hint("Use UTF8. Clients can choose another client_encoding.")),
    }
}

fn warn_of_locale(session: &mut Session, option: &str, value: Option<&str>) {
    const BYTEWISE: [&str; 6] = ["c", "posix", "c.utf-8", "c.utf8", "libc", "builtin"];
    if let Some(value) = value.filter(|value| !BYTEWISE.contains(&&*value.to_ascii_lowercase())) {
        let message =
            format!("{option} \"{value}\" has no effect: every database has the locale \"C\"");
        session.notice("WARNING", "01000", message);
    }
}

/// Reads an option of both CREATE and ALTER; `None` if it changes nothing.
fn read_option(name: &str, value: Option<&str>) -> Result<Option<DatabaseOption>, Error> {
    let flag = |default| {
        let invalid = || Error::of("42601", format_args!("{name} requires a Boolean value"));
        value.map_or(Some(default), parse_bool).ok_or_else(invalid)
    };
    Ok(Some(match (name, value) {
        ("allow_connections", _) => DatabaseOption::AllowsConnections(flag(true)?),
        ("is_template", _) => DatabaseOption::IsTemplate(flag(false)?),
        ("connection_limit", None | Some("-1")) => DatabaseOption::ConnectionLimit(None),
        ("connection_limit", Some(text)) => {
            let limit = text.parse::<i32>().ok().and_then(|limit| limit.try_into().ok());
            let invalid = || Error::of("22023", format_args!("invalid connection limit: {text}"));
            DatabaseOption::ConnectionLimit(Some(limit.ok_or_else(invalid)?))
        }
        ("tablespace", None | Some("pg_default")) => return Ok(None),
        ("tablespace", Some(other)) => {
            return Err(Error::of("42704", format_args!("tablespace \"{other}\" does not exist")));
        }
        _ => return Err(Error::of("42601", format_args!("option \"{name}\" not recognized"))),
    }))
}

async fn altered_options(
    session: &Session,
    database: &Database,
    alteration: &DatabaseAlteration,
) -> Result<Vec<DatabaseOption>, Error> {
    Ok(vec![match alteration {
        DatabaseAlteration::Options(given) => {
            let read = given.iter().map(|(name, value)| read_option(name, value.as_deref()));
            return read.filter_map(Result::transpose).collect();
        }
        DatabaseAlteration::Rename(to) => {
            if database.id == session.engine.scope().database {
                return Err(Error::of("0A000", "current database cannot be renamed"));
            }
            await_unused(session, database, false).await?;
            DatabaseOption::Name(to.clone())
        }
        DatabaseAlteration::Owner(owner) => DatabaseOption::Owner(role::resolve(owner, session)),
        DatabaseAlteration::Setting(action) => read_setting(session, action)?,
        DatabaseAlteration::Comment(text) => DatabaseOption::Comment(text.clone()),
    }])
}

fn read_setting(session: &Session, action: &SettingAction) -> Result<DatabaseOption, Error> {
    let (name, value) = match action {
        SettingAction::Set(name, value) => (name, Some(value.as_str())),
        SettingAction::FromCurrent(name) => (name, Some(session.settings.show(name)?)),
        SettingAction::Reset(Some(name)) => (name, None),
        SettingAction::Reset(None) => return Ok(DatabaseOption::NoSettings),
    };
    let name = name.to_ascii_lowercase();
    if [ROLE, AUTHORIZATION, WRITE_ID].contains(&name.as_str()) || is_of_transaction(&name) {
        return Err(Error::unsupported(format_args!("parameter \"{name}\" for a database")));
    }
    session.check_may_set(&name)?;
    match value {
        Some(value) => role::check_default_value(&name, value, "database")?,
        None => session.settings.clone().reset(&name)?,
    }
    Ok(DatabaseOption::Setting(Settings::shown_name(&name), value.map(str::to_owned)))
}

/// Waits until a database that is to lose its name has no clients; `force` ends them. A client that logs in afterwards, or
/// whose access node does not respond, loses its session with its first statement in a dropped database.
async fn await_unused(session: &Session, database: &Database, force: bool) -> Result<(), Error> {
    database.check_removable()?;
    let deadline = Instant::now() + if force { FORCED_SESSIONS_WAIT } else { SESSIONS_WAIT };
    loop {
        let survey =
            session.engine.waits.survey_for(&session.waiter, SessionQuestion::Activity).await;
        let mut users: Vec<_> =
            survey.reports.into_values().flat_map(|node| node.backends).collect();
        users.retain(|backend| backend.activity.database == Some(database.id));
        if users.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message =
                format!("database \"{}\" is being accessed by other users", database.name);
            return Err(Error::of("55006", message).with_detail(match users.len() {
                1 => "There is 1 other session using the database.".to_owned(),
                many => format!("There are {many} other sessions using the database."),
            }));
        }
        if force {
            terminate_all(session, &users).await?;
        }
        tokio::time::sleep(SESSIONS_POLL).await;
    }
}

async fn terminate_all(session: &Session, backends: &[BackendReport]) -> Result<(), Error> {
    let rights = session.rights(&session.engine.catalog.image())?;
    if !rights.is_superuser() && backends.iter().any(|backend| backend.role != rights.name()) {
        return Err(Error::of(
            "42501",
            "permission denied to terminate the session of another role",
        ));
    }
    for BackendReport { pid, role, .. } in backends {
        let waits = &session.engine.waits;
        waits.signal_backend(*pid, BackendSignal::Terminate, Some(role.clone())).await?;
    }
    Ok(())
}
