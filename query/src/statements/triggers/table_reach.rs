//! Decides from the names in its text if a function may read or write a table.
//!
//! A BEFORE trigger that does must see the earlier rows of its statement, which is then written row by row. A wrong "yes" only
//! costs time. Each text that is reached costs one pass over the names of the relations.

use std::collections::BTreeSet;

use hypertide_meta::catalog::Catalog;
use hypertide_proto::ids::TableId;
use hypertide_sql::parser::fold;
use sqlparser::{
    dialect::PostgreSqlDialect,
    tokenizer::{Span, Token, Tokenizer},
};

/// Returns true if a function may use a table: directly, by EXECUTE, or through views, functions, triggers and foreign keys.
pub(super) fn may_use(catalog: &Catalog, function: TableId, wanted: TableId) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![function];
    while let Some(id) = open.pop() {
        if id == wanted {
            return true;
        }
        if !seen.insert(id) {
            continue;
        }
        if let Some(table) = catalog.table(id) {
            open.extend(table.foreign_keys.iter().map(|key| key.parent).filter(|id| *id == wanted));
            open.extend(&table.referenced_by);
            open.extend(table.triggers.iter().map(|trigger| trigger.rule.function));
        }
        let view = catalog.relation(id).and_then(|relation| relation.as_view());
        open.extend(view.iter().flat_map(|view| &view.query.sources).map(|source| source.relation));
        let routine = catalog.routine(id);
        open.extend(
            routine.iter().flat_map(|routine| &routine.sources).map(|source| source.relation),
        );
        let stored = catalog.stored_texts(id);
        let body = routine.map(|routine| &routine.definition.body);
        for text in stored.iter().map(|stored| &stored.content.text).chain(body) {
            let Some(names) = names_in(text) else { return true };
            open.extend(
                names.iter().flat_map(|name| catalog.routines_named(name)).map(|one| one.id),
            );
            let named = catalog.relations().filter(|relation| names.contains(relation.name()));
            open.extend(named.map(|relation| relation.id()));
            let types = catalog.user_types().filter(|own| names.contains(&own.header.name));
            open.extend(types.map(|own| own.id));
        }
    }
    false
}

/// Returns the words of a text, apart from the fields of NEW and OLD; `None` if it may use any name.
pub(super) fn names_in(text: &str) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let mut last_word = String::new();
    let mut is_field = false;
    for token in Tokenizer::new(&PostgreSqlDialect {}, text).tokenize().ok()? {
        match &token {
            Token::Whitespace(_) => continue,
            Token::Word(word) => {
                last_word = fold(&word.to_ident(Span::empty()));
                names.extend((!is_field).then(|| last_word.clone()));
            }
            // A name with Unicode escapes, or a nested DO block.
            Token::Ampersand if last_word == "u" => return None,
            Token::DollarQuotedString(_) | Token::SingleQuotedString(_)
                if matches!(last_word.as_str(), "do" | "plpgsql") =>
            {
                return None;
            }
            _ => {}
        }
        is_field = token == Token::Period && matches!(last_word.as_str(), "new" | "old");
    }
    (!names.contains("execute")).then_some(names)
}
