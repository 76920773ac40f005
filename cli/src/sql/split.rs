//! Splits a text into statements by the rules of the server.

use hypertide_sql::parser::split;

/// Returns the trimmed statements of a text, without empty ones.
pub(crate) fn statements(text: &str) -> impl Iterator<Item = &str> {
    split(text).into_iter().map(str::trim)
}

/// Returns true if the text ends with a complete statement, or holds none: a further word would begin a new one.
pub(crate) fn complete(text: &str) -> bool {
    split(&format!("{text}\nword")).len() > split(text).len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<&str> {
        statements(text).collect()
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

    #[test]
    fn a_text_is_complete_after_its_last_semicolon() {
        for text in ["", "SELECT 1;", "SELECT 1; -- done", "SELECT ';';"] {
            assert!(complete(text), "{text}");
        }
        for text in ["SELECT 1", "SELECT ';", "SELECT $$;", "/* ;", "SELECT 1; SELECT"] {
            assert!(!complete(text), "{text}");
        }
    }

    #[test]
    fn any_text_comes_to_an_end() {
        for text in ["'", "\"", "$", "$$", "$a", "/*", "/", "-", "--", "*/", "ä'ä", "/*/", "$ä$;"]
        {
            assert!(statements(text).count() <= 1, "{text}");
        }
    }
}
