//! Finds the unique keys that ON CONFLICT names by expressions and a predicate.

use datafusion::common::ScalarValue;
use sqlparser::ast::Expr;

use crate::{
    binder::{
        ChangeScope,
        names::syntax_error,
        operand::Bound,
        query_level::Clause,
        tree::{Comparison, Scalar, ScalarKind},
    },
    parser::parse_expression,
};

/// Returns the names of the keys that have exactly the elements of a list, and whose predicates follow from the given one.
pub(super) fn infer_keys(
    scope: &mut ChangeScope<'_, '_>,
    list: &str,
    predicate: &str,
) -> Bound<Vec<String>> {
    // The places of errors would belong to these texts.
    let parse = |text: &str| {
        parse_expression(text).map_err(|error| crate::Error { position: None, ..error })
    };
    let Expr::Array(list) = parse(&format!("ARRAY[{list}]"))? else {
        return Err(syntax_error("]"));
    };
    let elements = bind_elements(scope, &list.elem)?;
    let given = scope.bind_condition(&parse(predicate)?)?;
    let mut names = Vec::new();
    for key in scope.binder.schema.unique_keys(&scope.table().table)? {
        let own = bind_elements(scope, &key.elements)?;
        let wanted = key.predicate.map(|predicate| scope.bind_condition(&predicate)).transpose()?;
        if own.iter().all(|element| elements.contains(element))
            && elements.iter().all(|element| own.contains(element))
            && wanted.is_none_or(|wanted| implies(&given, &wanted))
        {
            names.push(key.name);
        }
    }
    Ok(names)
}

fn bind_elements(scope: &mut ChangeScope<'_, '_>, elements: &[Expr]) -> Bound<Vec<Scalar>> {
    scope.binder.within(Clause::Check, |binder| {
        elements.iter().map(|element| Ok(binder.bind(element)?.scalar)).collect()
    })
}

/// Returns true if the form of two conditions shows that `wanted` holds wherever `given` does.
fn implies(given: &Scalar, wanted: &Scalar) -> bool {
    match (&given.kind, &wanted.kind) {
        _ if tested_truth(given) == tested_truth(wanted) => true,
        (_, ScalarKind::And(all)) => all.iter().all(|part| implies(given, part)),
        (ScalarKind::Or(any), _) => any.iter().all(|part| implies(part, wanted)),
        (_, ScalarKind::Or(any)) if any.iter().any(|part| implies(given, part)) => true,
        (ScalarKind::And(all), _) => all.iter().any(|part| implies(part, wanted)),
        (ScalarKind::Compare(Comparison::Distinct | Comparison::NotDistinct, ..), _) => false,
        (ScalarKind::Compare(_, left, right), ScalarKind::IsNotNull(value)) => {
            left == value || right == value
        }
        (ScalarKind::Compare(Comparison::Equal, left, right), ScalarKind::InList(value, list)) => {
            left == value && list.contains(right)
        }
        (ScalarKind::InList(own, some), ScalarKind::InList(value, list)) => {
            own == value && some.iter().all(|item| list.contains(item))
        }
        _ => false,
    }
}

/// Returns a boolean and the value that a condition demands of it, so that `NOT a` equals `a = false`.
fn tested_truth(condition: &Scalar) -> (&Scalar, bool) {
    if let ScalarKind::Compare(Comparison::Equal, value, constant) = &condition.kind
        && let ScalarKind::Constant(ScalarValue::Boolean(Some(truth))) = constant.kind
    {
        return (value, truth);
    }
    if let ScalarKind::Not(value) = &condition.kind { (value, false) } else { (condition, true) }
}
