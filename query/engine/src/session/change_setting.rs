//! Changes settings of a session, for SET and `set_config`.

use hypertide_runtime::{
    Error, TransactionStatus,
    settings::{JOBS_STOPPED, is_of_transaction, is_without_effect},
};
use hypertide_sql::{parser::set::SettingScope, pg_types::time_zone::parse_offset};

use super::{
    roles::{check_becoming, follow_authorization},
    write_id::WRITE_ID,
};
use crate::Session;

/// Changes a setting and returns its new value. Outside a transaction block, a value for the transaction is checked, but
/// ends at once.
pub fn set_one(
    session: &mut Session,
    (name, value): (&str, Option<&str>),
    scope: SettingScope,
) -> Result<String, Error> {
    let scope = if is_of_transaction(name) { SettingScope::Local } else { scope };
    session.check_role_change(name)?;
    session.check_attached("a change of a setting")?;
    let mut changed = session.settings.clone();
    match (value, scope) {
        (Some(value), _) => {
            check_isolation(session, name, value)?;
            check_becoming(session, name, value)?;
            changed.set(name, value, scope)?;
            warn_of_posix_sign(session, name, value);
            warn_of_locale(session, name, value);
            if name.eq_ignore_ascii_case(JOBS_STOPPED) {
                session.notice("NOTICE", "00000", format_args!("no jobs start in a database that has \"{name}\" on; the value of a session has no effect"));
            }
            if is_without_effect(name) {
                session.notice(
                    "NOTICE",
                    "00000",
                    format!("parameter \"{name}\" has no effect in Hypertide"),
                );
            }
        }
        (None, SettingScope::Local) => changed.reset_local(name)?,
        (None, SettingScope::Session) => changed.reset(name)?,
    }
    follow_authorization(&mut changed, name, scope)?;
    let shown = changed.show(name)?.to_owned();
    if scope == SettingScope::Session || session.status() != TransactionStatus::Idle {
        session.settings = changed;
    }
    if name.eq_ignore_ascii_case(WRITE_ID) {
        session.removals_hash = 0;
    }
    Ok(shown)
}

/// Runs `set_config`.
pub(crate) fn call_set_config(
    session: &mut Session,
    name: Option<&str>,
    value: Option<&str>,
    is_local: Option<bool>,
) -> Result<String, Error> {
    let name = name.ok_or_else(|| Error::of("22004", "SET requires parameter name"))?;
    let scope = if is_local == Some(true) { SettingScope::Local } else { SettingScope::Session };
    set_one(session, (name, value), scope)
}

/// Warns of a time zone such as `+02:00`, whose sign means the opposite of that in a timestamp.
fn warn_of_posix_sign(session: &mut Session, name: &str, value: &str) {
    let is_offset = || value.contains(':') && parse_offset(value).is_ok_and(|seconds| seconds != 0);
    if name.eq_ignore_ascii_case("timezone") && is_offset() {
        let message = format!(
            "time zone \"{value}\" counts hours west of UTC; SET TIME ZONE INTERVAL '{value}' counts east"
        );
        session.notice("WARNING", "01000", message);
    }
}

/// Warns of a locale in which PostgreSQL would read or write other texts than in `C`.
pub(super) fn warn_of_locale(session: &Session, name: &str, value: &str) {
    let locale = value.split_once('.').map_or(value, |(locale, _)| locale);
    let is_english = matches!(locale, "en_US" | "en_GB");
    let patterns = match name.to_ascii_lowercase().as_str() {
        _ if matches!(locale, "" | "C" | "POSIX") => return,
        "lc_time" if !is_english => "the prefix TM",
        "lc_numeric" if !is_english => "the patterns D and G",
        "lc_monetary" => "the pattern L",
        _ => return,
    };
    session.waiter.warn_once(format!(
        "{name} \"{value}\" has no effect: formatting functions use the locale \"C\" for {patterns}"
    ));
}

/// Refuses to change the isolation level after the first query of a transaction, which has fixed the snapshot.
fn check_isolation(session: &Session, name: &str, value: &str) -> Result<(), Error> {
    let kept = session.settings.get(name).is_some_and(|old| old.eq_ignore_ascii_case(value));
    if session.block.settled_view().is_some()
        && name.eq_ignore_ascii_case("transaction_isolation")
        && !kept
    {
        let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
        return Err(Error::of("25001", message));
    }
    Ok(())
}
