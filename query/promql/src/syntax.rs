//! Guard around `promql-parser`.
//!
//! That parser recurses over its tree, panics on huge durations, and compiles regular expressions in another dialect
//! with 10 MB for each. So it reads only checked tokens, with numbers in place of the regular expressions.

use promql_parser::{
    label::MatchOp,
    parser::{self, Expr, VectorSelector},
    util::{parse_str_radix, unquote_string},
};

use crate::{LabelMatcher, Result, bad_data, labels::NAME_LABEL, parse_duration_ms, unsupported};

const TEXT_BYTES_MAX: usize = 256 << 10;
/// Each parenthesis, each range and each operator of a chain counts as a level.
const DEPTH_MAX: usize = 128;
const REGEXES_MAX: usize = 256;
const OPERATORS: [&str; 17] = [
    "+", "-", "*", "/", "%", "^", "==", "!=", "<", ">", "<=", ">=", "and", "or", "unless", "atan2",
    "[",
];

pub(crate) struct ParsedText {
    pub root: Expr,
    patterns: Vec<String>,
}

impl ParsedText {
    pub(crate) fn new(text: &str) -> Result<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return bad_data(format!(
                "the query has {} bytes, and the limit is {TEXT_BYTES_MAX}",
                text.len()
            ));
        }
        let mut tokens = split_tokens(text)?;
        check_size(&tokens)?;
        check_numbers(&mut tokens)?;
        let mut patterns = Vec::new();
        let mut checked = String::new();
        for (previous, token) in [""].iter().chain(&tokens).zip(&tokens) {
            if matches!(*previous, "=~" | "!~") {
                // Neither form accepts an empty value, which leaves that rule to `matchers_of`.
                let suffix = if *previous == "!~" { "|" } else { "" };
                checked += &format!("'{}{suffix}'", patterns.len());
                let pattern = token.starts_with(['"', '\'', '`']).then(|| unquote_string(token));
                let Some(Ok(pattern)) = pattern else {
                    return bad_data(format!("parse error: {token} is not a valid string"));
                };
                patterns.push(pattern);
            } else if is_number(token) {
                checked.extend([" "].into_iter().chain(token.split('_')));
            } else {
                checked.extend([" ", token]);
            }
        }
        match (parser::parse(&checked), find_new_syntax(&tokens)) {
            (Ok(root), _) => Ok(Self { root, patterns }),
            (Err(_), Some(feature)) => unsupported(feature),
            (Err(error), None) => bad_data(format!("parse error: {error}")),
        }
    }

    pub(crate) fn matchers_of(&self, selector: &VectorSelector) -> Result<Vec<LabelMatcher>> {
        if !selector.matchers.or_matchers.is_empty() {
            return unsupported("\"or\" between label matchers");
        }
        let name = selector.name.iter().map(|name| LabelMatcher::new(NAME_LABEL, "=", name));
        let others = selector.matchers.matchers.iter().map(|matcher| {
            let mut value = &matcher.value;
            if let MatchOp::Re(_) | MatchOp::NotRe(_) = matcher.op {
                let number = value.trim_end_matches('|').parse::<usize>().ok();
                value =
                    number.and_then(|n| self.patterns.get(n)).expect("each pattern has a number");
            }
            LabelMatcher::new(&matcher.name, &matcher.op.to_string(), value)
        });
        let matchers = name.chain(others).collect::<Result<Vec<_>>>()?;
        if matchers.iter().all(|matcher| matcher.matches("")) {
            return bad_data("a selector needs a matcher that rejects the empty value");
        }
        Ok(matchers)
    }
}

/// Parses a selector without range, `offset` or `@`, as in the parameter `match[]`.
pub fn parse_selector(text: &str) -> Result<Vec<LabelMatcher>> {
    let parsed = ParsedText::new(text)?;
    match &parsed.root {
        Expr::VectorSelector(selector @ VectorSelector { offset: None, at: None, .. }) => {
            parsed.matchers_of(selector)
        }
        _ => bad_data(format!("{text:?} is not a selector of series")),
    }
}

fn split_tokens(text: &str) -> Result<Vec<&str>> {
    let mut tokens = Vec::new();
    let mut is_in_range = false;
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let pairs = ["==", "!=", "<=", ">=", "=~", "!~"];
        let is_in_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
        let length = match first {
            '#' => rest.find(['\n', '\r']),
            '"' | '\'' | '`' => Some(measure_string(rest, first)?),
            '0'..='9' | '.' => measure_number(rest),
            ':' if is_in_range => Some(1),
            _ if is_in_name(first) => rest.find(|c| !is_in_name(c)),
            _ if pairs.iter().any(|pair| rest.starts_with(pair)) => Some(2),
            _ if first.is_ascii() => Some(1),
            _ => return bad_data(format!("parse error: {first:?} must stand within quotes")),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        tokens.extend((first != '#').then_some(token));
        is_in_range = first == '[' || (is_in_range && first != ']');
        rest = after.trim_start();
    }
    Ok(tokens)
}

fn measure_string(text: &str, quote: char) -> Result<usize> {
    let mut is_escaped = false;
    for (position, c) in text.char_indices().skip(1) {
        // `unquote_string` would panic.
        if is_escaped && !c.is_ascii() {
            return bad_data(format!("parse error: a string cannot escape {c:?}"));
        }
        if c == quote && !is_escaped {
            return Ok(position + 1);
        }
        is_escaped = c == '\\' && quote != '`' && !is_escaped;
    }
    bad_data("parse error: a string has no closing quote")
}

fn measure_number(text: &str) -> Option<usize> {
    let is_decimal = !text.starts_with("0x") && !text.starts_with("0X");
    let mut takes_sign = false;
    text.find(|c: char| {
        let is_part =
            c.is_ascii_alphanumeric() || "._".contains(c) || (takes_sign && "+-".contains(c));
        takes_sign = is_decimal && "eE".contains(c);
        !is_part
    })
}

/// Bounds the number of regular expressions and the height of the tree.
fn check_size(tokens: &[&str]) -> Result<()> {
    let regexes =
        tokens.iter().filter(|token| matches!(**token, "=~" | "!~" | "label_replace")).count();
    if regexes > REGEXES_MAX {
        return bad_data(format!(
            "the query has {regexes} regular expressions, and the limit is {REGEXES_MAX}"
        ));
    }
    // For each open parenthesis: its operators so far, and the height of its highest child.
    let mut outer = Vec::new();
    let mut level = (0, 0);
    let mut is_in_braces = false;
    for &token in tokens {
        match token {
            "{" | "}" => is_in_braces = token == "{",
            _ if is_in_braces => {}
            "(" => outer.push(std::mem::take(&mut level)),
            ")" => match outer.pop() {
                Some((operators, height)) => {
                    level = (operators, (level.0 + level.1 + 1).max(height))
                }
                None => return bad_data("parse error: \")\" closes no parenthesis"),
            },
            _ => level.0 += usize::from(is_one_of(token, &OPERATORS)),
        }
        if outer.len() + level.0 + level.1 > DEPTH_MAX {
            return bad_data(format!(
                "the query nests more than {DEPTH_MAX} parentheses and operators"
            ));
        }
    }
    Ok(())
}

/// Bounds all durations, and writes `0s` as `0`, the only form that the parser takes.
fn check_numbers(tokens: &mut [&str]) -> Result<()> {
    let mut takes_duration = false;
    for token in tokens {
        let digits = token.replace('_', "");
        let is_duration = is_number(token) && (takes_duration || parse_str_radix(&digits).is_err());
        if is_duration && parse_duration_ms(&digits)? == 0 {
            *token = "0";
        }
        takes_duration = is_one_of(token, &["[", ":", "offset"])
            || (takes_duration && is_one_of(token, &["+", "-"]));
    }
    Ok(())
}

/// Names syntax of Prometheus that the parser lacks.
fn find_new_syntax(tokens: &[&str]) -> Option<&'static str> {
    let mut is_in_range = false;
    let mut is_in_offset = false;
    [""].iter().chain(tokens).zip(tokens).find_map(|(&previous, &token)| {
        is_in_range = previous == "[" || (is_in_range && previous != "]");
        is_in_offset = previous == "offset" || (is_in_offset && "+-".contains(previous));
        let starts_term = is_one_of(token, &["(", "step", "range", "min_of", "max_of"]);
        match (previous, token) {
            (_, "anchored") => Some("the modifier \"anchored\""),
            (_, "smoothed") => Some("the modifier \"smoothed\""),
            ("<" | ">", "/") => Some("trimming histograms with \"</\" or \">/\""),
            ("info", "(") => Some("the experimental function \"info\""),
            _ if (is_in_range && "(+-*/%^".contains(token)) || (is_in_offset && starts_term) => {
                Some("arithmetic on durations")
            }
            _ => None,
        }
    })
}

fn is_number(token: &str) -> bool {
    token.starts_with(|c: char| c.is_ascii_digit() || c == '.') || is_one_of(token, &["inf", "nan"])
}

fn is_one_of(token: &str, words: &[&str]) -> bool {
    words.iter().any(|word| word.eq_ignore_ascii_case(token))
}
