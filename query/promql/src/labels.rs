//! Label sets, their matchers and their grouping.

use std::collections::{BTreeMap, BTreeSet};

use promql_parser::parser::LabelModifier;
use regex::{Regex, RegexBuilder};

use crate::{Result, bad_data};

pub(crate) const NAME_LABEL: &str = "__name__";

/// Labels of a series, with `__name__` and without empty values.
pub type LabelSet = BTreeMap<String, String>;

/// A condition on one label. A missing label counts as `""`.
#[derive(Clone, Debug)]
pub struct LabelMatcher {
    pub name: String,
    value: String,
    regex: Option<Regex>,
    is_negated: bool,
}

impl LabelMatcher {
    /// Takes one of the operators `=`, `!=`, `=~` and `!~`.
    pub fn new(name: &str, operator: &str, value: &str) -> Result<Self> {
        let regex = match operator {
            "=" | "!=" => None,
            "=~" | "!~" => Some(compile_regex(value)?),
            _ => return bad_data(format!("{operator:?} is not an operator for labels")),
        };
        Ok(Self {
            name: name.into(),
            value: value.into(),
            regex,
            is_negated: operator.starts_with('!'),
        })
    }

    pub fn matches(&self, value: &str) -> bool {
        let regex = self.regex.as_ref();
        regex.map_or_else(|| self.value == value, |regex| regex.is_match(value)) != self.is_negated
    }

    /// Returns the value of a matcher with `=`.
    pub fn exact_value(&self) -> Option<&str> {
        (self.regex.is_none() && !self.is_negated).then_some(&self.value)
    }
}

/// A clause `by` or `on`, or else `without` or `ignoring`.
#[derive(Clone, Debug)]
pub(crate) struct LabelGrouping {
    names: BTreeSet<String>,
    is_inclusive: bool,
}

impl LabelGrouping {
    pub(crate) fn new(clause: Option<&LabelModifier>, is_inclusive_by_default: bool) -> Self {
        Self {
            names: clause.iter().flat_map(|clause| clause.labels().labels.clone()).collect(),
            is_inclusive: clause.map_or(is_inclusive_by_default, LabelModifier::is_include),
        }
    }

    pub(crate) fn keeps(&self, name: &str) -> bool {
        self.names.contains(name) == self.is_inclusive
    }

    pub(crate) fn group_of(&self, labels: &LabelSet) -> LabelSet {
        let is_key = |name: &str| self.keeps(name) && (self.is_inclusive || name != NAME_LABEL);
        let keys = labels.iter().filter(|(name, _)| is_key(name));
        keys.map(|(name, value)| (name.clone(), value.clone())).collect()
    }
}

pub(crate) fn get_label<'a>(labels: &'a LabelSet, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

pub(crate) fn set_label(labels: &mut LabelSet, name: &str, value: &str) {
    if value.is_empty() {
        labels.remove(name);
    } else {
        labels.insert(name.into(), value.into());
    }
}

/// Removes the labels that describe a metric, since they no longer hold for a computed value.
pub(crate) fn drop_name(labels: &mut LabelSet) {
    for name in [NAME_LABEL, "__type__", "__unit__"] {
        labels.remove(name);
    }
}

/// Compiles a pattern of RE2 that must match a whole value. Its memory is linear in its length.
pub(crate) fn compile_regex(pattern: &str) -> Result<Regex> {
    let Some(translated) = translate_regex(pattern) else {
        return bad_data(format!("the regular expression {pattern:?} is incomplete"));
    };
    let mut builder = RegexBuilder::new(&format!("^(?s:{translated})$"));
    builder.octal(true).nest_limit(50).size_limit((1 << 20) + 256 * pattern.len());
    builder.build().or_else(|error| {
        let error = error.to_string();
        let reason = error.rsplit_once("error: ").map_or(&*error, |(_, reason)| reason);
        bad_data(format!("the regular expression {pattern:?} is invalid: {reason}"))
    })
}

/// Bridges the dialects: RE2 has ASCII classes, `\Q…\E`, literal braces, and no operations on classes.
fn translate_regex(mut rest: &str) -> Option<String> {
    let mut output = String::new();
    let mut is_in_class = false;
    // A stray `)` would escape from the anchors.
    let mut open_groups = 0_usize;
    while let Some(first) = rest.chars().next() {
        let starts =
            |prefixes: &[&str]| prefixes.iter().find(|p| rest.starts_with(**p)).map(|p| p.len());
        let length = match first {
            '\\' if rest.starts_with(r"\Q") => rest.find(r"\E").map_or(rest.len(), |end| end + 2),
            '\\' if starts(&[r"\p{", r"\P{", r"\x{"]).is_some() => rest.find('}')? + 1,
            '\\' => 1 + rest.chars().nth(1)?.len_utf8(),
            '[' if !is_in_class => starts(&["[^]", "[]", "["])?,
            '[' if rest.starts_with("[:") => rest.find(":]")? + 2,
            _ => first.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(length);
        match first {
            '(' if !is_in_class => open_groups += 1,
            ')' if !is_in_class => open_groups = open_groups.checked_sub(1)?,
            _ => {}
        }
        match token {
            r"\d" => output += "[0-9]",
            r"\D" => output += "[^0-9]",
            r"\w" => output += "[[:word:]]",
            r"\W" => output += "[[:^word:]]",
            r"\s" => output += r"[\t\n\f\r ]",
            r"\S" => output += r"[^\t\n\f\r ]",
            r"\b" | r"\B" => output.extend(["(?-u:", token, ")"]),
            r"\<" | r"\>" => output += &token[1..],
            "[" | "&" | "~" if is_in_class => output.extend(["\\", token]),
            "{" if !continues_repetition(rest) => output += r"\{",
            _ => match token.strip_prefix(r"\Q") {
                Some(quoted) => output += &regex::escape(quoted.trim_end_matches(r"\E")),
                None => output += token,
            },
        }
        is_in_class = first == '[' || (is_in_class && first != ']');
    }
    Some(output)
}

fn continues_repetition(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let rest = text.trim_start_matches(is_digit);
    let rest = rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(is_digit);
    text.starts_with(is_digit) && rest.starts_with('}')
}
