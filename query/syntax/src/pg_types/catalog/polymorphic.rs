//! Polymorphic types: parameters such as `anyelement`, whose type follows from the arguments of a call.
//!
//! There are two families. All parameters of the first one must agree exactly (`anyarray` with `anyelement`); those of
//! the second one, `anycompatible` and kin, take the common type of their arguments.

use super::{CastContext, Resolution, cast, catalog};
use crate::{
    Error,
    pg_types::pg_type::{Oid, PgType},
};

const ANY_ARRAY: Oid = 2277;
/// The type `anyelement`.
pub const ANY_ELEMENT: Oid = 2283;
const ANY_NON_ARRAY: Oid = 2776;
const ANY_ENUM: Oid = 3500;
const ANY_RANGE: Oid = 3831;
const ANY_MULTIRANGE: Oid = 4537;
const ANY_COMPATIBLE: Oid = 5077;
const ANY_COMPATIBLE_ARRAY: Oid = 5078;
const ANY_COMPATIBLE_NON_ARRAY: Oid = 5079;

/// Returns true for a type that stands for other types.
#[must_use]
pub const fn is_polymorphic(oid: Oid) -> bool {
    matches!(
        oid,
        ANY_ARRAY
            | ANY_ELEMENT
            | ANY_NON_ARRAY
            | ANY_ENUM
            | ANY_RANGE
            | ANY_MULTIRANGE
            | ANY_COMPATIBLE
            | ANY_COMPATIBLE_ARRAY
            | ANY_COMPATIBLE_NON_ARRAY
    )
}

/// Returns true if an input of this type tells what a polymorphic result stands for.
#[must_use]
pub fn determines_type(input: Oid, result: Oid) -> bool {
    let is_range = |oid| matches!(oid, ANY_RANGE | ANY_MULTIRANGE);
    is_polymorphic(input)
        && (input >= ANY_COMPATIBLE) == (result >= ANY_COMPATIBLE)
        && (is_range(input) || !is_range(result))
}

/// Returns the type of the arguments that a VARIADIC parameter collects; `None` if it is no array.
#[must_use]
pub fn variadic_element(array: Oid) -> Option<Oid> {
    match array {
        ANY_ARRAY => Some(ANY_ELEMENT),
        ANY_COMPATIBLE_ARRAY => Some(ANY_COMPATIBLE),
        other => element_of(other),
    }
}

/// Types that the polymorphic parameters stand for in one call.
#[derive(Debug, Default)]
pub(super) struct Bindings {
    element: Option<Oid>,
    array: Option<Oid>,
    range: Option<Oid>,
    multirange: Option<Oid>,
    /// Type of `anycompatible`. Text if all its arguments are unknown.
    common: Option<Oid>,
}

impl Bindings {
    /// Returns the types for a call; `None` if the arguments do not agree.
    pub(super) fn new(given: &[Oid], declared: &[Oid]) -> Option<Self> {
        let mut bindings = Self::default();
        let mut compatible = Vec::new();
        for (given, declared) in given.iter().zip(declared) {
            if *given == PgType::UNKNOWN.oid {
                continue;
            }
            let known = match *declared {
                ANY_ELEMENT | ANY_NON_ARRAY | ANY_ENUM => &mut bindings.element,
                ANY_ARRAY => &mut bindings.array,
                ANY_RANGE => &mut bindings.range,
                ANY_MULTIRANGE => &mut bindings.multirange,
                ANY_COMPATIBLE | ANY_COMPATIBLE_NON_ARRAY => {
                    compatible.push(*given);
                    continue;
                }
                ANY_COMPATIBLE_ARRAY => {
                    compatible.push(element_of(*given)?);
                    continue;
                }
                _ => continue,
            };
            if known.is_some_and(|known| known != *given) {
                return None;
            }
            *known = Some(*given);
        }
        bindings.derive()?;
        bindings.common = common(&compatible)?;
        bindings.allowed(declared).then_some(bindings)
    }

    /// Derives ranges from multiranges, and elements from arrays and ranges.
    fn derive(&mut self) -> Option<()> {
        let range_of = |oid, kind| {
            let entry = catalog().type_entry(oid).filter(|entry| entry.kind == kind);
            entry.map(|entry| entry.range_of)
        };
        if let Some(multirange) = self.multirange {
            agree(&mut self.range, range_of(multirange, 'm')?)?;
        }
        if let Some(range) = self.range {
            agree(&mut self.element, range_of(range, 'r')?)?;
        }
        if let Some(array) = self.array {
            agree(&mut self.element, element_of(array)?)?;
        }
        Some(())
    }

    /// Checks the conditions that `anynonarray` and `anyenum` add.
    fn allowed(&self, declared: &[Oid]) -> bool {
        let is_array = |oid: Option<Oid>| oid.and_then(element_of).is_some();
        declared.iter().all(|declared| match *declared {
            ANY_NON_ARRAY => !is_array(self.element),
            ANY_COMPATIBLE_NON_ARRAY => !is_array(self.common),
            ANY_ENUM => self
                .element
                .and_then(|oid| catalog().type_entry(oid))
                .is_some_and(|entry| entry.kind == 'e'),
            _ => true,
        })
    }

    /// Returns the type that a declared type stands for; other types stand for themselves.
    pub(super) fn resolve(&self, declared: Oid) -> Resolution<Oid> {
        let known = match declared {
            ANY_ELEMENT | ANY_NON_ARRAY | ANY_ENUM => self.element,
            ANY_ARRAY => match (self.array, self.element) {
                (None, Some(element)) => Some(array_of(element)?),
                (array, _) => array,
            },
            ANY_RANGE => self.range,
            ANY_MULTIRANGE => self.multirange.or_else(|| multirange_of(self.range?)),
            ANY_COMPATIBLE | ANY_COMPATIBLE_NON_ARRAY => self.common,
            ANY_COMPATIBLE_ARRAY => match self.common {
                Some(common) => Some(array_of(common)?),
                None => None,
            },
            other => Some(other),
        };
        known.ok_or_else(|| {
            let message = "could not determine polymorphic type because input has type unknown";
            Error::of("42804", message)
        })
    }
}

/// Sets a type, or compares it with the one that is known already.
fn agree(known: &mut Option<Oid>, derived: Oid) -> Option<()> {
    (*known.get_or_insert(derived) == derived).then_some(())
}

/// Returns the common type of the arguments for `anycompatible`; `None` if they have none.
fn common(types: &[Oid]) -> Option<Option<Oid>> {
    let common = cast::choose(types).ok()?;
    let fits = |oid: &Oid| cast::method(*oid, common, CastContext::Implicit).is_some();
    types.iter().all(fits).then_some(Some(common))
}

fn element_of(array: Oid) -> Option<Oid> {
    Some(catalog().element_of(PgType::of(array))?.oid)
}

fn array_of(element: Oid) -> Resolution<Oid> {
    let array = catalog().array_of(PgType::of(element)).ok_or_else(|| {
        let title = cast::title(element);
        Error::of("42704", format_args!("could not find array type for data type {title}"))
    })?;
    Ok(array.oid)
}

fn multirange_of(range: Oid) -> Option<Oid> {
    let is_multirange = |kind: char| kind == 'm';
    let mut types = catalog().types().iter();
    Some(types.find(|entry| is_multirange(entry.kind) && entry.range_of == range)?.oid)
}
