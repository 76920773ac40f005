//! Completes commands, keywords, files, and names from the catalog.

use std::time::Duration;

use hypertide_syntax::quoting::{quote_identifier, quote_literal};
use rustyline::{
    Context, Helper,
    completion::{Completer, FilenameCompleter, Pair},
    highlight::Highlighter,
    hint::Hinter,
    validate::Validator,
};
use tokio::sync::{mpsc, oneshot};

use super::commands::HELP;
use crate::session::Session;

/// Time limit for a lookup, during which the editor takes no keys. The connection counts as lost after it.
const LOOKUP_LIMIT: Duration = Duration::from_secs(15);

const FIRST_WORDS: &str = "alter analyze begin call close comment commit copy create deallocate declare delete discard do \
    drop execute explain fetch grant insert lock prepare refresh release reset revoke rollback savepoint select set show \
    table truncate update values with";
const OBJECT_KINDS: &str = "database domain extension function index materialized or procedure role schema sequence table trigger type unique user view";
const KEYWORDS: &str = "add analyze and asc between by cascade case column conflict constraint default desc distinct else end \
    except exists foreign from group having interval into join key lateral left like limit not nothing null offset order over \
    partition primary references rename replace returning select set then union unique using values view when where";

const SCHEMAS: &str = "SELECT nspname FROM pg_catalog.pg_namespace";
const FUNCTIONS: &str = "SELECT DISTINCT proname FROM pg_catalog.pg_proc";
const SETTINGS: &str = "SELECT lower(name) FROM pg_catalog.pg_settings";

/// A query for names, from the editor's thread to the session.
pub(super) struct NameLookup {
    sql: String,
    reply: oneshot::Sender<Vec<String>>,
}

impl NameLookup {
    /// Runs the query. A failure, as in an aborted transaction, only means that Tab offers no names.
    pub(super) async fn answer(self, session: &mut Session) {
        match tokio::time::timeout(LOOKUP_LIMIT, session.query_column(&self.sql)).await {
            Ok(Ok(names)) => drop(self.reply.send(names)),
            failure => tracing::info!("no names to complete: {failure:?}"),
        }
    }
}

/// The editor's helper for one line.
pub(super) struct SqlCompleter {
    /// The earlier lines of the statement.
    pub(super) earlier: String,
    pub(super) lookups: mpsc::Sender<NameLookup>,
}

impl SqlCompleter {
    fn look_up(&self, sql: &str) -> Vec<String> {
        let (reply, names) = oneshot::channel();
        let sent = self.lookups.blocking_send(NameLookup { sql: sql.to_owned(), reply });
        sent.ok().and_then(|()| names.blocking_recv().ok()).unwrap_or_default()
    }

    /// Looks up names, and quotes them between two texts.
    fn names(&self, sql: &str, before: &str, after: &str) -> Vec<String> {
        self.look_up(sql)
            .iter()
            .map(|name| format!("{before}{}{after}", quote_identifier(name)))
            .collect()
    }

    fn relations(&self, word: &str, qualifier: &str) -> Vec<String> {
        let condition = match qualifier.strip_suffix('.') {
            Some(schema) => format!("nspname = {}", quote_literal(&unquoted(schema))),
            None if word.starts_with("pg_") => "pg_table_is_visible(c.oid)".to_owned(),
            None => "pg_table_is_visible(c.oid) AND nspname <> 'pg_catalog'".to_owned(),
        };
        let sql = format!(
            "SELECT relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace \
             WHERE relkind IN ('r', 'v', 'm') AND {condition}"
        );
        [self.names(&sql, qualifier, " "), self.names(SCHEMAS, "", ".")].concat()
    }

    /// Returns the columns of all tables that the statement names.
    fn columns(&self, line: &str, qualifier: &str) -> Vec<String> {
        let words = [&self.earlier, line]
            .into_iter()
            .flat_map(|text| text.split(|c| !is_in_name(c) || c == '.'));
        let words: Vec<String> = words.map(|word| quote_literal(&unquoted(word))).collect();
        let sql = format!(
            "SELECT attname FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_class c ON c.oid = attrelid WHERE attnum > 0 AND relname IN ({})",
            words.join(", ")
        );
        self.names(&sql, qualifier, "")
    }

    /// Returns the texts that could replace `word`, after these words of its statement in lower case.
    fn candidates(&self, before: &[&str], word: &str, line: &str) -> Vec<String> {
        let qualifier = word.rfind('.').map_or("", |at| &word[..=at]);
        let keywords = |words: &str| -> Vec<String> {
            let words = if word.starts_with(char::is_lowercase) {
                words.to_owned()
            } else {
                words.to_uppercase()
            };
            words.split(' ').map(|word| format!("{word} ")).collect()
        };
        match before {
            _ if word.starts_with('\\') => {
                let commands = HELP.split([' ', ',', '[']).filter(|word| word.starts_with('\\'));
                commands.map(|command| format!("{command} ")).collect()
            }
            [] | ["explain"] => keywords(FIRST_WORDS),
            ["create" | "alter" | "drop"] => keywords(OBJECT_KINDS),
            ["set" | "show" | "reset" | "\\dconfig"] => self.look_up(SETTINGS),
            [.., "\\c" | "\\connect" | "\\l" | "database"] => {
                self.names("SELECT datname FROM pg_catalog.pg_database", "", " ")
            }
            [.., "\\du" | "\\password" | "role" | "user"]
            | ["grant", .., "to"]
            | ["revoke", .., "from"]
            | [.., "owner", "to"]
            | ["\\c", _] => self.names("SELECT rolname FROM pg_catalog.pg_roles", "", " "),
            [.., "\\dn" | "schema"] => self.names(SCHEMAS, "", " "),
            [.., "\\df" | "\\sf" | "function" | "procedure" | "call"] => {
                self.names(FUNCTIONS, qualifier, "")
            }
            [.., "\\dd" | "type" | "domain"] => self.names(
                "SELECT typname FROM pg_catalog.pg_type WHERE typcategory NOT IN ('A', 'C')",
                qualifier,
                " ",
            ),
            [
                ..,
                "from" | "join" | "into" | "update" | "table" | "truncate" | "copy" | "view"
                | "references",
            ]
            | ["grant" | "revoke" | "create", .., "on"] => self.relations(word, qualifier),
            [command] if command.starts_with('\\') => self.relations(word, qualifier),
            _ if word == qualifier => self.columns(line, qualifier),
            _ => {
                let near = [self.columns(line, qualifier), keywords(KEYWORDS)].concat();
                if near.iter().any(|text| completes(text, word)) {
                    near
                } else {
                    self.names(FUNCTIONS, qualifier, "(")
                }
            }
        }
    }
}

impl Completer for SqlCompleter {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let start = line[..at].trim_end_matches(is_in_name).len();
        let word = &line[start..at];
        let text = format!("{} {}", self.earlier, &line[..start]).to_lowercase();
        let statement = text.rsplit_once(';').map_or(text.as_str(), |(_, last)| last);
        let before: Vec<&str> =
            statement.split_whitespace().map(|word| word.trim_end_matches('+')).collect();
        if matches!(
            before.as_slice(),
            ["\\i" | "\\ir" | "\\o", ..]
                | ["\\copy", .., "from" | "to"]
                | ["\\copy", .., "from" | "to", _]
        ) {
            return FilenameCompleter::new().complete_path(line, at);
        }
        let mut found = self.candidates(&before, word, line);
        found.retain(|text| completes(text, word) && !text.contains(char::is_control));
        found.sort();
        found.dedup();
        Ok((
            start,
            found
                .into_iter()
                .map(|text| Pair { display: text.clone(), replacement: text })
                .collect(),
        ))
    }
}

impl Hinter for SqlCompleter {
    type Hint = String;
}
impl Highlighter for SqlCompleter {}
impl Validator for SqlCompleter {}
impl Helper for SqlCompleter {}

fn completes(text: &str, word: &str) -> bool {
    let plain = |text: &str| text.replace('"', "").to_lowercase();
    if word.starts_with('\\') {
        text.starts_with(word)
    } else {
        plain(text).starts_with(&plain(word))
    }
}

fn is_in_name(character: char) -> bool {
    character.is_alphanumeric() || matches!(character, '_' | '$' | '.' | '"' | '\\')
}

fn unquoted(name: &str) -> String {
    if name.starts_with('"') {
        name.trim_matches('"').to_owned()
    } else {
        name.to_ascii_lowercase()
    }
}
