//! The names that programs rely on, in the lists of `cli/tests/names/`, which may only grow.
//!
//! The tests collect the names from the running product, one a line. A listed name that is missing fails. A new name
//! fails, too, until a run with `HYPERTIDE_APPEND_NAMES=1` adds it to its list; that run never removes one.

mod command_line;
mod outputs;
mod sql;

use std::{collections::BTreeSet, fs, path::Path};

use crate::cluster::Cluster;

const APPEND_VARIABLE: &str = "HYPERTIDE_APPEND_NAMES";

type NameSet = BTreeSet<String>;

#[test]
fn the_command_line_keeps_its_names() {
    hold_names("command_line", &command_line::collect_names());
}

#[tokio::test(flavor = "multi_thread")]
async fn outputs_keep_their_names() {
    // Only a secured cluster has every metric, and asks for a password.
    hold_names("outputs", &outputs::collect_names(&Cluster::start_secured(1, 2)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_keeps_its_names() {
    let cluster = Cluster::start(1, 1);
    hold_names("sql", &sql::collect_names(&cluster.connect("a1").await).await);
}

#[test]
fn a_list_only_grows() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let list = dir.path().join("list.txt");
    fs::write(&list, "kept\nlost\n").expect("it is new");
    let found = ["added", "kept"].map(str::to_owned).into();
    assert_eq!(compare_names(&list, &found, false), ["missing: lost", "new: added"]);
    assert_eq!(fs::read_to_string(&list).expect("it is text"), "kept\nlost\n");
    assert_eq!(compare_names(&list, &found, true), ["missing: lost"]);
    assert_eq!(fs::read_to_string(&list).expect("it is text"), "added\nkept\nlost\n");
}

fn hold_names(list: &str, found: &NameSet) {
    let file = format!("tests/names/{list}.txt");
    let appends = std::env::var_os(APPEND_VARIABLE).is_some_and(|value| value == "1");
    let faults = compare_names(&Path::new(env!("CARGO_MANIFEST_DIR")).join(&file), found, appends);
    assert!(
        faults.is_empty(),
        "the product differs from cli/{file}:\n{}\n\nPrograms rely on missing names: restore them. Append new ones with\n    \
         {APPEND_VARIABLE}=1 cargo test --workspace --test it names::",
        faults.join("\n")
    );
}

/// Returns a line for each name that is missing or new. With `appends`, adds the new ones to the list instead.
fn compare_names(list: &Path, found: &NameSet, appends: bool) -> Vec<String> {
    let text = fs::read_to_string(list).expect("the list is part of the repository");
    let mut listed: NameSet = text.lines().map(str::to_owned).collect();
    if appends {
        listed.extend(found.iter().cloned());
        let text: String = listed.iter().map(|name| format!("{name}\n")).collect();
        fs::write(list, text).expect("the list is writable");
    }
    let missing = listed.difference(found).map(|name| format!("missing: {name}"));
    missing.chain(found.difference(&listed).map(|name| format!("new: {name}"))).collect()
}

/// Returns the string literals of one word that begin with `prefix`, in the sources under a folder of the workspace. They
/// are candidates for names that the product accepts but does not list.
fn find_literals(folder: &str, prefix: &str) -> NameSet {
    let is_word =
        |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || "_/-".contains(c));
    let mut literals = NameSet::new();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder)];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            let entries = fs::read_dir(path).expect("it is a directory");
            paths.extend(entries.map(|entry| entry.expect("it can be read").path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(path).expect("it is text");
            let texts = source.split('"').filter(|text| text.starts_with(prefix));
            literals.extend(texts.filter(is_word).map(str::to_owned));
        }
    }
    literals
}
