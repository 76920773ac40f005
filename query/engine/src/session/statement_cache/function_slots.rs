//! The functions that a compiled statement takes from the session of each execution, for its [slots](slot).

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use datafusion::logical_expr::ScalarUDF;
use hypertide_planner::catalog_function::{CallEffects, entry::FunctionInContext, slot};
use hypertide_system_catalog::pg_catalog;

use super::table_slots::SlotTable;
use crate::session::{
    Frame, frame::CatalogUse, routine_code::RoutineCode, routines::lock, session_functions,
};

/// The slots of a statement, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct FunctionSlots {
    slots: Vec<(SlotSource, Arc<ScalarUDF>)>,
    /// Texts of the defaults that it uses, whose calls of `nextval` need fewer rights.
    defaults: BTreeSet<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum SlotSource {
    BuiltIn(String),
    Routine(Arc<RoutineCode>, CallEffects),
}

/// The slots so far, while a statement is bound for many executions.
#[derive(Debug, Default)]
pub(crate) struct OpenSlots {
    slots: Mutex<Vec<(SlotSource, Arc<ScalarUDF>)>>,
    pub(super) tables: Mutex<Vec<SlotTable>>,
    pub(in crate::session) warnings: Mutex<Vec<String>>,
    /// True if tables get slots, too, and warnings are kept for each execution.
    pub(in crate::session) is_for_cache: bool,
}

impl FunctionSlots {
    pub(crate) const fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn has_built_ins(&self) -> bool {
        self.slots.iter().any(|(source, _)| matches!(source, SlotSource::BuiltIn(_)))
    }

    /// Returns the function of a frame for each slot.
    pub(crate) fn functions_of(&self, frame: &Frame) -> Vec<Arc<ScalarUDF>> {
        frame.note_catalog_use(CatalogUse::Content);
        frame.facts.sequence_calls.bound_defaults().extend(self.defaults.iter().cloned());
        let function = |(source, _): &(SlotSource, _)| match source {
            SlotSource::BuiltIn(name) => {
                Arc::new(frame.built_in_function(name).expect("the binder has found it").udf)
            }
            SlotSource::Routine(code, effects) => frame.link_routine(code, *effects, None),
        };
        self.slots.iter().map(function).collect()
    }

    /// Like [`Self::functions_of`]; `None` if the statement must be bound after all.
    pub(super) fn fill(&self, frame: &Frame) -> Option<Vec<Arc<ScalarUDF>>> {
        if self.is_empty() {
            return Some(Vec::new());
        }
        let functions = self.functions_of(frame);
        let fit =
            functions.iter().zip(&self.slots).all(|(own, (_, place))| slot::fits_slot(own, place));
        fit.then_some(functions)
    }

    /// Removes the defaults, which belong to the statement that happened to compile a part of its table.
    pub(super) fn forget_defaults(&mut self) {
        self.defaults.clear();
    }
}

/// Two bindings of a statement can share their functions if their slots are equal.
impl PartialEq for FunctionSlots {
    fn eq(&self, other: &Self) -> bool {
        let [own, other] = [self, other]
            .map(|all| all.slots.iter().map(|(source, slot)| (source, slot.signature())));
        own.eq(other)
    }
}

impl OpenSlots {
    /// Returns the slot that a routine has already.
    pub(crate) fn slot_of(&self, code: &RoutineCode) -> Option<Arc<ScalarUDF>> {
        lock(&self.slots).iter().find_map(|(source, slot)| {
            matches!(source, SlotSource::Routine(own, _) if **own == *code)
                .then(|| Arc::clone(slot))
        })
    }

    /// Returns the routine that a slot calls.
    pub(crate) fn code_of(&self, slot: &Arc<ScalarUDF>) -> Option<Arc<RoutineCode>> {
        lock(&self.slots).iter().find_map(|(source, own)| match source {
            SlotSource::Routine(code, _) if Arc::ptr_eq(own, slot) => Some(Arc::clone(code)),
            _ => None,
        })
    }
}

impl Frame {
    /// Returns a frame in which the binder gets slots in place of functions, and that notes its own use of the catalog.
    pub(crate) fn with_slots(&self) -> Self {
        let mut frame = self.clone().with_own_catalog_use();
        frame.slots = Some(Arc::default());
        frame
    }

    /// Like [`Self::with_slots`], with slots for tables. Its warnings reach no client.
    pub(super) fn for_cache(&self) -> Self {
        let mut frame = self.clone().with_own_catalog_use();
        frame.slots = Some(Arc::new(OpenSlots { is_for_cache: true, ..OpenSlots::default() }));
        frame
    }

    /// Returns the slots of all that was bound in this frame.
    pub(crate) fn take_slots(&self) -> FunctionSlots {
        let open = self.slots.as_ref().expect("the frame was made for slots");
        let slots = std::mem::take(&mut *lock(&open.slots));
        FunctionSlots { slots, defaults: self.facts.sequence_calls.bound_defaults().clone() }
    }

    pub(super) fn take_warnings(&self) -> Vec<String> {
        let open = self.slots.as_ref().expect("the frame was made for slots");
        std::mem::take(&mut *lock(&open.warnings))
    }

    pub(in crate::session) fn is_for_cache(&self) -> bool {
        self.slots.as_ref().is_some_and(|open| open.is_for_cache)
    }

    /// Finds a function that reads the session or the catalog.
    pub(in crate::session) fn built_in_function(&self, name: &str) -> Option<FunctionInContext> {
        session_functions::find(name, self)
            .or_else(|| pg_catalog::find_function(name, || self.session_catalog()))
    }

    /// Returns a function for the binder: a new slot for it, or else itself, which no cache may keep.
    pub(crate) fn slot_or_function(
        &self,
        source: SlotSource,
        function: Arc<ScalarUDF>,
    ) -> Arc<ScalarUDF> {
        if let Some(mut slots) = self.slots.as_ref().map(|open| lock(&open.slots))
            && let Some(slot) = slot::slot_for(&function, slots.len())
        {
            slots.push((source, Arc::clone(&slot)));
            self.note_catalog_use(CatalogUse::Definitions);
            return slot;
        }
        self.note_catalog_use(CatalogUse::Content);
        function
    }
}
