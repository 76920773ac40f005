//! The line editor, with its prompt and its history.

use std::{io, path::PathBuf};

use anyhow::Context;
use hypertide_client::output::escape_to_one_line;
use hypertide_syntax::parser::role::without_password;
use rustyline::{CompletionType, Config, Editor, error::ReadlineError, history::FileHistory};
use tokio::sync::mpsc;

use super::{completion::SqlCompleter, input::InputLine};
use crate::{session::Session, split::Scanner};

const HISTORY_ENTRIES_MAX: usize = 2000;

/// The terminal of an interactive shell.
pub(super) struct Terminal {
    /// `None` while its thread waits for a line.
    editor: Option<Box<Editor<SqlCompleter, FileHistory>>>,
    history_file: Option<PathBuf>,
    /// The lines of the next entry of the history.
    entry: String,
}

impl Terminal {
    pub(super) fn open() -> anyhow::Result<Self> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .max_history_size(HISTORY_ENTRIES_MAX)?;
        let mut editor = Editor::with_config(config.build()).context("open the terminal")?;
        let named = std::env::var_os("HYPERTIDE_HISTORY").map(PathBuf::from);
        let history_file = named.or_else(|| Some(std::env::home_dir()?.join(".hypertide_history")));
        // The editor changes the mode of the file, which must not happen to a device such as /dev/null.
        let history_file = history_file.filter(|path| path.is_file() || !path.exists());
        if let Some(path) = history_file.as_ref().filter(|path| path.exists())
            && let Err(error) = editor.load_history(path)
        {
            note!("cannot read {}: {error}", path.display());
        }
        Ok(Self { editor: Some(Box::new(editor)), history_file, entry: String::new() })
    }

    /// Returns the numbers of columns and lines, if the output goes to the terminal, too.
    pub(super) fn size(&mut self) -> Option<(usize, usize)> {
        self.editor.as_mut()?.dimensions().map(|(columns, lines)| (columns.into(), lines.into()))
    }

    /// Prompts for a line, and meanwhile runs the queries of the completion.
    pub(super) async fn read_line(
        &mut self,
        scanner: &Scanner,
        session: &mut Session,
    ) -> anyhow::Result<InputLine> {
        if scanner.pending().is_none() {
            self.finish_entry();
        }
        session.interrupts.reset();
        let database = escape_to_one_line(session.at.login.database_name());
        let prompt = format!("{database}{}{} ", scanner.prompt_mark(), session.prompt_marks());
        let (lookups, mut requests) = mpsc::channel(1);
        let mut editor = self.editor.take().context("the line editor has failed")?;
        editor.set_helper(Some(SqlCompleter {
            earlier: scanner.pending().unwrap_or_default().to_owned(),
            lookups,
        }));
        let reading = tokio::task::spawn_blocking(move || {
            let line = editor.readline(&prompt);
            editor.set_helper(None);
            (editor, line)
        });
        while let Some(lookup) = requests.recv().await {
            lookup.answer(session).await;
        }
        let (editor, line) = reading.await?;
        self.editor = Some(editor);
        session.interrupts.reset();
        let line = match line {
            Ok(line) => line,
            Err(ReadlineError::Interrupted) => return Ok(InputLine::Discard),
            Err(ReadlineError::Eof) => return Ok(InputLine::End),
            Err(ReadlineError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                note!("the terminal does not send UTF-8");
                return Ok(InputLine::Discard);
            }
            Err(error) => return Err(error).context("read the terminal"),
        };
        self.entry.extend([&line, "\n"]);
        Ok(match (scanner.pending(), line.trim().trim_end_matches(';').to_lowercase().as_str()) {
            (None, "exit" | "quit") => InputLine::End,
            (None, "help") => InputLine::Text("\\?".to_owned()),
            _ => InputLine::Text(line),
        })
    }

    /// Appends the typed lines to the history and its file. Only a whole statement shows where its password is.
    fn finish_entry(&mut self) {
        let entry = std::mem::take(&mut self.entry);
        let Some(editor) = self.editor.as_mut().filter(|_| !entry.trim().is_empty()) else {
            return;
        };
        let added = editor.add_history_entry(without_secrets(entry.trim()));
        if let Some(path) = &self.history_file
            && let Err(error) = added.and_then(|_| editor.append_history(path))
        {
            note!("cannot write {}: {error}", path.display());
            self.history_file = None;
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.finish_entry();
    }
}

/// Cuts a text off before the password in a statement or a connection URL.
fn without_secrets(text: &str) -> String {
    let in_url = text.match_indices("://").find_map(|(at, _)| {
        let (user, _) = text[at + 3..].lines().next()?.rsplit_once('@')?;
        Some(at + 3 + user.find(':')?)
    });
    let end = in_url.into_iter().chain(text.find("password=")).fold(text.len(), usize::min);
    without_password(&text[..end]).into_owned()
}
