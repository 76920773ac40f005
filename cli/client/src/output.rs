//! Prints the results of commands to standard output, and their messages to standard error.
//!
//! Names and values come from other users, so text for people has its control characters escaped: a terminal would obey them.

use std::{
    io::{self, Write as _},
    process,
};

/// Prints a line to standard output.
#[macro_export]
macro_rules! say {
    ($($words:tt)*) => {
        $crate::output::line(&$crate::output::escape_controls(&format!($($words)*)))
    };
}

/// Prints a line to standard error.
#[macro_export]
macro_rules! note {
    ($($words:tt)*) => {
        eprintln!("{}", $crate::output::escape_controls(&format!($($words)*)))
    };
}

/// Escapes control characters as psql does, except for line feeds and tabs.
pub fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let code = u32::from(character);
        match character {
            '\n' | '\t' => escaped.push(character),
            '\r' => escaped.push_str("\\r"),
            _ if character.is_ascii_control() => escaped.push_str(&format!("\\x{code:02X}")),
            _ if character.is_control() => escaped.push_str(&format!("\\u{code:04X}")),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Escapes line feeds, too, for output with one entry a line.
pub fn escape_to_one_line(text: &str) -> String {
    escape_controls(text).replace('\n', "\\n")
}

/// Prints a line as it is. A closed pipe is ignored, as in `hypertide cluster start | head`; any other error ends the process.
pub fn line(words: &str) {
    match writeln!(io::stdout(), "{words}") {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        Err(error) => {
            eprintln!("hypertide: standard output: {error}");
            process::exit(1);
        }
    }
}

/// Returns true if the reader of the output has closed it.
pub fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |io: &io::Error| io.kind() == io::ErrorKind::BrokenPipe;
    error.chain().filter_map(|cause| cause.downcast_ref()).any(broken)
}
