//! Functions and operators over regular expressions.

use std::borrow::Cow;

use arrow::array::ArrayRef;

use super::{
    super::{
        super::{Arguments, Function, Reader},
        substring::{Sequence as _, to_count, to_int},
        text_array::{TextArray, TextArrays},
    },
    compiled::CompiledPatterns,
    like_pattern::escape_character,
    regex::{Match, Options, Regex},
    similar_pattern::to_regex,
};
use crate::{Error, functions::growth::Growth};

pub(in crate::functions::text) const FUNCTIONS: &[Function] = &[
    Function::new("textregexeq", |args| compare(args, "", false)),
    Function::new("textregexne", |args| compare(args, "", true)),
    Function::new("texticregexeq", |args| compare(args, "i", false)),
    Function::new("texticregexne", |args| compare(args, "i", true)),
    Function::new("nameregexeq", |args| compare(args, "", false)),
    Function::new("nameregexne", |args| compare(args, "", true)),
    Function::new("nameicregexeq", |args| compare(args, "i", false)),
    Function::new("nameicregexne", |args| compare(args, "i", true)),
    Function::new("regexp_like_no_flags", |args| compare(args, "", false)),
    Function::new("regexp_like", |args| {
        let mut patterns = Patterns::with_flags(args, 2, |pattern, flags| {
            first_only("regexp_like", pattern, flags)
        })?;
        let text = args.reader::<&str>(0)?;
        args.each_row(&mut |row| Ok(patterns.get(row)?.regex.is_match(text.value(row))))
    }),
    Function::new("textregexsubstr", extract_first),
    Function::new("substring_text_text_text", extract_first),
    Function::new("regexp_match_no_flags", find_first),
    Function::new("regexp_match", find_first),
    Function::new("regexp_matches_no_flags", find_all),
    Function::new("regexp_matches", find_all),
    Function::new("regexp_split_to_array_no_flags", split_into_array),
    Function::new("regexp_split_to_array", split_into_array),
    Function::new("regexp_split_to_table_no_flags", split_into_rows),
    Function::new("regexp_split_to_table", split_into_rows),
    Function::new("regexp_count_no_start", count_matches),
    Function::new("regexp_count_no_flags", count_matches),
    Function::new("regexp_count", count_matches),
    Function::new("regexp_instr_no_start", locate_match),
    Function::new("regexp_instr_no_n", locate_match),
    Function::new("regexp_instr_no_endoption", locate_match),
    Function::new("regexp_instr_no_flags", locate_match),
    Function::new("regexp_instr_no_subexpr", locate_match),
    Function::new("regexp_instr", locate_match),
    Function::new("regexp_substr_no_start", extract_match),
    Function::new("regexp_substr_no_n", extract_match),
    Function::new("regexp_substr_no_flags", extract_match),
    Function::new("regexp_substr_no_subexpr", extract_match),
    Function::new("regexp_substr", extract_match),
    Function::new("textregexreplace_noopt", replace_by_flags),
    Function::new("textregexreplace", replace_by_flags),
    Function::new("textregexreplace_extended_no_n", replace_by_number),
    Function::new("textregexreplace_extended_no_flags", replace_by_number),
    Function::new("textregexreplace_extended", replace_by_number),
];

/// A regular expression with the option that concerns its use.
#[derive(Debug)]
struct Pattern {
    regex: Regex,
    /// True for all matches, not only the first.
    global: bool,
}

/// Compiles a pattern; the second text are its flags, or its escape character.
type Compile = fn(&str, &str) -> Result<Pattern, Error>;

/// Patterns of all rows. They are the second argument of every function.
#[derive(Debug)]
struct Patterns<'a> {
    pattern: Reader<'a, &'a str>,
    flags: Option<Reader<'a, &'a str>>,
    /// Flags without an argument for them.
    fixed_flags: &'static str,
    compile: Compile,
    compiled: CompiledPatterns<(&'a str, Option<&'a str>), Pattern>,
}

impl<'a> Patterns<'a> {
    /// Opens patterns whose flags are the argument `at`, if there are so many.
    fn with_flags(args: &'a Arguments, at: usize, compile: Compile) -> Result<Self, Error> {
        let flags = (args.count() > at).then(|| args.reader(at)).transpose()?;
        Ok(Self { flags, ..Self::new(args, "", compile)? })
    }

    fn new(
        args: &'a Arguments,
        fixed_flags: &'static str,
        compile: Compile,
    ) -> Result<Self, Error> {
        let compiled = CompiledPatterns::new();
        Ok(Self { pattern: args.reader(1)?, flags: None, fixed_flags, compile, compiled })
    }

    /// Returns the compiled pattern of a row.
    fn get(&mut self, row: usize) -> Result<&mut Pattern, Error> {
        let flags = self.flags.as_ref().map(|flags| flags.value(row));
        let key = (self.pattern.value(row), flags);
        self.compiled
            .get(key, |(pattern, flags)| (self.compile)(pattern, flags.unwrap_or(self.fixed_flags)))
    }
}

/// Compiles a pattern with any flags.
fn compile(pattern: &str, flags: &str) -> Result<Pattern, Error> {
    let options = Options::parse(flags)?;
    Ok(Pattern { regex: Regex::new(pattern, options)?, global: options.global })
}

/// Compiles a pattern for a function that has no use for the flag `g`.
fn first_only(function: &str, pattern: &str, flags: &str) -> Result<Pattern, Error> {
    if !Options::parse(flags)?.global {
        return compile(pattern, flags);
    }
    let message = format_args!("{function}() does not support the \"global\" option");
    let error = Error::of("22023", message);
    Err(match function {
        "regexp_match" => error.with_hint("Use the regexp_matches function instead."),
        _ => error,
    })
}

/// A whole number that may be left out.
struct Number<'a> {
    name: &'static str,
    values: Option<Reader<'a, i32>>,
    default: i32,
}

impl<'a> Number<'a> {
    fn new(
        args: &'a Arguments,
        at: usize,
        name: &'static str,
        default: i32,
    ) -> Result<Self, Error> {
        let values = (args.count() > at).then(|| args.reader(at)).transpose()?;
        Ok(Self { name, values, default })
    }

    /// Returns the value of a row, which must not be less than `min`.
    fn value(&self, row: usize, min: i32) -> Result<usize, Error> {
        let value = self.values.as_ref().map_or(self.default, |values| values.value(row));
        if value < min {
            return Err(self.invalid(value));
        }
        Ok(to_count(value.into()))
    }

    fn invalid(&self, value: i32) -> Error {
        let message = format_args!("invalid value for parameter \"{}\": {value}", self.name);
        Error::of("22023", message)
    }
}

/// Returns the place of a character, counted from 1; `None` if it is more than one behind the last.
fn place_of(text: &str, position: usize) -> Option<usize> {
    let count = position.saturating_sub(1);
    let (before, rest) = text.divide(count);
    (!rest.is_empty() || before.length() == count).then_some(before.len())
}

/// Returns the text of a group of a match; 0 is the whole match.
fn group_text<'a>(text: &'a str, found: &Match, group: usize) -> Option<&'a str> {
    text.get(found.group(group)?.clone())
}

/// Returns true for each text that matches, or that does not if `negated` is set.
fn compare(args: &Arguments, flags: &'static str, negated: bool) -> Result<ArrayRef, Error> {
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::new(args, flags, compile)?;
    args.each_row(&mut |row| Ok(patterns.get(row)?.regex.is_match(text.value(row)) != negated))
}

/// Returns the first match, or its first group. A third argument makes the pattern one of SIMILAR TO.
fn extract_first(args: &Arguments) -> Result<ArrayRef, Error> {
    let mut patterns = match args.count() {
        2 => Patterns::new(args, "", compile)?,
        _ => Patterns::with_flags(args, 2, |pattern, escape| {
            compile(&to_regex(pattern, escape_character(escape)?)?, "")
        })?,
    };
    let text = args.reader::<&str>(0)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let regex = &mut patterns.get(row)?.regex;
        let group = regex.groups().min(1);
        Ok(regex.find_at(text, 0).and_then(|found| group_text(text, &found, group)))
    })
}

/// Returns the texts of all groups of a match, or of the whole match if the pattern has no group.
fn group_texts<'a>(text: &'a str, found: &Match) -> TextArray<'a> {
    let first = usize::from(!found.groups.is_empty());
    let groups = (first..=found.groups.len()).map(|group| group_text(text, found, group));
    TextArray(groups.map(|text| text.map(Cow::from)).collect())
}

fn find_first(args: &Arguments) -> Result<ArrayRef, Error> {
    let compile: Compile = |pattern, flags| first_only("regexp_match", pattern, flags);
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 2, compile)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let pattern = patterns.get(row)?;
        Ok(pattern.regex.find_at(text, 0).map(|found| group_texts(text, &found)))
    })
}

fn find_all(args: &Arguments) -> Result<ArrayRef, Error> {
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 2, compile)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let pattern = patterns.get(row)?;
        let count = if pattern.global { usize::MAX } else { 1 };
        let found = pattern.regex.matches(text, 0).take(count);
        Ok(TextArrays(found.map(|found| group_texts(text, &found)).collect()))
    })
}

fn split_into_array(args: &Arguments) -> Result<ArrayRef, Error> {
    split_at_matches(args, |pattern, flags| first_only("regexp_split_to_array", pattern, flags))
}

fn split_into_rows(args: &Arguments) -> Result<ArrayRef, Error> {
    split_at_matches(args, |pattern, flags| first_only("regexp_split_to_table", pattern, flags))
}

/// Divides texts at all matches. Empty matches count only within a text, and not directly behind another match.
fn split_at_matches(args: &Arguments, compile: Compile) -> Result<ArrayRef, Error> {
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 2, compile)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let pattern = patterns.get(row)?;
        let mut parts = Vec::new();
        let mut start = 0;
        let mut last_end = 0;
        for Match { span, .. } in pattern.regex.matches(text, 0) {
            if span.start < text.len() && span.end > last_end {
                parts.extend(text.get(start..span.start));
                start = span.end;
            }
            last_end = span.end;
        }
        parts.extend(text.get(start..));
        Ok(parts.into_iter().collect::<TextArray<'_>>())
    })
}

/// Counts matches. Arguments: text, pattern, start, flags.
fn count_matches(args: &Arguments) -> Result<ArrayRef, Error> {
    let compile: Compile = |pattern, flags| first_only("regexp_count", pattern, flags);
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 3, compile)?;
    let start = Number::new(args, 2, "start", 1)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let start = start.value(row, 1)?;
        let regex = &mut patterns.get(row)?.regex;
        to_int(place_of(text, start).map_or(0, |start| regex.matches(text, start).count()))
    })
}

/// Finds the n-th match from a position.
fn find_nth(regex: &mut Regex, text: &str, start: usize, number: usize) -> Option<Match> {
    regex.matches(text, place_of(text, start)?).nth(number.saturating_sub(1))
}

/// Returns the number of the group that an argument means. Without groups, 1 is the whole match.
fn group_number(regex: &Regex, number: usize) -> usize {
    if regex.groups() == 0 && number == 1 { 0 } else { number }
}

/// Returns positions of matches. Arguments: text, pattern, start, number of the match, 1 for its end, flags, group.
fn locate_match(args: &Arguments) -> Result<ArrayRef, Error> {
    let compile: Compile = |pattern, flags| first_only("regexp_instr", pattern, flags);
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 5, compile)?;
    let start = Number::new(args, 2, "start", 1)?;
    let number = Number::new(args, 3, "n", 1)?;
    let at_end = Number::new(args, 4, "endoption", 0)?;
    let group = Number::new(args, 6, "subexpr", 0)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let start = start.value(row, 1)?;
        let number = number.value(row, 1)?;
        let end = match at_end.value(row, 0)? {
            0 => false,
            1 => true,
            other => return Err(at_end.invalid(to_int(other)?)),
        };
        let group = group.value(row, 0)?;
        let regex = &mut patterns.get(row)?.regex;
        let group = group_number(regex, group);
        let found = find_nth(regex, text, start, number);
        let place = found.as_ref().and_then(|found| found.group(group));
        let place = place.map(|span| if end { span.end } else { span.start });
        let before = place.and_then(|place| text.get(..place));
        before.map_or(Ok(0), |before| to_int(before.length() + 1))
    })
}

/// Returns texts of matches. Arguments: text, pattern, start, number of the match, flags, group.
fn extract_match(args: &Arguments) -> Result<ArrayRef, Error> {
    let compile: Compile = |pattern, flags| first_only("regexp_substr", pattern, flags);
    let text = args.reader::<&str>(0)?;
    let mut patterns = Patterns::with_flags(args, 4, compile)?;
    let start = Number::new(args, 2, "start", 1)?;
    let number = Number::new(args, 3, "n", 1)?;
    let group = Number::new(args, 5, "subexpr", 0)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let start = start.value(row, 1)?;
        let number = number.value(row, 1)?;
        let group = group.value(row, 0)?;
        let regex = &mut patterns.get(row)?.regex;
        let group = group_number(regex, group);
        let found = find_nth(regex, text, start, number);
        Ok(found.and_then(|found| group_text(text, &found, group)))
    })
}

/// Replaces the first match, or all with the flag `g`. Arguments: text, pattern, replacement, flags.
fn replace_by_flags(args: &Arguments) -> Result<ArrayRef, Error> {
    let text = args.reader::<&str>(0)?;
    let new = args.reader::<&str>(2)?;
    let growth = Growth::default();
    let mut patterns = Patterns::with_flags(args, 3, |pattern, flags| {
        let error = |error: Error| match flags.starts_with(|first: char| first.is_ascii_digit()) {
            true => error.with_hint(
                "If you meant to use regexp_replace() with a start parameter, cast the fourth \
                 argument to integer explicitly.",
            ),
            false => error,
        };
        compile(pattern, flags).map_err(error)
    })?;
    args.each_row(&mut |row| {
        let pattern = patterns.get(row)?;
        let number = usize::from(!pattern.global);
        replace_matches(
            &growth,
            &mut pattern.regex,
            text.value(row),
            new.value(row),
            Some(0),
            number,
        )
    })
}

/// Replaces one match, or all if its number is 0. Arguments: text, pattern, replacement, start, number, flags.
fn replace_by_number(args: &Arguments) -> Result<ArrayRef, Error> {
    let text = args.reader::<&str>(0)?;
    let new = args.reader::<&str>(2)?;
    let growth = Growth::default();
    let mut patterns = Patterns::with_flags(args, 5, compile)?;
    let start = Number::new(args, 3, "start", 1)?;
    let number = Number::new(args, 4, "n", 1)?;
    args.each_row(&mut |row| {
        let text = text.value(row);
        let start = start.value(row, 1)?;
        let number = number.value(row, 0)?;
        let regex = &mut patterns.get(row)?.regex;
        replace_matches(&growth, regex, text, new.value(row), place_of(text, start), number)
    })
}

/// Replaces the match with this number from `start` on, or all if the number is 0.
fn replace_matches<'a>(
    growth: &Growth,
    regex: &mut Regex,
    text: &'a str,
    new: &str,
    start: Option<usize>,
    number: usize,
) -> Result<Cow<'a, str>, Error> {
    let Some(start) = start else { return Ok(text.into()) };
    let references = new.matches('\\').count();
    let (skipped, count) = if number == 0 { (0, usize::MAX) } else { (number - 1, 1) };
    let mut result = String::new();
    let mut copied = 0;
    for found in regex.matches(text, start).skip(skipped).take(count) {
        result.push_str(text.get(copied..found.span.start).unwrap_or_default());
        // A reference to a group adds at most the whole match.
        growth.add(new.len() + references.saturating_mul(found.span.len()))?;
        write_replacement(new, text, &found, &mut result);
        copied = found.span.end;
    }
    match text.get(copied..) {
        Some(rest) if copied > 0 || !result.is_empty() => Ok((result + rest).into()),
        _ => Ok(text.into()),
    }
}

/// Writes a replacement: `\1` stands for a group, `\&` for the whole match and `\\` for a backslash.
fn write_replacement(new: &str, text: &str, found: &Match, out: &mut String) {
    let mut rest = new;
    while let Some((before, behind)) = rest.split_once('\\') {
        out.push_str(before);
        let mut characters = behind.chars();
        let group = match characters.next() {
            Some('&') => Some(0),
            Some(digit @ '1'..='9') => digit.to_digit(10),
            Some('\\') => {
                out.push('\\');
                rest = characters.as_str();
                continue;
            }
            _ => None,
        };
        match group {
            Some(group) => {
                let group = group_text(text, found, to_count(group.into()));
                out.push_str(group.unwrap_or_default());
                rest = characters.as_str();
            }
            None => {
                out.push('\\');
                rest = behind;
            }
        }
    }
    out.push_str(rest);
}
