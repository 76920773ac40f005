//! Answers of a PostgreSQL server, recorded in files of tab-separated values, for tests.

use crate::Error;

/// Returns the fields of each line. COPY has escaped line ends, tabs and backslashes.
pub(crate) fn lines(recorded: &'static str) -> impl Iterator<Item = Vec<String>> {
    recorded.lines().map(|line| line.split('\t').map(unescaped).collect())
}

fn unescaped(field: &str) -> String {
    let mut out = String::with_capacity(field.len());
    let mut rest = field.chars();
    while let Some(character) = rest.next() {
        out.push(match character {
            '\\' => match rest.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some(other) => other,
                None => '\\',
            },
            other => other,
        });
    }
    out
}

/// Returns an answer in the form of the recorded ones: the text of the value, or the error with all its fields.
pub(crate) fn answer(result: Result<Option<String>, Error>) -> String {
    let error = match result {
        Ok(value) => return value.unwrap_or_else(|| "NULL".to_owned()),
        Err(error) => error,
    };
    let mut text = format!("ERROR {} {}", error.state.0, error.message);
    for (name, field) in
        [("DETAIL", error.detail), ("HINT", error.hint), ("CONTEXT", error.context)]
    {
        if let Some(field) = field {
            text.push_str(&format!(" {name} {field}"));
        }
    }
    text
}

/// Fails with a list of all lines whose last field is not the answer to the others.
pub(crate) fn assert_answers(
    recorded: &'static str,
    mut ask: impl FnMut(&[String]) -> Result<Option<String>, Error>,
) {
    let mut wrong = Vec::new();
    for line in lines(recorded) {
        let Some((expected, question)) = line.split_last() else { continue };
        let found = answer(ask(question));
        if found != *expected {
            wrong.push(format!("{}\n     got {found}\n  wanted {expected}", question.join("  ")));
        }
    }
    assert!(wrong.is_empty(), "{} wrong answers:\n{}", wrong.len(), wrong.join("\n"));
}
