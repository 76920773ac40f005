//! Reads the statements of `schema.sql`.

use std::path::Path;

use anyhow::Context;
use hypertide_sql::parser::{limits::STACK_BYTES, split};

/// Returns the statements of a schema file, each with the comments before it.
pub(super) fn read_statements(path: &Path) -> anyhow::Result<Vec<String>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    Ok(split(&text).into_iter().map(|one| one.trim().to_owned()).collect())
}

/// Returns a statement without the comments before it.
pub(super) fn without_comments(statement: &str) -> String {
    let is_comment = |line: &&str| line.starts_with("--") || line.trim().is_empty();
    statement.split_inclusive('\n').skip_while(is_comment).collect()
}

/// Refuses a schema file with a statement that the server cannot parse.
pub(super) async fn check_syntax(path: &Path) -> anyhow::Result<()> {
    let statements = read_statements(path)?;
    let parse_all = move || {
        (1..).zip(statements).try_for_each(|(number, statement): (usize, _)| {
            let parsed = hypertide_sql::parser::parse(&statement, |_| false);
            parsed.map(drop).with_context(|| format!("statement {number}"))
        })
    };
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(parse_all)?;
    let parsing = tokio::task::spawn_blocking(|| thread.join().expect("the parser does not panic"));
    parsing.await?.with_context(|| format!("{} cannot be restored", path.display()))
}
