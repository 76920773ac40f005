//! Tests that indexes can serve, derived from conditions that they cannot: ORs, and patterns with a fixed prefix.
//!
//! ```text
//! (a, b) > (1, 2)     branches  a > 1  |  a = 1, b > 2      all rows pass  a >= 1
//! name LIKE 'ab%c'                                          all rows pass  name >= 'ab', name < 'ac'
//! ```

use std::cmp::Ordering;

use hypertide_proto::predicate::{Test, Value};
use hypertide_sql::functions::regex_prefix;

/// Greatest number of tests and branches in an OR.
const PARTS_MAX: usize = 4096;

/// A condition as an OR of ANDs.
#[derive(Debug)]
pub(crate) struct OrBranches<T>(pub(crate) Vec<Vec<T>>);

/// A function that is true only for texts with a prefix, which its second argument gives.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PrefixMatch {
    Like,
    Regex,
    StartsWith,
}

impl<T: Clone> OrBranches<T> {
    /// Returns the condition that all these tests pass.
    pub(crate) fn all_of(tests: impl IntoIterator<Item = T>) -> Self {
        Self(vec![Vec::from_iter(tests)])
    }

    /// Returns the OR of both; `None` if it is too large.
    pub(crate) fn or(mut self, other: Self) -> Option<Self> {
        self.0.extend(other.0);
        (self.count_parts() <= PARTS_MAX).then_some(self)
    }

    /// Returns the AND of both; `None` if it is too large.
    pub(crate) fn and(self, other: Self) -> Option<Self> {
        let parts = self.count_parts() * other.0.len() + other.count_parts() * self.0.len();
        let pairs = self.0.iter().flat_map(|one| other.0.iter().map(move |two| (one, two)));
        let joined = pairs.map(|(one, two)| [one.as_slice(), two].concat());
        (parts <= PARTS_MAX).then(|| Self(joined.collect()))
    }

    fn count_parts(&self) -> usize {
        self.0.iter().map(|tests| 1 + tests.len()).sum()
    }
}

impl<K: Clone + PartialEq> OrBranches<(K, Test)> {
    /// Combines the branches that only list values of the same key.
    pub(crate) fn with_merged_lists(self) -> Self {
        let (mut lists, mut others) = (Vec::<(K, Vec<Value>)>::new(), Vec::new());
        for mut tests in self.0 {
            let [(key, Test::In(values))] = tests.as_mut_slice() else {
                others.push(tests);
                continue;
            };
            match lists.iter_mut().find(|(known, _)| known == key) {
                Some((_, all)) => all.append(values),
                None => lists.push((key.clone(), std::mem::take(values))),
            }
        }
        others.extend(lists.into_iter().map(|(key, values)| vec![(key, Test::In(values))]));
        Self(others)
    }

    /// Returns tests that the rows of all branches pass. Lists give none by themselves, since they need no sorted index.
    pub(crate) fn common_tests(&self) -> Vec<(K, Test)> {
        if let [only] = self.0.as_slice() {
            return only.clone();
        }
        let mut ends = Vec::new();
        for (key, test) in self.0.iter().flatten() {
            let end = range_end(test).map(|(side, _)| (key, side));
            ends.extend(end.filter(|end| !ends.contains(end)));
        }
        let tests = ends.into_iter().filter_map(|(key, side)| {
            let end_of = |tests: &Vec<(K, Test)>| {
                tests.iter().filter(|(own, _)| own == key).find_map(|(_, test)| match test {
                    Test::In(values) => outermost(values, side),
                    _ => range_end(test).filter(|end| end.0 == side).map(|end| end.1.clone()),
                })
            };
            let value = outermost(&self.0.iter().map(end_of).collect::<Option<Vec<_>>>()?, side)?;
            Some((key.clone(), if side.is_lt() { Test::GtEq(value) } else { Test::LtEq(value) }))
        });
        tests.collect()
    }
}

/// Returns the value of a comparison, after `Less` if it is the lower end of a range.
const fn range_end(test: &Test) -> Option<(Ordering, &Value)> {
    match test {
        Test::Gt(value) | Test::GtEq(value) => Some((Ordering::Less, value)),
        Test::Lt(value) | Test::LtEq(value) => Some((Ordering::Greater, value)),
        Test::In(_) | Test::IsNull | Test::IsNotNull => None,
    }
}

/// Returns the least or the greatest value.
fn outermost(values: &[Value], side: Ordering) -> Option<Value> {
    let best = values.iter().try_fold(values.first()?, |best, own| {
        Some(if own.compare(best)? == side { own } else { best })
    });
    best.cloned()
}

impl PrefixMatch {
    pub(crate) fn of_kernel(name: &str) -> Option<Self> {
        match name {
            "textlike" => Some(Self::Like),
            "textregexeq" => Some(Self::Regex),
            "text_starts_with" => Some(Self::StartsWith),
            _ => None,
        }
    }

    /// Returns tests that all matching texts pass.
    pub(crate) fn tests(self, argument: &str) -> Vec<Test> {
        let prefix = match self {
            Self::Like => match like_prefix(argument) {
                (whole, true) => return vec![Test::In(vec![Value::Text(whole)])],
                (prefix, false) => prefix,
            },
            Self::Regex => regex_prefix(argument),
            Self::StartsWith => argument.to_owned(),
        };
        let mut end = prefix.trim_end_matches(char::MAX).to_owned();
        let next = end.pop().and_then(|last| (last..=char::MAX).nth(1));
        let upper = next.map(|next| Test::Lt(Value::Text(format!("{end}{next}"))));
        let lower = (!prefix.is_empty()).then_some(Test::GtEq(Value::Text(prefix)));
        lower.into_iter().chain(upper).collect()
    }
}

/// Returns the characters before the first wildcard of a pattern, and true if it has none.
fn like_prefix(pattern: &str) -> (String, bool) {
    let (mut prefix, mut rest) = (String::new(), pattern.chars());
    loop {
        match rest.next() {
            None => return (prefix, true),
            Some('%' | '_') => return (prefix, false),
            Some('\\') => match rest.next() {
                Some(escaped) => prefix.push(escaped),
                None => return (prefix, false),
            },
            Some(character) => prefix.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use hypertide_proto::predicate::{Predicate, Term};

    use super::*;

    #[test]
    fn a_pattern_gives_the_range_of_its_prefix() {
        for (kind, argument, expected) in [
            (PrefixMatch::Like, "ab%c", "v >= 'ab' and v < 'ac'"),
            (PrefixMatch::Like, r"a\_ä_", "v >= 'a_ä' and v < 'a_å'"),
            (PrefixMatch::Like, r"a\%", "v in ('a%')"),
            (PrefixMatch::Like, r"a\", "v >= 'a' and v < 'b'"),
            (PrefixMatch::Like, "%a", "true"),
            (PrefixMatch::Like, "\u{d7ff}%", "v >= '\u{d7ff}' and v < '\u{e000}'"),
            (PrefixMatch::StartsWith, "%\u{10ffff}", "v >= '%\u{10ffff}' and v < '&'"),
            (PrefixMatch::StartsWith, "\u{10ffff}", "v >= '\u{10ffff}'"),
            (PrefixMatch::StartsWith, "", "true"),
            (PrefixMatch::Regex, r"^(a\.[b])(?:c|d)", "v >= 'a.b' and v < 'a.c'"),
            (PrefixMatch::Regex, "^ab(?#c)*", "v >= 'a' and v < 'b'"),
            (PrefixMatch::Regex, "(?i)^1a", "v >= '1' and v < '2'"),
            (PrefixMatch::Regex, "^ab|c", "true"),
            (PrefixMatch::Regex, "(?n)^ab", "true"),
            (PrefixMatch::Regex, "(^)?ab", "true"),
            (PrefixMatch::Regex, "ab", "true"),
            (PrefixMatch::Regex, "^ab(", "true"),
            (PrefixMatch::Regex, "^ab(((a{255}){255}){255}){255}", "true"),
        ] {
            let terms =
                kind.tests(argument).into_iter().map(|test| Term { column: "v".into(), test });
            assert_eq!(Predicate { terms: terms.collect() }.to_string(), expected);
        }
    }
}
