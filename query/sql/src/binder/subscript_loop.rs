//! Loops over the subscripts of an array, such as `SELECT a[i + 1] - a[i] FROM generate_subscripts(a, 1) i`.
//!
//! A function that returns rows repeats its input row for each of them, so carrying `a` above it would need memory by the square
//! of its length. Instead, the elements become further lists that advance with the subscripts, and lengths are computed before.

use std::collections::BTreeSet;

use super::{
    is_volatile,
    tree::{ColumnId, Expand, OutputColumn, Relation, Scalar, ScalarKind},
};
use crate::{
    functions::{KERNEL_PREFIX, find_function, kernel_udf},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Kernel that returns the elements of an array for a list of numbers.
const ELEMENTS_KERNEL: &str = "array_elements_at";
const LENGTH_KERNELS: [&str; 4] =
    ["array_length", "array_lower", "array_upper", "array_cardinality"];

/// Least id of a new column. The binder counts its ids up from zero, and the planner down from the greatest.
const FIRST_ID: u32 = 1 << 31;

/// Moves reads of arrays to the functions that generate their subscripts, also within subqueries.
pub(super) fn hoist_array_reads(relation: &mut Relation) {
    let mut last_id = FIRST_ID;
    relation.each_definition(&mut |id| last_id = last_id.max(id.0));
    ReadHoister { last_id }.hoist_from_relation(relation);
}

struct ReadHoister {
    last_id: u32,
}

impl ReadHoister {
    fn add_column(&mut self) -> ColumnId {
        self.last_id += 1;
        ColumnId(self.last_id)
    }

    fn hoist_from_relation(&mut self, relation: &mut Relation) {
        let mut input =
            only_input(relation).map(|input| std::mem::replace(input, Relation::OneRow));
        relation.each_scalar_mut(&mut |scalar| self.hoist_from_scalar(scalar, &mut input));
        if let Some((place, input)) = only_input(relation).zip(input) {
            *place = input;
        }
        relation.each_input_mut(&mut |input| self.hoist_from_relation(input));
    }

    fn hoist_from_scalar(&mut self, scalar: &mut Scalar, input: &mut Option<Relation>) {
        if let ScalarKind::Subquery(subquery) = &mut scalar.kind {
            return self.hoist_from_relation(&mut subquery.relation);
        }
        let reads_array = is_length(scalar) || matches!(scalar.kind, ScalarKind::Element(..));
        match input
            .as_mut()
            .filter(|_| reads_array)
            .and_then(|input| self.hoist_into(scalar, input))
        {
            Some(id) => scalar.kind = ScalarKind::Column(id),
            None => scalar.each_operand_mut(&mut |operand| self.hoist_from_scalar(operand, input)),
        }
    }

    /// Lets a function in or below a relation compute a value, and returns its column; `None` if none can.
    fn hoist_into(&mut self, value: &Scalar, relation: &mut Relation) -> Option<ColumnId> {
        let read = value.outer_columns();
        let mut defined = BTreeSet::<ColumnId>::new();
        relation.each_own_definition(&mut |id| defined.extend(read.get(&id)));
        match (relation, Vec::from_iter(defined).as_slice()) {
            (Relation::Aggregate(_), _) => None,
            (Relation::Expand(expand), [counter]) => {
                let call = elements_call(value, expand, *counter)?;
                let id = self.add_column();
                let column = OutputColumn { id, name: String::new(), pg_type: value.pg_type };
                expand.calls.push((vec![column], call));
                Some(id)
            }
            (Relation::Expand(expand), []) if is_length(value) => {
                let id = self.add_column();
                let input = Box::new(std::mem::replace(&mut expand.input, Relation::OneRow));
                expand.input = Relation::Map { input, add: vec![(id, value.clone())] };
                Some(id)
            }
            (relation, []) => self.hoist_into(value, only_input(relation)?),
            _ => None,
        }
    }
}

/// Returns true for a call that this module has added. It returns a list of rows.
pub(crate) fn is_elements_call(call: &Scalar) -> bool {
    let ScalarKind::External(function, _) = &call.kind else { return false };
    function.name().strip_prefix(KERNEL_PREFIX) == Some(ELEMENTS_KERNEL)
}

/// Returns the input of a relation that has only one.
fn only_input(relation: &mut Relation) -> Option<&mut Relation> {
    let mut inputs = Vec::new();
    relation.each_input_mut(&mut |input| inputs.push(input));
    inputs.pop().filter(|_| inputs.is_empty())
}

/// Returns the call that lists `array[subscript]` for all values of a counter; `None` unless the subscript is linear in it.
fn elements_call(value: &Scalar, expand: &Expand, counter: ColumnId) -> Option<Scalar> {
    let ScalarKind::Element(array, subscript) = &value.kind else { return None };
    let (_, numbers) = expand
        .calls
        .iter()
        .find(|(columns, _)| columns.iter().any(|column| column.id == counter))?;
    let ScalarKind::Call(generator, _) = &numbers.kind else { return None };
    let is_repeatable = !is_volatile(numbers)
        && !numbers.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)));
    let is_loop = matches!(generator.name, "generate_subscripts" | "generate_series")
        && numbers.pg_type == PgType::INT4
        && is_plain(array)
        && value.pg_type != PgType::RECORD;
    if !(is_loop && is_repeatable && is_linear(subscript)) {
        return None;
    }
    let [at_zero, at_one] = [0, 1].map(|number| {
        let mut subscript = Scalar::clone(subscript);
        substitute_counter(&mut subscript, counter, number);
        subscript
    });
    let kernel = find_function(ELEMENTS_KERNEL).expect("the kernel exists");
    let function = kernel_udf(kernel, catalog().arrow_type(array.pg_type));
    let arguments = vec![Scalar::clone(array), numbers.clone(), at_zero, at_one];
    Some(Scalar { kind: ScalarKind::External(function, arguments), pg_type: value.pg_type })
}

const fn is_plain(scalar: &Scalar) -> bool {
    matches!(
        scalar.kind,
        ScalarKind::Column(_) | ScalarKind::Constant(_) | ScalarKind::Parameter(_)
    )
}

const fn is_constant(scalar: &Scalar) -> bool {
    matches!(scalar.kind, ScalarKind::Constant(_))
}

/// Returns true for the length or a bound of a plain array, which cannot fail.
fn is_length(scalar: &Scalar) -> bool {
    let ScalarKind::Call(function, arguments) = &scalar.kind else { return false };
    LENGTH_KERNELS.contains(&function.kernel)
        && arguments.iter().all(is_plain)
        && arguments.iter().skip(1).all(is_constant)
}

/// Returns true for a sum of integers with constant factors.
fn is_linear(scalar: &Scalar) -> bool {
    let ScalarKind::Call(function, operands) = &scalar.kind else { return is_plain(scalar) };
    match function.kernel {
        "int4pl" | "int4mi" => operands.iter().all(is_linear),
        "int4mul" => operands.iter().all(is_linear) && operands.iter().any(is_constant),
        _ => is_length(scalar),
    }
}

fn substitute_counter(scalar: &mut Scalar, counter: ColumnId, number: i32) {
    if scalar.kind == ScalarKind::Column(counter) {
        scalar.kind = ScalarKind::Constant(number.into());
    }
    scalar.each_operand_mut(&mut |operand| substitute_counter(operand, counter, number));
}
