//! The tables, calls and constants that a row program may use.

use datafusion::{
    common::tree_node::TreeNode as _, datasource::source_as_provider, logical_expr::Expr,
};
use hypertide_sql::{
    binder::{
        RowsTable, is_volatile_call,
        tree::{Relation, Scalar, ScalarKind},
    },
    functions::io::domain_check::DOMAIN_EACH,
    lower::OpenExpression,
    pg_types::pg_type::PgType,
};

use crate::{
    catalog_function::{
        slot::{is_routine_call, is_slot_call},
        state_use::StateUse,
    },
    stored_table::StoredTable,
    table_slot::TableSlot,
};

/// Greatest size of a constant that a program keeps, in bytes.
const CONSTANT_BYTES_MAX: usize = 64 << 10;
/// The volatile functions that are quick and have no effects, so that a plan can compute them again.
const HARMLESS_FUNCTIONS: [&str; 3] = ["clock_timestamp", "gen_random_uuid", "random"];

/// Returns true if a program may run a relation, and a plan may then run it again.
pub(super) fn is_repeatable(relation: &Relation) -> bool {
    let has_effects =
        |call: &Scalar| is_volatile_call(call) || !StateUse::of_call(call).changes.is_empty();
    !relation.any(&mut |part| !is_fit_call(part) || (is_slot_call(part) && has_effects(part)))
        && has_fit_parts(relation)
}

/// Returns false for a call that only a plan can make. Its operands are not tested.
pub(super) fn is_fit_call(part: &Scalar) -> bool {
    match &part.kind {
        // Its calls would pass for constants.
        _ if has_inner_values(part) => !part.any(&mut is_slot_call),
        ScalarKind::Call(call, _) => {
            call.volatility != 'v' || HARMLESS_FUNCTIONS.contains(&call.name)
        }
        ScalarKind::External(..) => is_slot_call(part),
        _ => true,
    }
}

/// Returns true for an expression whose operands read values that are no columns, such as VALUE in the check of a domain.
pub(super) fn has_inner_values(part: &Scalar) -> bool {
    part.shares_operands()
        || matches!(&part.kind, ScalarKind::Call(call, _) if call.oid == DOMAIN_EACH.oid)
}

/// Returns true for a call of a slot that has one value in a whole execution, so that it can become a parameter.
pub(super) fn is_constant_call(part: &Scalar) -> bool {
    is_slot_call(part)
        && part.pg_type != PgType::RECORD
        && part.outer_columns().is_empty()
        && !part.any(&mut is_volatile_call)
}

pub(super) fn has_small_constants(open: &OpenExpression) -> bool {
    let is_large =
        |part: &Expr| part.as_literal().is_some_and(|own| own.size() > CONSTANT_BYTES_MAX);
    matches!(open.expr.exists(|part| Ok(is_large(part))), Ok(false))
}

/// Returns true if a relation and its subqueries scan only ordinary tables and rows in memory, and call routines for each row only in
/// conditions. A plan may compute other columns for fewer rows.
fn has_fit_parts(relation: &Relation) -> bool {
    let mut is_fit = match relation {
        Relation::Table(scan) => match StoredTable::of_source(&scan.table.source) {
            Some(table) => table.table().hypertable().is_none(),
            None => match TableSlot::of_scan(scan) {
                Some(slot) => slot.is_in_memory,
                None => {
                    source_as_provider(&scan.table.source).is_ok_and(|own| own.is::<RowsTable>())
                }
            },
        },
        Relation::Map { add, .. } => !add.iter().any(|(_, value)| {
            value.any(&mut |part| is_routine_call(part) && !is_constant_call(part))
        }),
        _ => true,
    };
    relation.each_scalar(&mut |scalar| {
        scalar.each_subquery(&mut |subquery| is_fit = is_fit && has_fit_parts(&subquery.relation));
    });
    relation.each_input(&mut |input| is_fit = is_fit && has_fit_parts(input));
    is_fit
}
