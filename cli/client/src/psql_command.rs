//! The command that connects to a cluster with psql.

use std::path::Path;

use crate::login::{PASSWORD_FILE, ROLE_DEFAULT};

/// Returns the shell command that connects to this address with psql. `certs` is the directory with `ca.crt` and the
/// password of a secured cluster.
pub fn psql_command(pg: &str, certs: Option<&Path>) -> String {
    let (host, port) = pg.rsplit_once(':').unwrap_or((pg, "5440"));
    let host = host.trim_matches(['[', ']']);
    let psql = format!("psql -h {host} -p {port} -U {ROLE_DEFAULT} hypertide");
    let Some(certs) = certs else { return psql };
    let (password, authority) = (certs.join(PASSWORD_FILE), certs.join("ca.crt"));
    format!(
        "PGPASSWORD=$(cat {}) PGSSLMODE=verify-full PGSSLROOTCERT={} {psql}",
        shell_word(&password),
        shell_word(&authority)
    )
}

/// Quotes a path for the shell if necessary.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '/' | '.' | '_' | '-' | '+' | '=');
    if text.chars().all(plain) {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_psql_command_survives_the_shell() {
        assert_eq!(psql_command("[::1]:5440", None), "psql -h ::1 -p 5440 -U hypertide hypertide");
        let secured = psql_command("db:5441", Some(Path::new("/it's mine")));
        assert!(
            secured.starts_with(r"PGPASSWORD=$(cat '/it'\''s mine/password') PGSSLMODE="),
            "{secured}"
        );
        assert!(
            secured.ends_with("/ca.crt' psql -h db -p 5441 -U hypertide hypertide"),
            "{secured}"
        );
    }
}
