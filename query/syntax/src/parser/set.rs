//! Parses SET, RESET, SHOW and DISCARD.

use sqlparser::{ast::ObjectName, parser::Parser, tokenizer::Token};

use super::{
    statement::Statement,
    syntax::syntax_error,
    tokens::{expect, is_word, unexpected, word},
};
use crate::{
    Error,
    pg_types::{
        calendar::SECOND_MICROS,
        interval::parse_interval,
        time_zone::{Zone, parse_offset},
    },
};

/// Setting with the current user.
pub const ROLE: &str = "role";
/// Setting with the session user.
pub const AUTHORIZATION: &str = "session_authorization";

/// Lifetime of a setting's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingScope {
    /// Until the session ends.
    Session,
    /// Until the transaction block ends.
    Local,
}

/// Effect of a SET statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Set {
    /// Sets a setting; without a value, resets it to its default.
    Value(String, Option<String>, SettingScope),
    /// Sets several settings at once, such as the modes of a transaction.
    Values(Vec<(&'static str, String)>, SettingScope),
    /// Imports the snapshot with this name, which another transaction exported.
    Snapshot(String),
    /// Sets the time at which constraints are checked.
    Constraints {
        /// The constraints; empty for ALL.
        names: Vec<ObjectName>,
        /// True for DEFERRED, false for IMMEDIATE.
        is_deferred: bool,
    },
    /// Accepted, but without effect.
    Nothing,
}

/// Parses SET.
pub(super) fn parse_set(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    parser.next_token();
    let session = word(parser, "session");
    if session && word(parser, "characteristics") {
        expect(parser, "as", sql)?;
        expect(parser, "transaction", sql)?;
        return Ok(Statement::Set(Set::Values(
            modes(parser, sql, "default_transaction")?,
            SettingScope::Session,
        )));
    }
    if session && word(parser, "authorization") {
        return role(parser, sql, AUTHORIZATION, SettingScope::Session);
    }
    let scope =
        if !session && word(parser, "local") { SettingScope::Local } else { SettingScope::Session };
    if word(parser, "session") {
        expect(parser, "authorization", sql)?;
        return role(parser, sql, AUTHORIZATION, scope);
    }
    if word(parser, "transaction") {
        if word(parser, "snapshot") {
            return Ok(Statement::Set(Set::Snapshot(text_token(parser, sql)?)));
        }
        return Ok(Statement::Set(Set::Values(
            modes(parser, sql, "transaction")?,
            SettingScope::Local,
        )));
    }
    if word(parser, "role") {
        if !parser.consume_token(&Token::Eq) {
            word(parser, "to");
        }
        return role(parser, sql, ROLE, scope);
    }
    // The name of a custom setting has a period.
    if parser.peek_nth_token_ref(1).token != Token::Period && word(parser, "constraints") {
        return constraints(parser, sql);
    }
    let name = if word(parser, "time") {
        expect(parser, "zone", sql)?;
        "timezone".to_owned()
    } else if matches!(parser.peek_nth_token_ref(1).token, Token::SingleQuotedString(_))
        && word(parser, "schema")
    {
        "search_path".to_owned()
    } else if word(parser, "names") {
        "client_encoding".to_owned()
    } else {
        let name = setting_name(parser, sql)?;
        if !parser.consume_token(&Token::Eq) && !word(parser, "to") {
            return Err(unexpected(parser, sql));
        }
        name
    };
    let value = value(parser, sql, &name)?;
    Ok(Statement::Set(Set::Value(name, value, scope)))
}

/// Parses the rest of SET CONSTRAINTS.
fn constraints(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    let names = match word(parser, "all") {
        true => Ok(Vec::new()),
        false => parser.parse_comma_separated(|parser| parser.parse_object_name(false)),
    };
    let names = names.map_err(|error| syntax_error(&error, sql))?;
    let is_deferred = word(parser, "deferred");
    if !is_deferred {
        expect(parser, "immediate", sql)?;
    }
    Ok(Statement::Set(Set::Constraints { names, is_deferred }))
}

/// Parses the name of a role; DEFAULT stands for the role of the login.
fn role(
    parser: &mut Parser<'_>,
    sql: &str,
    setting: &str,
    scope: SettingScope,
) -> Result<Statement, Error> {
    let name = match parser.peek_token().token {
        Token::Word(word) => {
            parser.next_token();
            match word.quote_style {
                Some(_) => Some(word.value),
                None => Some(word.value.to_ascii_lowercase()).filter(|name| name != "default"),
            }
        }
        _ => Some(text_token(parser, sql)?),
    };
    Ok(Statement::Set(Set::Value(setting.to_owned(), name, scope)))
}

/// Modes of a transaction, as names and values of settings.
pub type TransactionModes = Vec<(&'static str, String)>;

/// Parses BEGIN or START TRANSACTION.
pub(super) fn parse_begin(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    if is_word(&parser.next_token().token, "start") {
        expect(parser, "transaction", sql)?;
        return modes(parser, sql, "transaction").map(Statement::StartTransaction);
    }
    if !word(parser, "transaction") {
        word(parser, "work");
    }
    modes(parser, sql, "transaction").map(Statement::Begin)
}

/// Parses transaction modes, with or without commas: `ISOLATION LEVEL …`, `READ ONLY`, `READ WRITE`, `[NOT]
/// DEFERRABLE`.
fn modes(parser: &mut Parser<'_>, sql: &str, prefix: &str) -> Result<TransactionModes, Error> {
    let default = prefix == "default_transaction";
    let name = |own: &'static str, of_default: &'static str| if default { of_default } else { own };
    let deferrable = name("transaction_deferrable", "default_transaction_deferrable");
    let mut values = Vec::new();
    loop {
        if word(parser, "isolation") {
            expect(parser, "level", sql)?;
            let level = isolation(parser, sql)?;
            values.push((name("transaction_isolation", "default_transaction_isolation"), level));
        } else if word(parser, "read") {
            let only = word(parser, "only");
            if !only {
                expect(parser, "write", sql)?;
            }
            let value = if only { "on" } else { "off" }.to_owned();
            values.push((name("transaction_read_only", "default_transaction_read_only"), value));
        } else if word(parser, "not") {
            expect(parser, "deferrable", sql)?;
            values.push((deferrable, "off".to_owned()));
        } else if word(parser, "deferrable") {
            values.push((deferrable, "on".to_owned()));
        } else {
            return Ok(values);
        }
        let _ = parser.consume_token(&Token::Comma);
    }
}

fn isolation(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    for (words, level) in [
        (&["serializable"][..], "serializable"),
        (&["repeatable", "read"], "repeatable read"),
        (&["read", "committed"], "read committed"),
        (&["read", "uncommitted"], "read uncommitted"),
    ] {
        let mut ahead = words.iter().enumerate();
        if ahead.all(|(at, word)| is_word(&parser.peek_nth_token(at).token, word)) {
            words.iter().for_each(|_| {
                parser.next_token();
            });
            return Ok(level.to_owned());
        }
    }
    Err(unexpected(parser, sql))
}

/// Parses values separated by commas and joins them as SHOW prints them; `None` for DEFAULT.
fn value(parser: &mut Parser<'_>, sql: &str, name: &str) -> Result<Option<String>, Error> {
    if word(parser, "default") {
        return Ok(None);
    }
    if name == "timezone" && word(parser, "local") {
        return Ok(None);
    }
    let mut values: Vec<String> = Vec::new();
    loop {
        values.push(one_value(parser, sql, name)?);
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    Ok(Some(values.join(", ")))
}

fn one_value(parser: &mut Parser<'_>, sql: &str, name: &str) -> Result<String, Error> {
    if name == "timezone" && word(parser, "interval") {
        let text = text_token(parser, sql)?;
        while parser.peek_token().token != Token::EOF
            && parser.peek_token().token != Token::SemiColon
        {
            parser.next_token();
        }
        return zone_of_interval(&text);
    }
    let negative = parser.consume_token(&Token::Minus);
    let positive = !negative && parser.consume_token(&Token::Plus);
    let token = parser.peek_token().token;
    let text = match token {
        Token::Number(digits, _) => {
            let sign = if negative { "-" } else { "" };
            format!("{sign}{digits}")
        }
        _ if negative || positive => return Err(unexpected(parser, sql)),
        Token::Word(word) => match word.quote_style {
            Some(_) if name == "search_path" => format!("\"{}\"", word.value),
            _ => word.value,
        },
        _ => return text_token(parser, sql),
    };
    parser.next_token();
    Ok(text)
}

/// Returns the value of `timezone` for an interval east of UTC.
fn zone_of_interval(text: &str) -> Result<String, Error> {
    let seconds = parse_offset(text).ok().or_else(|| {
        let interval =
            parse_interval(text, -1).ok().filter(|own| (own.months, own.days) == (0, 0))?;
        i32::try_from(interval.micros / SECOND_MICROS).ok().filter(|seconds| *seconds > i32::MIN)
    });
    seconds.map(Zone::setting_for_offset).ok_or_else(|| {
        Error::of("22023", format_args!("invalid value for parameter \"TimeZone\": \"{text}\""))
    })
}

fn text_token(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    let text = match parser.peek_token().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
        _ => return Err(unexpected(parser, sql)),
    };
    parser.next_token();
    Ok(text)
}

/// Parses the name of a setting, which may contain dots.
pub(super) fn setting_name(parser: &mut Parser<'_>, sql: &str) -> Result<String, Error> {
    let mut name = String::new();
    loop {
        match parser.peek_token().token {
            Token::Word(word) => name.push_str(&word.value),
            _ => return Err(unexpected(parser, sql)),
        }
        parser.next_token();
        if !parser.consume_token(&Token::Period) {
            return Ok(name);
        }
        name.push('.');
    }
}

/// Parses RESET.
pub(super) fn parse_reset(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    parser.next_token();
    Ok(Statement::Reset(all_or_name(parser, sql)?))
}

/// Parses SHOW.
pub(super) fn parse_show(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    parser.next_token();
    Ok(Statement::Show(all_or_name(parser, sql)?))
}

fn all_or_name(parser: &mut Parser<'_>, sql: &str) -> Result<Option<String>, Error> {
    if word(parser, "all") {
        return Ok(None);
    }
    if word(parser, "time") {
        expect(parser, "zone", sql)?;
        return Ok(Some("TimeZone".to_owned()));
    }
    if word(parser, "session") {
        expect(parser, "authorization", sql)?;
        return Ok(Some("session_authorization".to_owned()));
    }
    if is_word(&parser.peek_token().token, "transaction")
        && is_word(&parser.peek_nth_token(1).token, "isolation")
    {
        parser.next_token();
        parser.next_token();
        expect(parser, "level", sql)?;
        return Ok(Some("transaction_isolation".to_owned()));
    }
    setting_name(parser, sql).map(Some)
}

/// Parses DISCARD.
pub(super) fn parse_discard(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    parser.next_token();
    if word(parser, "all") {
        return Ok(Statement::Discard);
    }
    if word(parser, "sequences") {
        return Ok(Statement::DiscardSequences);
    }
    if word(parser, "temp") || word(parser, "temporary") {
        return Ok(Statement::DiscardTemp);
    }
    if word(parser, "plans") {
        return Ok(Statement::Set(Set::Nothing));
    }
    Err(unexpected(parser, sql))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::parse;

    fn set(sql: &str) -> Set {
        match parse(sql, |_| false) {
            Ok(Statement::Set(set)) => set,
            other => panic!("{sql}: {other:?}"),
        }
    }

    #[test]
    fn forms_of_set() {
        let value =
            |name: &str, value: &str, scope| Set::Value(name.into(), Some(value.into()), scope);
        for (sql, expected) in [
            (
                "SET search_path TO \"Odd\", public",
                value("search_path", "\"Odd\", public", SettingScope::Session),
            ),
            (
                "set local statement_timeout = '5s'",
                value("statement_timeout", "5s", SettingScope::Local),
            ),
            (
                "SET SESSION extra_float_digits = -3;",
                value("extra_float_digits", "-3", SettingScope::Session),
            ),
            (
                "SET TIME ZONE 'Europe/Paris'",
                value("timezone", "Europe/Paris", SettingScope::Session),
            ),
            ("SET TIME ZONE -5.5", value("timezone", "-5.5", SettingScope::Session)),
            (
                "SET TIME ZONE INTERVAL '+02:00' HOUR TO MINUTE",
                value("timezone", "<+02>-02", SettingScope::Session),
            ),
            (
                "SET hypertide.enable_pushdown = off",
                value("hypertide.enable_pushdown", "off", SettingScope::Session),
            ),
            ("SET TRANSACTION SNAPSHOT '17'", Set::Snapshot("17".into())),
            ("SET NAMES 'UTF8'", value("client_encoding", "UTF8", SettingScope::Session)),
            ("SET timezone TO DEFAULT", Set::Value("timezone".into(), None, SettingScope::Session)),
            ("SET ROLE Ann", value("role", "ann", SettingScope::Session)),
            ("SET LOCAL ROLE 'Ann'", value("role", "Ann", SettingScope::Local)),
            ("SET role TO \"Ann\"", value("role", "Ann", SettingScope::Session)),
            (
                "SET CONSTRAINTS ALL IMMEDIATE",
                Set::Constraints { names: Vec::new(), is_deferred: false },
            ),
            ("SET ROLE NONE", value("role", "none", SettingScope::Session)),
            (
                "SET SESSION AUTHORIZATION ann",
                value("session_authorization", "ann", SettingScope::Session),
            ),
            (
                "SET LOCAL SESSION AUTHORIZATION DEFAULT",
                Set::Value("session_authorization".into(), None, SettingScope::Local),
            ),
        ] {
            assert_eq!(set(sql), expected, "{sql}");
        }
        let modes = set(
            "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY",
        );
        let expected = vec![
            ("default_transaction_isolation", "repeatable read".to_owned()),
            ("default_transaction_read_only", "on".to_owned()),
        ];
        assert_eq!(modes, Set::Values(expected, SettingScope::Session));
    }

    #[test]
    fn faults_are_syntax_errors() {
        for sql in ["SET", "SET x", "SET x =", "SET x = 1 2", "RESET", "DISCARD x", "SHOW a b"] {
            assert_eq!(parse(sql, |_| false).expect_err(sql).state.0, "42601", "{sql}");
        }
    }
}
