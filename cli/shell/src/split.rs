//! Splits a text into statements by the rules of the server.

use hypertide_syntax::parser::{split, token_end};

/// A part of the shell's input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InputPiece {
    Statement(String),
    /// The rest of a line after a backslash.
    Command(String),
}

/// Finds statements and backslash commands in a text that arrives line by line.
#[derive(Debug, Default)]
pub(super) struct Scanner {
    text: String,
    /// Start of the unfinished statement in `text`, and end of its scanned part.
    start: usize,
    at: usize,
    /// True once the statement has more than comments.
    is_filled: bool,
    open_parentheses: usize,
    /// The character without which the quote or comment at `at` cannot end.
    awaited: Option<char>,
}

impl Scanner {
    /// Appends a line.
    pub(super) fn push(&mut self, line: &str) {
        self.text.drain(..self.start);
        self.at -= std::mem::take(&mut self.start);
        self.text.push_str(line);
        if !line.ends_with('\n') {
            self.text.push('\n');
        }
        self.awaited.take_if(|awaited| line.contains(*awaited));
    }

    /// Returns the next complete piece.
    pub(super) fn next_piece(&mut self) -> Option<InputPiece> {
        while self.awaited.is_none() {
            let rest = &self.text[self.at..];
            let first = rest.chars().next()?;
            if first == '\\' {
                // A pasted text has further lines.
                let length = rest.find('\n')?;
                let command = rest[1..length].trim().to_owned();
                self.text.drain(self.at..self.at + length);
                return Some(InputPiece::Command(command));
            }
            let end = token_end(self.text.as_bytes(), self.at);
            let is_blank = first.is_ascii_whitespace() || rest.starts_with("--");
            // The text ends with a line feed, which no closed token includes.
            if !is_blank && end >= self.text.len() {
                self.awaited = Some(if first == '/' { '*' } else { first });
                break;
            }
            self.is_filled |= !is_blank && first != ';' && !rest.starts_with("/*");
            if is_blank && self.start == self.at {
                self.start = end;
            }
            self.at = end;
            match first {
                '(' => self.open_parentheses += 1,
                ')' => self.open_parentheses = self.open_parentheses.saturating_sub(1),
                ';' if self.open_parentheses == 0 && is_complete(self.pending_up_to(end)) => {
                    let statement = self.pending_up_to(end).to_owned();
                    self.start = end;
                    if std::mem::take(&mut self.is_filled) {
                        return Some(InputPiece::Statement(statement));
                    }
                }
                _ => {}
            }
        }
        None
    }

    fn pending_up_to(&self, end: usize) -> &str {
        &self.text[self.start..end]
    }

    /// Returns the unfinished statement.
    pub(super) fn pending(&self) -> Option<&str> {
        (self.is_filled || self.awaited.is_some())
            .then(|| self.pending_up_to(self.pending_end()).trim_end())
    }

    fn pending_end(&self) -> usize {
        if self.awaited.is_some() { self.text.len() } else { self.at }
    }

    /// Removes and returns the unfinished statement.
    pub(super) fn take(&mut self) -> Option<String> {
        let statement = self.pending().map(str::to_owned);
        *self = Self { text: self.text.split_off(self.pending_end()), ..Self::default() };
        statement
    }

    /// Returns the character of the prompt that shows what is open.
    pub(super) fn prompt_mark(&self) -> char {
        match self.awaited {
            Some(mark) => mark,
            None if self.open_parentheses > 0 => '(',
            None if self.is_filled => '-',
            None => '=',
        }
    }
}

/// Returns true if a further word would begin a new statement, unlike within BEGIN ATOMIC.
fn is_complete(text: &str) -> bool {
    split(&format!("{text}word")).last() == Some(&"word")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<&str> {
        split(text).into_iter().map(str::trim).collect()
    }

    #[test]
    fn statements_end_at_semicolons_outside_quotes() {
        assert_eq!(all("SELECT 1; SELECT ';' ;"), ["SELECT 1", "SELECT ';'"]);
        assert_eq!(all("SELECT 'it''s;' , \"a;b\""), ["SELECT 'it''s;' , \"a;b\""]);
        assert_eq!(
            all("SELECT $$a;b$$, $t$;$$;$t$; SELECT $1"),
            ["SELECT $$a;b$$, $t$;$$;$t$", "SELECT $1"]
        );
        assert_eq!(
            all(r"SELECT E'a\'; b'; SELECT a$b$, a$$; END"),
            [r"SELECT E'a\'; b'", "SELECT a$b$, a$$", "END"]
        );
        assert_eq!(all("SELECT 'ä;ö'; SELECT 'ü'"), ["SELECT 'ä;ö'", "SELECT 'ü'"]);
    }

    #[test]
    fn comments_hide_semicolons_and_are_no_statements() {
        assert_eq!(
            all("-- a;b\nSELECT 1 /* ; /* ; */ ; */; -- end;"),
            ["-- a;b\nSELECT 1 /* ; /* ; */ ; */"]
        );
        assert_eq!(all(" ; ;; "), [""; 0]);
    }

    fn scan(text: &str) -> (Vec<InputPiece>, char) {
        let mut scanner = Scanner::default();
        let mut pieces = Vec::new();
        for line in text.lines() {
            scanner.push(line);
            pieces.extend(std::iter::from_fn(|| scanner.next_piece()));
        }
        (pieces, scanner.prompt_mark())
    }

    #[test]
    fn a_statement_of_several_lines_stays_whole() {
        for text in [
            "DO $ä$\n\\q ; $$\n$ä$;",
            "SELECT E'\\\n\\';\n', 1ä /* ;\n*/;",
            "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC\nSELECT CASE WHEN true THEN 1 END;\nSELECT 2; END;",
        ] {
            let pieces =
                vec![InputPiece::Statement(text.to_owned()), InputPiece::Command("x".to_owned())];
            assert_eq!(scan(&format!(";-- a;\n{text} \\x")), (pieces, '='));
        }
    }

    #[test]
    fn the_prompt_shows_what_is_open() {
        let marks = ["/**/", "a", "';", "\";", "$$;", "/*;", "(;"].map(|text| scan(text).1);
        assert_eq!(String::from_iter(marks), "=-'\"$*(");
    }

    #[test]
    fn any_text_comes_to_an_end() {
        for text in ["'", "\"", "$", "$$", "$a", "/*", "/", "-", "--", "*/", "ä'ä", "/*/", "$ä$;"]
        {
            assert!(all(text).len() <= 1, "{text}");
        }
    }
}
