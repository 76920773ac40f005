//! psql's patterns for names: `*` and `?` are wildcards, a dot follows the schema, and double quotes keep a text as it is.

use anyhow::bail;
use hypertide_syntax::quoting::quote_literal;

/// Regular expressions as SQL literals.
#[derive(Debug)]
pub(super) struct NamePattern {
    pub(super) schema: Option<String>,
    pub(super) name: String,
}

impl NamePattern {
    /// Parses a pattern. For objects outside of schemas, a dot is part of the name.
    pub(super) fn parse(text: &str, has_schema: bool) -> anyhow::Result<Self> {
        let anchored = |part: &str| {
            quote_literal(&format!("^({})$", if part.is_empty() { ".*" } else { part }))
        };
        let mut schema = None;
        let mut part = String::new();
        let mut is_quoted = false;
        let mut characters = text.chars().peekable();
        while let Some(character) = characters.next() {
            match (character, is_quoted) {
                ('"', true) if characters.next_if_eq(&'"').is_some() => part.push('"'),
                ('"', _) => is_quoted = !is_quoted,
                ('*', false) => part.push_str(".*"),
                ('?', false) => part.push('.'),
                ('.', false) if schema.is_some() => bail!("the pattern {text} has too many dots"),
                ('.', false) if has_schema => schema = Some(anchored(&std::mem::take(&mut part))),
                ('$' | '.', _) => part.extend(['\\', character]),
                (_, true) if r"\|*+?()[]{}^".contains(character) => part.extend(['\\', character]),
                (_, true) => part.push(character),
                (_, false) => part.push(character.to_ascii_lowercase()),
            }
        }
        Ok(Self { schema, name: anchored(&part) })
    }
}
