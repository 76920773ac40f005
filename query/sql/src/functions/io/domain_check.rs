//! The calls that stand for a cast to a domain, and the kernel that reports a violated constraint.

use arrow::array::{Array as _, ArrayRef};
use serde::{Deserialize, Serialize};

use super::enum_labels::conversion;
use crate::{
    Error, ErrorObject,
    functions::{Arguments, Function},
    pg_types::catalog::Procedure,
};

/// `(value, OID of the domain)`: the value. It only tells the binder the declared type.
pub(crate) static DOMAIN_LABEL: Procedure = conversion(9001, "domain label", 'i');
/// `(value, names, condition, …)`: the value, unless a condition is false. `names` are [`ConstraintNames`] in JSON.
pub(crate) static DOMAIN_CHECK: Procedure = conversion(9002, "domain_check", 'i');
/// `(value, check)`: the value, which is computed once. The check reads it, or each of its elements, as `DOMAIN_VALUE`.
pub static DOMAIN_EACH: Procedure = conversion(9003, "domain each", 'i');
/// `VALUE` in the check of the innermost [`DOMAIN_EACH`].
pub(crate) static DOMAIN_VALUE: Procedure = conversion(9004, "domain value", 'i');

pub(super) const FUNCTIONS: &[Function] =
    &[Function::new("domain_check", check_values).takes_null()];

/// The names in the errors of a domain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConstraintNames {
    /// Schema of the domain.
    pub schema: String,
    /// Its name.
    pub domain: String,
    /// Its name in messages.
    pub title: String,
    /// The name of each condition; `None` for NOT NULL.
    pub constraints: Vec<Option<String>>,
}

/// Reports the first row that violates a constraint, and of its constraints the first.
fn check_values(args: &Arguments) -> Result<ArrayRef, Error> {
    let values = args.array(0)?;
    let mut violations = Vec::new();
    for (number, at) in (2..args.count()).enumerate() {
        let results = args.reader::<Option<bool>>(at)?;
        let row = (0..values.len()).find(|row| results.value(*row) == Some(false));
        violations.extend(row.map(|row| (row, number)));
    }
    let Some((_, number)) = violations.into_iter().min() else { return Ok(values) };
    let names = serde_json::from_str(args.reader::<&str>(1)?.value(0));
    let ConstraintNames { schema, domain, title, constraints } =
        names.map_err(|error| Error::of("XX000", error))?;
    let constraint = constraints.into_iter().nth(number).flatten();
    let error = match &constraint {
        Some(name) => Error::of(
            "23514",
            format_args!("value for domain {title} violates check constraint \"{name}\""),
        ),
        None => Error::of("23502", format_args!("domain {title} does not allow null values")),
    };
    let object = ErrorObject {
        schema: Some(schema),
        domain: Some(domain),
        constraint,
        ..ErrorObject::default()
    };
    Err(Error { object: Some(Box::new(object)), ..error })
}
