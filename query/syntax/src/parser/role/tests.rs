//! Tests of statements about roles that need no cluster; the others are in the script `roles`.

use super::*;
use crate::parser::{Statement, parse};

fn role(sql: &str) -> RoleStatement {
    match parse(sql, |_| false) {
        Ok(Statement::Role(statement)) => statement,
        other => panic!("{sql}: {other:?}"),
    }
}

#[test]
fn passwords_are_read_in_every_quotation_and_shown_in_none() {
    for quoted in ["'pa''ss'", "E'pa\\'ss'", "$$pa'ss$$", "$x$pa'ss$x$"] {
        let sql = format!("ALTER ROLE ann PASSWORD {quoted}");
        let statement = role(&sql);
        let password = Some(Password("pa'ss".to_owned()));
        let attributes = vec![Attribute::Password(password)];
        let role = RoleName::Named("ann".to_owned());
        assert_eq!(statement, RoleStatement::Alter { role, attributes }, "{sql}");
        assert!(!format!("{statement:?}").contains("pa"), "{statement:?}");
        assert_eq!(without_password(&sql), "ALTER ROLE ann PASSWORD <hidden>");
    }
}

#[test]
fn create_user_may_log_in() {
    let login = |sql: &str| match role(sql) {
        RoleStatement::Create { attributes, .. } => attributes.contains(&Attribute::Login(true)),
        other => panic!("{other:?}"),
    };
    assert!(login("CREATE USER ann") && login("CREATE ROLE ann LOGIN"));
    assert!(!login("CREATE ROLE ann") && !login("create user ann with nologin;"));
}

#[test]
fn other_statements_with_the_same_words_are_left_alone() {
    for sql in ["CREATE TABLE role (i int)", "DROP TABLE role", "SELECT 'create role'"] {
        use Statement::{CreateTable, Drop, Query};
        let parsed = parse(sql, |_| false);
        assert!(matches!(parsed, Ok(CreateTable(_) | Drop(..) | Query(_))), "{sql}");
    }
}

#[test]
fn no_error_repeats_a_quoted_text() {
    for sql in [
        "ALTER ROLE ann PASSWORD secret",
        "ALTER ROLE ann PASSWORD 'a' 'secret'",
        "ALTER ROLE ann 'secret'",
        "ALTER ROLE ann PASSWORD = 'secret'",
        "CREATE ROLE ann PASSWORD 'secret' $$secret$$",
        "ALTER ROLE 'secret'",
    ] {
        let error = parse(sql, |_| false).expect_err(sql);
        assert_eq!(error.state.0, "42601", "{sql}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}

#[test]
fn a_mistyped_password_is_hidden_too() {
    for password in ["\"secret\"", "secret"] {
        assert_eq!(
            without_password(&format!("alter user ann password {password}")),
            "alter user ann password <hidden>"
        );
    }
    for start in ["CREATE USER ann IDENTIFIED BY", "ALTER ROLE ann PASWORD"] {
        assert_eq!(without_password(&format!("{start} 'secret'")), format!("{start} <hidden>"));
    }
    for sql in [
        "SELECT password FROM t",
        "ALTER ROLE ann VALID UNTIL '2030-01-01'",
        "CREATE ROLE ann; SELECT 'a'",
    ] {
        assert_eq!(without_password(sql), sql);
    }
}
