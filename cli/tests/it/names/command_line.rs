//! Commands with their aliases, flags, values, environment variables and configuration keys, from the help texts.

use super::NameSet;
use crate::cluster::{run, run_ok, text};

/// Flags that no help text shows, each with its command. They take a value.
const HIDDEN_FLAGS: [(&str, &str); 1] = [("access", "--snapshot-entries")];

/// Returns lines such as `hypertide node ls --format value json`.
pub(super) fn collect_names() -> NameSet {
    let mut names = NameSet::new();
    add_command(&[], &mut names);
    names
}

fn add_command(words: &[&str], names: &mut NameSet) {
    let command = [&["hypertide"], words].concat().join(" ");
    let help = run_ok(&[words, &["-h"]].concat());
    for entry in list_entries(&help, "Commands") {
        let verb = entry.split(' ').next().expect("it has a word");
        let aliases = [read_note(&entry, "alias"), read_note(&entry, "aliases")].concat();
        names.extend(aliases.iter().chain([&verb]).map(|name| format!("{command} {name}")));
        if verb != "help" {
            add_command(&[words, &[verb]].concat(), names);
        }
    }
    for (entry, position) in list_entries(&help, "Arguments:").iter().zip(1..) {
        add_argument(format!("{command} argument {position}"), entry, names);
    }
    let mut options = list_entries(&help, "Options:");
    let hidden = HIDDEN_FLAGS.into_iter().filter(|(verb, flag)| {
        words == [*verb] && text(&run(&[verb, flag]).stderr).contains("a value is required")
    });
    options.extend(hidden.map(|(_, flag)| flag.to_owned()));
    let has_config = options.iter().any(|entry| entry.starts_with("--config "));
    for entry in &options {
        let flags = entry.split(' ').take_while(|word| word.starts_with('-'));
        let aliases = [read_note(entry, "alias"), read_note(entry, "aliases")].concat();
        for flag in flags.map(|flag| flag.trim_end_matches(',')).chain(aliases) {
            add_argument(format!("{command} {flag}"), entry, names);
            let key = flag.strip_prefix("--").filter(|key| has_config && is_config_key(words, key));
            names.extend(key.map(|key| format!("{command} configuration key {key}")));
        }
    }
}

fn add_argument(name: String, entry: &str, names: &mut NameSet) {
    for variable in read_note(entry, "env") {
        names.insert(format!("{name} variable {}", variable.trim_end_matches('=')));
    }
    names.extend(
        read_note(entry, "possible values").iter().map(|value| format!("{name} value {value}")),
    );
    names.insert(name);
}

/// Returns the entries under the headings of a help text that begin so, each as one line.
fn list_entries(help: &str, heading: &str) -> Vec<String> {
    // clap puts a long description on a line of its own, with this indentation.
    let help = help.replace("\n          ", " ");
    let sections = help.split("\n\n").filter(|section| section.starts_with(heading));
    sections
        .flat_map(|section| section.lines().skip(1))
        .map(|line| line.trim().to_owned())
        .collect()
}

/// Returns the items of a note such as `[possible values: table, json]`.
fn read_note<'a>(entry: &'a str, label: &str) -> Vec<&'a str> {
    let Some((_, rest)) = entry.split_once(&format!("[{label}: ")) else { return Vec::new() };
    rest.split_once(']').expect("the note ends").0.split(", ").collect()
}

/// Returns true if the command reads this key from its file: only then does it refuse a value of the wrong type. No node
/// starts, because none has a directory.
fn is_config_key(words: &[&str], key: &str) -> bool {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, format!("{key} = {{}}")).expect("it is writable");
    let output = run(&[words, &["--config", file.path().to_str().expect("it is plain")]].concat());
    text(&output.stderr).contains("invalid type: map")
}
