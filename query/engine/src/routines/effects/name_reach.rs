//! Decides from the names in its text which tables, sequences and settings a function may use.
//!
//! A function that uses the table of its statement must see the earlier rows, which are then written one by one. A wrong "yes" only
//! costs time. Each text that is reached costs one pass over the names of the relations.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{Catalog, Routine};
use hypertide_planner::catalog_function::state_use::{SharedState, StateUse};
use hypertide_proto::{ids::TableId, routine::RoutineVolatility};
use hypertide_sql::parser::{fold, lex};
use sqlparser::tokenizer::{Span, Token};

use super::SqlEffects;

const WRITING_WORDS: [&str; 5] = ["insert", "update", "delete", "merge", "truncate"];
/// Words after which a statement begins.
const OPENING_WORDS: [&str; 5] = ["begin", "then", "else", "loop", "execute"];
/// Number of levels of literals that are read as the text of an EXECUTE or DO.
const LITERAL_DEPTH_MAX: usize = 2;

/// Returns true if a function may use a table: directly, by EXECUTE, or through views, functions, triggers and foreign keys.
pub(crate) fn may_use(catalog: &Catalog, function: &Routine, wanted: TableId) -> bool {
    let reach = SqlEffects::follow(catalog, SqlEffects::default(), vec![function.id], Links::All);
    reach.is_open || reach.objects.contains(&wanted)
}

/// Returns the words of a text, apart from the fields of NEW and OLD; `None` if it may use any name.
pub(crate) fn names_in(text: &str) -> Option<BTreeSet<String>> {
    let mut reach = SqlEffects::default();
    let names = reach.read_text(text, 0);
    (!reach.is_open).then_some(names)
}

/// Returns true if a text may name a relation, a routine or a user's type.
pub(crate) fn may_name_objects(catalog: &Catalog, text: &str) -> bool {
    names_in(text).is_none_or(|names| !objects_named(catalog, &names).is_empty())
}

/// Returns the state that a routine may use. One that is not volatile reads tables at the snapshot of its caller.
pub(crate) fn use_of_body(catalog: &Catalog, body: &str, is_volatile: bool) -> StateUse {
    let mut start = SqlEffects::default();
    let named = objects_named(catalog, &start.read_text(body, 0));
    let mut reach = SqlEffects::follow(catalog, start.clone(), named.clone(), Links::None);
    reach.used.reads.insert(SharedState::BuiltInSettings);
    if !is_volatile {
        return reach.used;
    }
    let writes = reach.has_any(&WRITING_WORDS);
    if writes {
        let links = if reach.has_any(&["delete"]) { Links::All } else { Links::OfWrites };
        reach = SqlEffects::follow(catalog, start, named, links);
    }
    let is_open = reach.is_open || reach.has_any(&["create", "alter", "drop", "refresh"]);
    let is_visible = reach.has_any(&["fetch", "move", "notice", "warning"]);
    let mut used = reach.used;
    used.reads.insert(SharedState::Settings);
    for table in reach.objects.into_iter().filter(|id| catalog.table(*id).is_some()) {
        used.reads.extend([SharedState::Table(table), SharedState::UnknownTable]);
        if writes {
            used.changes.extend(StateUse::of_write(table).changes);
        }
    }
    if is_open {
        used.add_update(SharedState::UnknownTable);
        used.reads.insert(SharedState::SomeTable);
    }
    if is_visible {
        used.add_update(SharedState::Session);
    }
    used
}

pub(crate) fn use_of_routine(catalog: &Catalog, routine: &Routine) -> StateUse {
    let is_volatile = routine.definition.attributes.volatility == RoutineVolatility::Volatile;
    use_of_body(catalog, &routine.definition.body, is_volatile)
}

/// Returns the state that a default, a check or the condition of a trigger may use.
pub(crate) fn use_of_expression(catalog: &Catalog, text: &str) -> StateUse {
    let mut reach = SqlEffects::default();
    let names = reach.read_text(text, 0);
    let called = names.iter().flat_map(|name| catalog.routines_named(name));
    let uses: Vec<StateUse> = called.map(|routine| use_of_routine(catalog, routine)).collect();
    StateUse::merge(uses.iter().chain([&reach.used]))
}

/// The ways from a table to further objects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Links {
    None,
    /// Its defaults, checks and triggers, and the tables that it references.
    OfWrites,
    /// Also the actions of the foreign keys that reference it.
    All,
}

impl SqlEffects {
    fn follow(catalog: &Catalog, mut reach: Self, mut open: Vec<TableId>, links: Links) -> Self {
        let mut parents = Vec::new();
        while let Some(id) = open.pop() {
            if !reach.objects.insert(id) {
                continue;
            }
            if let Some(table) = catalog.table(id) {
                match links {
                    Links::None => continue,
                    Links::OfWrites => {}
                    Links::All => open.extend(&table.referenced_by),
                }
                parents.extend(table.foreign_keys.iter().map(|key| key.parent));
                open.extend(table.triggers.iter().map(|trigger| trigger.rule.function));
            }
            let view = catalog.relation(id).and_then(|relation| relation.as_view());
            open.extend(
                view.iter().flat_map(|view| &view.query.sources).map(|source| source.relation),
            );
            let routine = catalog.routine(id);
            open.extend(
                routine.iter().flat_map(|routine| &routine.sources).map(|source| source.relation),
            );
            open.extend(routine.iter().flat_map(|routine| routine.definition.support_routines()));
            let stored = catalog.stored_texts(id);
            let body = routine.map(|routine| &routine.definition.body);
            for text in stored.iter().map(|stored| &stored.content.text).chain(body) {
                open.extend(objects_named(catalog, &reach.read_text(text, 0)));
            }
        }
        reach.objects.extend(parents);
        reach
    }

    fn has_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.words.contains(*word))
    }

    /// Adds a text, and returns its words apart from the fields of NEW and OLD.
    fn read_text(&mut self, text: &str, depth: usize) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        let mut tokens = Vec::new();
        if lex(text, &mut tokens).is_err() {
            self.is_open = true;
            return names;
        }
        let tokens: Vec<Token> = tokens.into_iter().map(|token| token.token).collect();
        let mut last_word = String::new();
        let mut literals = Vec::new();
        let mut is_field = false;
        let mut is_start = true;
        let mut rest = tokens.as_slice();
        while let [token, later @ ..] = rest {
            rest = later;
            match token {
                Token::Word(word) => {
                    last_word = fold(&word.to_ident(Span::empty()));
                    if !is_field {
                        self.add_word(&last_word, later, is_start);
                        names.insert(last_word.clone());
                    }
                }
                Token::SingleQuotedString(literal) | Token::EscapedStringLiteral(literal) => {
                    // A nested DO block.
                    self.is_open |= matches!(last_word.as_str(), "do" | "plpgsql");
                    literals.push(literal);
                }
                _ => {}
            }
            is_field = *token == Token::Period && matches!(last_word.as_str(), "new" | "old");
            is_start = *token == Token::SemiColon || OPENING_WORDS.contains(&last_word.as_str());
        }
        self.is_open |= names.contains("execute");
        if self.is_open && depth < LITERAL_DEPTH_MAX {
            for literal in literals {
                names.extend(self.read_text(literal, depth + 1));
            }
        }
        self.words.extend(names.iter().cloned());
        names
    }

    /// Adds the use by a word, which `is_start` if it may begin a statement.
    fn add_word(&mut self, word: &str, later: &[Token], is_start: bool) {
        match (word, later) {
            ("set" | "reset", _) if is_start => {
                let name: String = later.iter().take(3).map(Token::to_string).collect();
                self.used.add_built_in("set_config", Some(name.as_str()));
            }
            (_, [Token::LParen, Token::SingleQuotedString(argument), ..]) => {
                self.used.add_built_in(word, Some(argument.as_str()));
            }
            _ => self.used.add_built_in(word, None),
        }
    }
}

fn objects_named(catalog: &Catalog, names: &BTreeSet<String>) -> Vec<TableId> {
    let routines = names.iter().flat_map(|name| catalog.routines_named(name)).map(|one| one.id);
    let relations = catalog.relations().filter(|relation| names.contains(relation.name()));
    let types = catalog.user_types().filter(|own| names.contains(&own.header.name));
    routines.chain(relations.map(|relation| relation.id())).chain(types.map(|own| own.id)).collect()
}
