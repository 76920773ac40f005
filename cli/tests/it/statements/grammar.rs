//! Generator of well-formed queries, by the rules in `queries.grammar`, whose head explains their form.

use std::{collections::BTreeMap, fs, path::Path};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom};

use super::answer::statements;

/// Greatest depth of a query.
const DEPTH_MAX: usize = 5;

/// Forms of each part of a query, by its name.
pub(crate) struct Grammar(BTreeMap<String, Forms>);

#[derive(Default)]
struct Forms {
    /// Forms for the innermost level.
    simple: Vec<String>,
    all: Vec<String>,
}

impl Grammar {
    pub(crate) fn load() -> Self {
        let mut rules: BTreeMap<String, Forms> = BTreeMap::new();
        let mut name = "";
        let text = read_beside("queries.grammar");
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let Some(listed) = line.strip_prefix(". ").or_else(|| line.strip_prefix("  ")) else {
                name = line;
                continue;
            };
            let forms = rules.entry(name.to_owned()).or_default();
            let listed = listed.split(" | ").map(str::to_owned);
            forms.simple.extend(listed.clone().filter(|_| line.starts_with('.')));
            forms.all.extend(listed);
        }
        Self(rules)
    }

    /// Gives a part another form.
    pub(crate) fn add_form(&mut self, part: &str, form: &str) {
        self.0.get_mut(part).expect("the grammar has the part").all.push(form.to_owned());
    }

    /// Returns the statements that create and fill the tables of the queries.
    pub(crate) fn tables() -> Vec<String> {
        statements(&read_beside("tables.sql"))
    }

    /// Returns a random text for a part, such as `query`.
    pub(crate) fn generate(&self, part: &str, random: &mut StdRng) -> String {
        let depth = random.random_range(1..=DEPTH_MAX);
        self.expand(part, depth, 0, random)
    }

    /// Expands a part in whose scope are the tables `x1` to `x<tables>`.
    fn expand(&self, part: &str, depth: usize, tables: usize, random: &mut StdRng) -> String {
        match part.split_at(1) {
            ("+", inner) => return self.expand(inner, depth, tables + 1, random),
            ("!", inner) => return self.expand(inner, depth, 0, random),
            ("?", _) => return format!("x{}", random.random_range(1..=tables + 1).min(tables)),
            (back @ ("0" | "1" | "2"), _) => {
                return format!("x{}", tables - back.parse::<usize>().expect("it is a digit"));
            }
            _ => {}
        }
        let forms = self.0.get(part).unwrap_or_else(|| panic!("the grammar has no part {part}"));
        // Parts without simple forms only choose among others, and take no depth.
        let (forms, depth) = match forms.simple.is_empty() {
            true => (&forms.all, depth),
            false if depth == 0 || random.random_ratio(1, 4) => (&forms.simple, 0),
            false => (&forms.all, depth - 1),
        };
        let mut rest = forms.choose(random).expect("a part has forms").as_str();
        let mut text = String::new();
        while let Some((before, inner)) = rest.split_once('{') {
            let (inner, after) = inner.split_once('}').expect("a brace is closed");
            text.push_str(before);
            text.push_str(&self.expand(inner, depth, tables, random));
            rest = after;
        }
        text + rest
    }
}

fn read_beside(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/statements").join(name);
    fs::read_to_string(path).expect("the file is part of the repository")
}
