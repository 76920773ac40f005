//! Names such as `extensions.time_bucket`. The source can have an extension in any schema, while the target has it built in.

use std::collections::BTreeSet;

use hypertide_sql::parser::token_end;

use super::snapshot::SourceSnapshot;

/// Schemas and names of the objects of extensions.
pub(super) struct ExtensionNames(BTreeSet<(String, String)>);

impl ExtensionNames {
    pub(super) async fn read(source: &SourceSnapshot) -> anyhow::Result<Self> {
        let mut names = BTreeSet::new();
        for row in source.query(include_str!("queries/extension_names.sql"), &[]).await? {
            names.insert((row.try_get::<_, String>(0)?, row.try_get::<_, String>(1)?));
        }
        Ok(Self(names))
    }

    /// Removes the schema from these names, also in the body of a routine. Literals and comments stay as they are.
    pub(super) fn unqualify(&self, sql: &str) -> String {
        let mut kept: Vec<&str> = Vec::new();
        for token in split_tokens(sql).into_iter().flat_map(split_body) {
            if let [.., schema, "."] = kept.as_slice()
                && self.0.contains(&(fold_name(schema), fold_name(token)))
            {
                kept.truncate(kept.len() - 2);
            }
            kept.push(token);
        }
        kept.concat()
    }
}

fn split_tokens(sql: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while at < sql.len() {
        let end = token_end(sql.as_bytes(), at).min(sql.len());
        tokens.push(sql.get(at..end).expect("a token has whole characters"));
        at = end;
    }
    tokens
}

/// Splits a token in dollar quotes, which the source prints only around the body of a routine.
fn split_body(token: &str) -> Vec<&str> {
    let Some(length) = token.strip_prefix('$').and_then(|rest| rest.find('$')) else {
        return vec![token];
    };
    let (quote, rest) = token.split_at(length + 2);
    let mut tokens = split_tokens(rest);
    tokens.insert(0, quote);
    tokens
}

fn fold_name(token: &str) -> String {
    match token.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => token.to_ascii_lowercase(),
    }
}
