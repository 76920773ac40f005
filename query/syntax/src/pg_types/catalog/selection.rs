//! Choice between several candidates that could all take the arguments of a call.

use std::borrow::Cow;

use super::{
    cast::{self, STRINGS},
    catalog,
};
use crate::pg_types::pg_type::{Oid, PgType};

const UNKNOWN: Oid = PgType::UNKNOWN.oid;

/// A function or operator, with the type that it wants for each argument as written.
pub(super) struct Candidate<T> {
    pub(super) item: T,
    pub(super) types: Cow<'static, [Oid]>,
}

/// Reason why no candidate was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoMatch {
    /// No candidate can take the arguments.
    None,
    /// Several candidates are equally good.
    Several,
}

/// Removes candidates that are worse than others.
type Step<'a, T> = &'a dyn Fn(&mut Vec<Candidate<T>>);

/// Chooses the best candidate for arguments of these types.
///
/// Each step keeps the candidates that are best by one criterion; it ends when only one is left:
/// 1. implicit casts lead to its types;
/// 2. most exact types;
/// 3. most exact or preferred types, within the categories of the arguments;
/// 4. for unknown literals: text, or the only category that the candidates want, and there a preferred type;
/// 5. its types fit if unknown literals have the type that all other arguments have.
pub(super) fn select<T>(
    given: &[Oid],
    mut candidates: Vec<Candidate<T>>,
) -> Result<Candidate<T>, NoMatch> {
    candidates.retain(|candidate| cast::accepts(given, &candidate.types));
    if candidates.is_empty() {
        return Err(NoMatch::None);
    }
    let exact = |given: Oid, wanted: Oid| given == wanted;
    let preferred = |given, wanted| exact(given, wanted) || is_preferred(wanted, category(given));
    let steps: [Step<T>; 4] = [
        &|candidates| keep_most(candidates, given, &exact),
        &|candidates| keep_most(candidates, given, &preferred),
        &|candidates| keep_category(candidates, given),
        &|candidates| keep_uniform(candidates, given),
    ];
    for step in steps {
        if candidates.len() > 1 {
            step(&mut candidates);
        }
    }
    match (candidates.pop(), candidates.is_empty()) {
        (Some(only), true) => Ok(only),
        _ => Err(NoMatch::Several),
    }
}

/// Keeps the candidates with the most parameters for which the condition holds, unknown literals not counted.
fn keep_most<T>(
    candidates: &mut Vec<Candidate<T>>,
    given: &[Oid],
    condition: &dyn Fn(Oid, Oid) -> bool,
) {
    let count = |candidate: &Candidate<T>| {
        let pairs = given.iter().zip(candidate.types.iter());
        pairs.filter(|(given, wanted)| **given != UNKNOWN && condition(**given, **wanted)).count()
    };
    let most = candidates.iter().map(count).max().unwrap_or(0);
    candidates.retain(|candidate| count(candidate) == most);
}

/// Keeps the candidates that want the category of unknown literals. Keeps all if the category is in doubt, or if none
/// wants it everywhere.
fn keep_category<T>(candidates: &mut Vec<Candidate<T>>, given: &[Oid]) {
    let unknown: Vec<usize> = given
        .iter()
        .enumerate()
        .filter(|(_, given)| **given == UNKNOWN)
        .map(|(at, _)| at)
        .collect();
    let wanted =
        |candidate: &Candidate<T>, at: usize| candidate.types.get(at).copied().unwrap_or(UNKNOWN);
    let mut rules = Vec::new();
    for at in unknown {
        let categories = || candidates.iter().map(|candidate| category(wanted(candidate, at)));
        let Some(first) = categories().next() else { return };
        let chosen = match categories().any(|category| category == STRINGS) {
            true => STRINGS,
            false if categories().all(|category| category == first) => first,
            false => return,
        };
        let preferred =
            candidates.iter().any(|candidate| is_preferred(wanted(candidate, at), chosen));
        rules.push((at, chosen, preferred));
    }
    let follows = |candidate: &Candidate<T>| {
        rules.iter().all(|(at, chosen, preferred)| {
            let wanted = wanted(candidate, *at);
            match preferred {
                true => is_preferred(wanted, *chosen),
                false => category(wanted) == *chosen,
            }
        })
    };
    if candidates.iter().any(follows) {
        candidates.retain(follows);
    }
}

/// Keeps the candidates that could take all arguments if the unknown ones had the type of the others.
fn keep_uniform<T>(candidates: &mut Vec<Candidate<T>>, given: &[Oid]) {
    let mut known = given.iter().copied().filter(|given| *given != UNKNOWN);
    let Some(first) = known.next() else { return };
    if known.all(|other| other == first) {
        let uniform = vec![first; given.len()];
        candidates.retain(|candidate| cast::accepts(&uniform, &candidate.types));
    }
}

fn category(oid: Oid) -> char {
    catalog().type_entry(oid).map_or('X', |entry| entry.category)
}

/// Returns true for a preferred type of this category.
fn is_preferred(oid: Oid, category: char) -> bool {
    catalog().type_entry(oid).is_some_and(|entry| entry.preferred && entry.category == category)
}
