//! Slots: the places of a compiled statement at which each execution calls a function of its own session.
//!
//! A slot has the name, the type and the effects of its function, but no session. So all sessions share the statement.

use std::{cell::RefCell, sync::Arc};

use datafusion::{
    common::exec_datafusion_err,
    error::Result,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, Volatility},
};
use hypertide_sql::binder::tree::{Relation, Scalar, ScalarKind};

use super::{
    CatalogFunction, FunctionBody,
    call_order::{rewrite_relations, rewrite_scalars},
};

/// The built-in functions that wait for nothing, and take less time than waking another thread.
const QUICK_FUNCTIONS: [&str; 7] = [
    "current_database",
    "current_setting",
    "current_user",
    "currval",
    "lastval",
    "regclassin",
    "session_user",
];

thread_local! {
    /// The functions of the execution whose expression this thread computes.
    static RUNNING: RefCell<Vec<Arc<ScalarUDF>>> = const { RefCell::new(Vec::new()) };
}

/// Returns the slot with this number for a function; `None` if that is no [`CatalogFunction`].
pub fn slot_for(function: &ScalarUDF, number: usize) -> Option<Arc<ScalarUDF>> {
    let own = function.inner().downcast_ref::<CatalogFunction>()?;
    let slot = CatalogFunction { body: Arc::new(FunctionBody::Slot(number)), ..own.clone() };
    Some(Arc::new(slot.into()))
}

/// Returns true if an execution may use a function in a slot. A routine is volatile within its own recursion.
pub fn fits_slot(function: &ScalarUDF, slot: &ScalarUDF) -> bool {
    [Volatility::Volatile, function.signature().volatility].contains(&slot.signature().volatility)
}

/// Returns true for a call of a slot.
pub fn is_slot_call(call: &Scalar) -> bool {
    CatalogFunction::called_by(call).is_some_and(|own| matches!(*own.body, FunctionBody::Slot(_)))
}

/// Returns true for a call of a user's routine.
pub fn is_routine_call(call: &Scalar) -> bool {
    CatalogFunction::called_by(call).is_some_and(|own| own.state.is_some())
}

/// Returns true for a call that may block its thread.
pub(crate) fn may_wait(call: &Scalar) -> bool {
    CatalogFunction::called_by(call)
        .is_some_and(|own| own.state.is_some() || !QUICK_FUNCTIONS.contains(&own.name.as_str()))
}

/// Puts the functions of an execution into the slots of a query that is about to be planned.
pub fn link_slots(relation: &mut Relation, functions: &[Arc<ScalarUDF>]) {
    if functions.is_empty() {
        return;
    }
    let mut fill = |call: &mut Scalar| {
        if let ScalarKind::External(function, _) = &mut call.kind
            && let Some(slot) = function.inner().downcast_ref::<CatalogFunction>()
            && let FunctionBody::Slot(number) = *slot.body
        {
            let own = functions.get(number).and_then(|own| own.inner().downcast_ref());
            let own: &CatalogFunction = own.expect("each slot has its function");
            let filled = CatalogFunction { body: Arc::clone(&own.body), ..slot.clone() };
            *function = Arc::new(filled.into());
        }
    };
    rewrite_relations(relation, &mut |part| {
        part.each_scalar_mut(&mut |scalar| rewrite_scalars(scalar, &mut fill));
    });
}

/// Computes a compiled expression, whose slots call these functions.
pub(crate) fn with_functions<T>(functions: &[Arc<ScalarUDF>], compute: impl FnOnce() -> T) -> T {
    /// Restores the earlier functions, also after a panic.
    struct OuterFunctions(Vec<Arc<ScalarUDF>>);
    impl Drop for OuterFunctions {
        fn drop(&mut self) {
            RUNNING.set(std::mem::take(&mut self.0));
        }
    }
    let _outer = OuterFunctions(RUNNING.replace(functions.to_vec()));
    compute()
}

/// Calls the function of a slot. Outside of an execution it fails, so the optimizer cannot make the call a constant.
pub(super) fn call_slot(number: usize, arguments: ScalarFunctionArgs) -> Result<ColumnarValue> {
    let function = RUNNING.with_borrow(|all| all.get(number).cloned());
    let function = function.ok_or_else(|| exec_datafusion_err!("slot {number} has no function"))?;
    // The function may compile other statements on this thread.
    with_functions(&[], || function.inner().invoke_with_args(arguments))
}
