//! Reads the tables of the catalog from the files in `data`, which are part of the program.
//!
//! A broken file is a mistake in the program, which the tests find: reading then panics.

use std::{
    collections::HashMap,
    str::{FromStr, Split},
};

use super::{
    CastContext, CastEntry, CastMethod, Catalog, ExtensionFunction, OperatorEntry, Procedure,
    ProcedureKind, TypeEntry,
};
use crate::pg_types::pg_type::Oid;

const TYPES: &str = concat!(include_str!("data/types.tsv"), include_str!("data/toolkit_types.tsv"));
const CASTS: &str = include_str!("data/casts.tsv");
const OPERATORS: &str = include_str!("data/operators.tsv");
/// Functions of PostgreSQL, and those of TimescaleDB, which are written by hand. Functions of PostgreSQL after version 15 stand
/// among the latter: in `pg_catalog`, they would hide the substitutes that users have defined.
const PROCEDURES: [&str; 4] = [
    include_str!("data/procedures.tsv"),
    include_str!("data/type_functions.tsv"),
    include_str!("data/time_series.tsv"),
    include_str!("data/toolkit.tsv"),
];

/// Extensions with their functions.
const EXTENSIONS: [(&str, &str); 3] = [
    ("pg_trgm", include_str!("data/extensions/pg_trgm.tsv")),
    ("pgcrypto", include_str!("data/extensions/pgcrypto.tsv")),
    ("uuid-ossp", include_str!("data/extensions/uuid_ossp.tsv")),
];

/// OIDs of types by their names.
type TypeNames = HashMap<&'static str, Oid>;

/// Fields of a line, from left to right. Those that are missing at its end are empty.
struct Fields(Split<'static, char>);

impl Fields {
    fn text(&mut self) -> &'static str {
        self.0.next().unwrap_or_default()
    }

    fn number<T: FromStr>(&mut self) -> Option<T> {
        self.text().parse().ok()
    }

    fn oid(&mut self) -> Oid {
        self.number().expect("the table has an OID here")
    }

    fn flag(&mut self) -> bool {
        self.text() == "t"
    }

    fn letter(&mut self) -> char {
        self.text().chars().next().expect("the table has a letter here")
    }

    fn words(&mut self) -> impl Iterator<Item = &'static str> + use<> {
        self.text().split(' ').filter(|word| !word.is_empty())
    }

    /// Reads the name of a type; 0 for an empty field.
    fn type_oid(&mut self, types: &TypeNames) -> Oid {
        match self.text() {
            "" => 0,
            name => *types.get(name).expect("the table of types has all types"),
        }
    }
}

/// Reads each line of a file.
fn rows<T>(file: &'static str, read: impl FnMut(Fields) -> T) -> impl Iterator<Item = T> {
    file.lines().map(|line| Fields(line.split('\t'))).map(read)
}

/// Reads the tables. They live as long as the program.
pub(super) fn load() -> Catalog {
    let names = rows(TYPES, |mut line| {
        let oid = line.oid();
        (line.text(), oid)
    });
    let names: TypeNames = names.collect();
    let types: Vec<TypeEntry> = rows(TYPES, |line| type_entry(line, &names)).collect();
    let types: &[TypeEntry] = types.leak();
    let procedures =
        PROCEDURES.into_iter().flat_map(|file| rows(file, |line| procedure(line, &names)));
    let mut procedures: Vec<Procedure> = procedures.collect();
    procedures.sort_by_key(|procedure| procedure.name);
    let procedures: &[Procedure] = procedures.leak();
    let procedure_oids: HashMap<Oid, &Procedure> =
        procedures.iter().map(|procedure| (procedure.oid, procedure)).collect();
    let operators = rows(OPERATORS, |line| operator(line, &names, &procedure_oids));
    let operators: Vec<OperatorEntry> = operators.collect();
    let casts = rows(CASTS, |line| cast(line, &names, &procedure_oids)).collect();
    Catalog {
        types,
        type_names: types.iter().map(|entry| (entry.name, entry)).collect(),
        procedures,
        procedure_oids,
        operators: operators.leak(),
        casts,
        extension_functions: extension_functions(&names),
    }
}

fn extension_functions(types: &TypeNames) -> HashMap<&'static str, ExtensionFunction> {
    let mut functions = HashMap::new();
    for (extension, file) in EXTENSIONS {
        for form in rows(file, |line| procedure(line, types)) {
            functions
                .entry(form.name)
                .or_insert(ExtensionFunction { extension, forms: Vec::new() })
                .forms
                .push(form);
        }
    }
    functions
}

fn type_entry(mut line: Fields, names: &TypeNames) -> TypeEntry {
    let (oid, name) = (line.oid(), line.text());
    TypeEntry {
        oid,
        name,
        category: line.letter(),
        preferred: line.flag(),
        element: line.type_oid(names),
        array: line.type_oid(names),
        kind: line.letter(),
        length: line.number().expect("the table has a length here"),
        input: line.text(),
        title: Some(line.text()).filter(|title| !title.is_empty()).unwrap_or(name),
        range_of: line.type_oid(names),
    }
}

fn procedure(mut line: Fields, types: &TypeNames) -> Procedure {
    let type_of = |name: &str| *types.get(name).expect("the table of types has all types");
    let (oid, name, kernel, kind) = (line.oid(), line.text(), line.text(), line.letter());
    let column = |column: &'static str| {
        let (name, pg_type) = column.split_once(':').expect("a column has a type");
        (name, type_of(pg_type))
    };
    let default = |text: &'static str| (text != "NULL").then_some(text);
    Procedure {
        oid,
        name,
        kernel,
        kind: match kind {
            'f' => ProcedureKind::Function,
            'w' => ProcedureKind::Window,
            _ => ProcedureKind::Aggregate,
        },
        arguments: line.words().map(type_of).collect(),
        result: line.type_oid(types),
        returns_set: line.flag(),
        strict: line.flag(),
        volatility: line.letter(),
        variadic: line.type_oid(types),
        defaults: line.text().split('|').filter(|text| !text.is_empty()).map(default).collect(),
        argument_names: line.words().collect(),
        columns: line.words().map(column).collect(),
        direct_arguments: line.number(),
    }
}

fn operator(
    mut line: Fields,
    types: &TypeNames,
    procedures: &HashMap<Oid, &'static Procedure>,
) -> OperatorEntry {
    OperatorEntry {
        oid: line.oid(),
        name: line.text(),
        left: line.type_oid(types),
        right: line.type_oid(types),
        result: line.type_oid(types),
        procedure: procedures.get(&line.oid()).expect("an operator has a function"),
    }
}

fn cast(
    mut line: Fields,
    types: &TypeNames,
    procedures: &HashMap<Oid, &'static Procedure>,
) -> ((Oid, Oid), CastEntry) {
    let source_and_target = (line.type_oid(types), line.type_oid(types));
    let context = match line.letter() {
        'i' => CastContext::Implicit,
        'a' => CastContext::Assignment,
        _ => CastContext::Explicit,
    };
    let method = match line.letter() {
        'b' => CastMethod::Relabel,
        'i' => CastMethod::Text,
        _ => CastMethod::Function(procedures.get(&line.oid()).expect("a cast has a function")),
    };
    (source_and_target, CastEntry { context, method })
}
