//! Options of regular expressions, given as letters: `regexp_replace(x, 'a', 'b', 'gi')` or `(?i)` in a pattern.

use super::invalid;
use crate::Error;

/// Options of a regular expression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::functions::text::pattern) struct Options {
    /// `i`: upper and lower case are the same.
    pub(in crate::functions::text::pattern) ignore_case: bool,
    /// `x`: blanks and comments in the pattern have no meaning.
    pub(super) expanded: bool,
    /// `p`, `n`: `.` and `[^...]` do not match a newline.
    pub(super) newline_stops: bool,
    /// `w`, `n`: `^` and `$` match at each line.
    pub(super) newline_anchors: bool,
    /// `q`: the pattern is a plain text.
    pub(super) literal: bool,
    /// `g`: all matches, not only the first.
    pub(in crate::functions::text::pattern) global: bool,
}

impl Options {
    /// Reads the letters that a function takes as argument.
    pub(in crate::functions::text::pattern) fn parse(letters: &str) -> Result<Self, Error> {
        let mut options = Self::default();
        for letter in letters.chars() {
            match letter {
                'g' => options.global = true,
                'q' => options.literal = true,
                letter => {
                    if !options.apply(letter)? {
                        let message =
                            format_args!("invalid regular expression option: \"{letter}\"");
                        return Err(Error::of("22023", message));
                    }
                }
            }
        }
        if options.literal && (options.expanded || options.newline_stops || options.newline_anchors)
        {
            return Err(invalid("invalid argument to regex function"));
        }
        Ok(options)
    }

    /// Applies a letter that is valid both as argument and in a pattern. Returns false if it has no meaning.
    pub(super) fn apply(&mut self, letter: char) -> Result<bool, Error> {
        match letter {
            'b' | 'e' => {
                let what = format_args!("option \"{letter}\" of regular expressions");
                return Err(Error::unsupported(what));
            }
            'i' => self.ignore_case = true,
            'c' => self.ignore_case = false,
            'x' => self.expanded = true,
            't' => self.expanded = false,
            'm' | 'n' | 'p' | 'w' | 's' => {
                self.newline_stops = matches!(letter, 'm' | 'n' | 'p');
                self.newline_anchors = matches!(letter, 'm' | 'n' | 'w');
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
