//! Matches the arguments of a call with parameters, and chooses among the routines of users and the built-in functions.

use std::borrow::Cow;

use super::{
    Procedure, Resolution,
    polymorphic::Bindings,
    resolve::no_function,
    selection::{Candidate, NoMatch, select},
};
use crate::pg_types::pg_type::{Oid, PgType};

/// The parameters that a call can give values to.
#[derive(Clone, Copy, Debug)]
pub struct CallSignature<'a> {
    pub types: &'a [Oid],
    pub names: &'a [&'a str],
    /// Number of the last parameters that have defaults.
    pub defaults: usize,
    /// Element type of the VARIADIC parameter, or 0.
    pub variadic: Oid,
}

/// The arguments of a call.
#[derive(Clone, Copy, Debug)]
pub struct GivenArguments<'a> {
    pub types: &'a [PgType],
    /// Names of the last ones.
    pub names: &'a [&'a str],
    /// True if the last one is marked with VARIADIC.
    pub is_variadic: bool,
}

/// The parameters to which the arguments of a call go.
#[derive(Clone, Debug, Default)]
pub struct ArgumentPlaces {
    /// For calls with names: position of the parameter that each argument is for.
    pub(crate) positions: Option<Vec<usize>>,
    /// True if the last arguments are elements of the VARIADIC array.
    pub expanded: bool,
}

/// A signature that competes for a call.
#[derive(Clone, Copy, Debug)]
pub struct RankedSignature<'a> {
    pub signature: CallSignature<'a>,
    /// Of those that want the same types, the lowest rank hides the others.
    pub rank: (usize, usize),
}

impl<'a> CallSignature<'a> {
    pub fn of(procedure: &'a Procedure) -> Self {
        Self {
            types: &procedure.arguments,
            names: &procedure.argument_names,
            defaults: procedure.defaults.len(),
            variadic: procedure.variadic,
        }
    }

    /// Returns the places of the arguments and the type that each needs; `None` if their number or names do not fit.
    pub fn place(self, given: GivenArguments<'_>) -> Option<(ArgumentPlaces, Cow<'a, [Oid]>)> {
        let count = given.types.len();
        let expands = self.variadic != 0 && !given.is_variadic;
        if !given.names.is_empty() {
            let positions = self.named_positions(count, given.names).filter(|_| !expands)?;
            let types: Option<Vec<Oid>> =
                positions.iter().map(|position| self.types.get(*position).copied()).collect();
            let places = ArgumentPlaces { positions: Some(positions), expanded: false };
            return Some((places, types?.into()));
        }
        if expands && count >= self.types.len() {
            let mut types = self.types.split_last()?.1.to_vec();
            types.resize(count, self.variadic);
            return Some((ArgumentPlaces { positions: None, expanded: true }, types.into()));
        }
        let types =
            self.types.get(..count).filter(|_| count + self.defaults >= self.types.len())?;
        Some((ArgumentPlaces::default(), types.into()))
    }

    /// Returns the parameter for each argument of a call with names; `None` if a name is unknown, a parameter has two
    /// arguments, or one without default has none.
    fn named_positions(self, given: usize, names: &[&str]) -> Option<Vec<usize>> {
        let mut positions: Vec<usize> = (0..given.checked_sub(names.len())?).collect();
        for name in names {
            let position = self.names.iter().position(|parameter| parameter == name)?;
            if positions.contains(&position) {
                return None;
            }
            positions.push(position);
        }
        let needed = self.types.len() - self.defaults;
        (0..needed).all(|position| positions.contains(&position)).then_some(positions)
    }
}

impl ArgumentPlaces {
    /// Returns the position of an argument's parameter, among this number of them.
    pub fn parameter_of(&self, argument: usize, parameters: usize) -> usize {
        let named = self.positions.as_ref().and_then(|positions| positions.get(argument).copied());
        named.unwrap_or_else(|| argument.min(parameters - 1))
    }
}

/// Returns the position of the signature that a call means.
pub fn choose_signature(
    name: &str,
    signatures: &[RankedSignature<'_>],
    given: GivenArguments<'_>,
) -> Resolution<(usize, ArgumentPlaces)> {
    let placed = signatures.iter().enumerate().filter_map(|(at, own)| {
        let (places, types) = own.signature.place(given)?;
        Some((types, (own.rank, places.expanded), at, places))
    });
    let mut placed: Vec<_> = placed.collect();
    placed.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
    let candidates = placed.chunk_by(|one, other| one.0 == other.0).filter_map(|alike| {
        let ((types, rank, at, places), hidden) = alike.split_first()?;
        let is_unique = hidden.iter().all(|other| other.1 != *rank);
        let item = is_unique.then(|| (*at, places.clone()));
        Some(Candidate { item, types: types.to_vec().into() })
    });
    let mut candidates: Vec<_> = candidates.collect();
    let oids: Vec<Oid> = given.types.iter().map(|given| given.oid).collect();
    let found = match candidates.iter().position(|candidate| *candidate.types == *oids) {
        Some(at) => Ok(candidates.swap_remove(at)),
        None => select(&oids, candidates),
    };
    let found = found.and_then(|chosen| chosen.item.ok_or(NoMatch::Several));
    found.map_err(|reason| no_function(reason, name, given.types, given.names))
}

/// Returns the function that replaces polymorphic types in a call; `None` if the arguments do not agree.
pub fn polymorphic_types(
    given: &[Oid],
    declared: &[Oid],
) -> Option<impl Fn(Oid) -> Resolution<Oid> + use<>> {
    Bindings::new(given, declared).map(|bindings| move |oid| bindings.resolve(oid))
}
