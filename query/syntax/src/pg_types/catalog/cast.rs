//! Casts between types, and the type that several expressions have in common.

use super::{CastContext, CastMethod, Procedure, Resolution, catalog, polymorphic};
use crate::{
    Error,
    pg_types::pg_type::{Oid, PgType},
};

/// `"any"`, the type of parameters that take all values.
pub(super) const ANY: Oid = 2276;
/// Category of text types.
pub(super) const STRINGS: char = 'S';

/// Finds the way to convert values between two types, whatever their modifiers; `None` if the place does not allow it.
/// Unknown literals can be read as every type.
#[must_use]
pub fn cast_method(from: PgType, to: PgType, context: CastContext) -> Option<CastMethod> {
    match from {
        PgType::UNKNOWN if to != PgType::UNKNOWN => Some(CastMethod::Text),
        _ => method(from.oid, to.oid, context),
    }
}

/// Returns the function that adjusts a value to the modifier of its type; `None` if the type has no modifiers. The
/// function takes the value, the modifier and, for some types, true for an explicit cast.
#[must_use]
pub fn length_cast(pg_type: PgType) -> Option<&'static Procedure> {
    match catalog().cast(pg_type.oid, pg_type.oid)?.method {
        CastMethod::Function(procedure) => Some(procedure),
        _ => None,
    }
}

/// See [`cast_method`].
pub(super) fn method(from: Oid, to: Oid, context: CastContext) -> Option<CastMethod> {
    if from == to {
        return Some(CastMethod::Relabel);
    }
    if let Some(cast) = catalog().cast(from, to) {
        return (context >= cast.context).then_some(cast.method);
    }
    // The binder converts these attribute by attribute.
    if [from, to].contains(&PgType::RECORD.oid)
        && [from, to].into_iter().any(|oid| PgType::of(oid).is_composite())
    {
        return Some(CastMethod::Text);
    }
    let (source, target) = (catalog().type_entry(from)?, catalog().type_entry(to)?);
    // These two would take casts away from real array types.
    let element_of = |oid| catalog().element_of(PgType::of(oid));
    if let Some((own, other)) = element_of(from).zip(element_of(to))
        && !PgType::of(to).is_vector()
        && method(own.oid, other.oid, context).is_some()
    {
        return Some(CastMethod::Elements);
    }
    let by_text = match context {
        CastContext::Implicit => false,
        CastContext::Assignment => target.category == STRINGS,
        CastContext::Explicit => target.category == STRINGS || source.category == STRINGS,
    };
    by_text.then_some(CastMethod::Text)
}

/// Returns true if a call can pass values of the types `given` to parameters of the types `declared`.
pub(super) fn accepts(given: &[Oid], declared: &[Oid]) -> bool {
    let mut polymorphic = false;
    for (given, declared) in given.iter().zip(declared) {
        if given == declared || *declared == ANY {
            continue;
        }
        if polymorphic::is_polymorphic(*declared) {
            polymorphic = true;
            continue;
        }
        if *given != PgType::UNKNOWN.oid
            && method(*given, *declared, CastContext::Implicit).is_none()
        {
            return false;
        }
    }
    !polymorphic || polymorphic::Bindings::new(given, declared).is_some()
}

/// Chooses the type of a construct whose parts must agree, such as CASE. `context` is its name in messages. A modifier
/// remains if all parts have it.
///
/// For CASE, the first type is that of ELSE.
pub fn common_type(types: &[PgType], context: &str) -> Resolution<PgType> {
    let Some(first) = types.first() else { return Ok(PgType::TEXT) };
    if *first != PgType::UNKNOWN && types.iter().all(|other| other == first) {
        return Ok(*first);
    }
    let oids: Vec<Oid> = types.iter().map(|pg_type| pg_type.oid).collect();
    let common = choose(&oids).map_err(|(one, other)| {
        let types = format_args!("{} and {}", title(one), title(other));
        Error::of("42804", format_args!("{context} types {types} cannot be matched"))
    })?;
    for (at, oid) in oids.iter().enumerate() {
        if *oid != PgType::UNKNOWN.oid && method(*oid, common, CastContext::Implicit).is_none() {
            let context = match (context, at) {
                ("CASE", 0) => "CASE/ELSE",
                ("CASE", _) => "CASE/WHEN",
                _ => context,
            };
            let types = format_args!("{} to {}", title(*oid), title(common));
            let message = format_args!("{context} could not convert type {types}");
            return Err(Error::of("42846", message));
        }
    }
    let shared = oids.iter().all(|oid| *oid == common)
        && types.iter().all(|other| other.modifier == first.modifier);
    Ok(PgType { oid: common, modifier: if shared { first.modifier } else { -1 } })
}

/// Chooses the common type of several; returns two types that have none as error. Not all of them need to have an
/// implicit cast to it.
pub(super) fn choose(types: &[Oid]) -> Result<Oid, (Oid, Oid)> {
    let unknown = PgType::UNKNOWN.oid;
    let mut known = types.iter().copied().filter(|oid| *oid != unknown);
    let Some(mut chosen) = known.next() else { return Ok(PgType::TEXT.oid) };
    for other in known {
        if other == chosen {
            continue;
        }
        let (Some(old), Some(new)) = (catalog().type_entry(chosen), catalog().type_entry(other))
        else {
            return Err((chosen, other));
        };
        if old.category != new.category {
            return Err((chosen, other));
        }
        let casts = |from, to| method(from, to, CastContext::Implicit).is_some();
        if !old.preferred && casts(chosen, other) && !casts(other, chosen) {
            chosen = other;
        }
    }
    Ok(chosen)
}

/// Returns the name of a type in messages.
pub(super) fn title(oid: Oid) -> String {
    super::format_type(PgType::of(oid))
}
