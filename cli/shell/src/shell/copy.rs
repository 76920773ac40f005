//! `\copy`, and the data that follow a COPY in a script.

use std::{
    fs::File,
    io::{self, BufWriter, Read, Write},
};

use anyhow::{Context, bail};
use hypertide_syntax::parser::token_end;

use super::{
    Input, Shell,
    arguments::{split_first, to_path},
    commands::create_file,
};
use crate::session::CopyStreams;

/// Size of one message of data.
const PIECE_BYTES: u64 = 64 << 10;

impl Shell {
    /// Runs a COPY whose file is on this machine.
    pub(super) async fn copy(&mut self, text: &str, input: &mut Input) -> anyhow::Result<()> {
        const USAGE: &str =
            "expected \\copy TABLE FROM FILE, or \\copy TABLE or (QUERY) TO FILE, and options";
        let (rows, is_from, rest) = split_at_direction(text).context(USAGE)?;
        let (file, options) = split_first(rest)?;
        let sql =
            format!("COPY {rows}{} {options}", if is_from { "FROM STDIN" } else { "TO STDOUT" });
        let mut reader: Box<dyn Read> = Box::new(io::empty());
        let mut writer: Box<dyn Write> = Box::new(io::sink());
        let keyword = (!rest.starts_with('\'')).then(|| file.to_lowercase());
        match (keyword.as_deref(), is_from) {
            (Some(""), _) => bail!(USAGE),
            (Some("program"), _) => {
                bail!("the shell starts no programs: use a pipe with pstdin or pstdout")
            }
            (Some("stdin" | "stdout"), _) => return self.run_statement(sql, input).await,
            (Some("pstdin" | "pstdout"), true) => reader = Box::new(io::stdin()),
            (Some("pstdin" | "pstdout"), false) => writer = Box::new(io::stdout()),
            (_, true) => {
                reader =
                    Box::new(File::open(to_path(&file)).with_context(|| format!("open {file}"))?)
            }
            (_, false) => writer = Box::new(create_file(&file)?),
        }
        let mut source = |_| {
            let mut piece = Vec::new();
            reader
                .by_ref()
                .take(PIECE_BYTES)
                .read_to_end(&mut piece)
                .with_context(|| format!("read {file}"))?;
            Ok(piece)
        };
        let streams = CopyStreams { source: &mut source, sink: &mut BufWriter::new(writer) };
        self.execute(&sql, streams, keyword.as_deref() != Some("pstdout")).await
    }
}

/// Splits at the first FROM or TO outside of parentheses. The flag is true for FROM.
fn split_at_direction(text: &str) -> Option<(&str, bool, &str)> {
    let mut at = 0;
    let mut depth = 0;
    loop {
        let end = token_end(text.as_bytes(), at);
        match text.get(at..end)?.to_lowercase().as_str() {
            "(" => depth += 1,
            ")" => depth -= 1,
            word @ ("from" | "to") if depth == 0 => {
                return Some((&text[..at], word == "from", text[end..].trim_start()));
            }
            _ => {}
        }
        at = end;
    }
}

/// The lines of an input up to `\.`.
pub(super) struct InlineData<'a> {
    input: &'a mut Input,
    has_begun: bool,
    has_ended: bool,
    is_within_line: bool,
}

impl<'a> InlineData<'a> {
    pub(super) const fn new(input: &'a mut Input) -> Self {
        Self { input, has_begun: false, has_ended: false, is_within_line: false }
    }

    /// Returns the next piece; an empty one at the end.
    pub(super) fn read_piece(&mut self, is_binary: bool) -> anyhow::Result<Vec<u8>> {
        if !std::mem::replace(&mut self.has_begun, true) && self.input.is_terminal() {
            say!("Enter the rows, and then \\. on a line of its own.");
        }
        let mut piece = Vec::new();
        while !self.has_ended && (piece.len() as u64) < PIECE_BYTES {
            let start = piece.len();
            self.has_ended = self.input.read_data(&mut piece, PIECE_BYTES)? == 0;
            if !is_binary
                && !self.is_within_line
                && matches!(piece.get(start..), Some(b"\\." | b"\\.\n" | b"\\.\r\n"))
            {
                piece.truncate(start);
                self.has_ended = true;
            }
            self.is_within_line = !piece.ends_with(b"\n");
            // The caller looks for Ctrl-C between two pieces.
            if self.input.is_terminal() {
                break;
            }
        }
        Ok(piece)
    }

    /// Skips the rest of the data of a failed COPY, which must not run as statements.
    pub(super) fn skip_rest(&mut self) -> anyhow::Result<()> {
        while self.has_begun && !self.has_ended {
            self.read_piece(false)?;
        }
        Ok(())
    }
}
