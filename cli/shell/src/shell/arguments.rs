//! The arguments of backslash commands.

use std::path::PathBuf;

use anyhow::{bail, ensure};

/// Splits the first argument off. It loses its single quotes, and keeps its double ones.
pub(super) fn split_first(text: &str) -> anyhow::Result<(String, &str)> {
    let mut argument = String::new();
    let mut quote = None;
    let mut rest = text.trim_start().chars();
    while let Some(character) = rest.next() {
        match (quote, character) {
            (None, _) if character.is_whitespace() => break,
            (None, '\'') => quote = Some('\''),
            (Some('\''), '\'') if rest.as_str().starts_with('\'') => argument.extend(rest.next()),
            (Some('\''), '\'') => quote = None,
            (None | Some('"'), '"') => {
                quote = quote.xor(Some('"'));
                argument.push('"');
            }
            _ => argument.push(character),
        }
    }
    ensure!(quote.is_none(), "unterminated quoted string");
    Ok((argument, rest.as_str().trim_start()))
}

/// Splits a text into its arguments.
pub(super) fn split_all(mut text: &str) -> anyhow::Result<Vec<String>> {
    let mut arguments = Vec::new();
    while !text.trim().is_empty() {
        let (argument, rest) = split_first(text)?;
        arguments.push(argument);
        text = rest;
    }
    Ok(arguments)
}

/// Removes the double quotes around a name.
pub(super) fn to_name(argument: &str) -> String {
    let quoted = argument.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    quoted.map_or_else(|| argument.to_owned(), |name| name.replace("\"\"", "\""))
}

/// Expands `~/` in the name of a file.
pub(super) fn to_path(argument: &str) -> PathBuf {
    let in_home =
        argument.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    in_home.unwrap_or_else(|| argument.into())
}

/// Returns the value of a switch: the given one, or else the opposite of the current one.
pub(super) fn to_switch(argument: Option<&str>, current: bool) -> anyhow::Result<bool> {
    match argument.map(str::to_lowercase).as_deref() {
        None => Ok(!current),
        Some("on" | "true" | "yes" | "1") => Ok(true),
        Some("off" | "false" | "no" | "0") => Ok(false),
        Some(other) => bail!("unrecognized value \"{other}\": expected on or off"),
    }
}
