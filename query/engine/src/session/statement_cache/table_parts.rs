//! The entries for the parts of a table that its writers run: rules, policies, triggers and keys.

use std::{any::Any, sync::Arc};

use datafusion::logical_expr::ScalarUDF;
use futures::future::BoxFuture;
use hypertide_meta::catalog::Table;
use hypertide_proto::{ids::TableId, trigger::TriggerEvent};
use hypertide_runtime::{Error, access::RightsMode};
use hypertide_sql::{binder::schema::TableDefinition, pg_types::datetime_parse::DateOrder};

use super::{CachedStatement, StatementForm, shapes::BindingContext};
use crate::session::{Frame, compiled::RuleKind, frame::CatalogUse, row_security::PolicyCheck};

/// The name of a part within its table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TablePart {
    Rules(RuleKind),
    Policies(PolicyCheck),
    Trigger(String, TriggerEvent),
    /// The expressions of its partial and computed keys.
    KeyPrograms,
    /// The lookups by all its unique keys.
    KeyLookups,
    /// The lookup of only these columns, by their stored names.
    ReferencedColumns(Vec<String>),
}

/// A part, and all that gives its texts a meaning.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PartKey {
    table: TableId,
    part: TablePart,
    context: BindingContext,
    rights: RightsMode,
    has_stored_names: bool,
    literal_order: DateOrder,
}

/// The outcome of compiling a part.
#[derive(Debug)]
pub(crate) struct KeptPart {
    /// DDL also runs the parts of a definition that the catalog does not have yet.
    table: Table,
    /// `None` if each statement must bind it.
    value: Option<Arc<dyn Any + Send + Sync>>,
}

/// A part with the functions and tables of one statement in its slots.
#[derive(Debug)]
pub(crate) struct LinkedPart<T> {
    pub(crate) value: Arc<T>,
    pub(crate) slots: FilledSlots,
}

#[derive(Debug, Default)]
pub(crate) struct FilledSlots {
    pub(in crate::session) functions: Vec<Arc<ScalarUDF>>,
    pub(in crate::session) tables: Vec<Arc<TableDefinition>>,
}

/// The place of a part in the cache.
pub(crate) struct PartPlace<'a> {
    frame: &'a Frame,
    table: &'a Table,
    /// `None` if the statement cannot use the cache.
    key: Option<PartKey>,
}

impl PartPlace<'_> {
    /// Returns a part without slots.
    pub(crate) fn find<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.find_entry()?.part_value()
    }

    /// Keeps a part without slots.
    pub(crate) fn keep<T: Any + Send + Sync>(self, value: T) -> Arc<T> {
        let value = Arc::new(value);
        if self.key.is_some() {
            self.insert(self.entry_of(Some(Arc::<T>::clone(&value))));
        }
        value
    }

    fn find_entry(&self) -> Option<Arc<CachedStatement>> {
        self.frame.engine.statements.parts.get(self.key.as_ref()?).filter(|entry| {
            entry.is_valid_in(&self.frame.snapshot.image.catalog)
                && matches!(&entry.form, StatementForm::Part(own) if own.table == *self.table)
        })
    }

    fn entry_of(&self, value: Option<Arc<dyn Any + Send + Sync>>) -> CachedStatement {
        let form = StatementForm::Part(Box::new(KeptPart { table: self.table.clone(), value }));
        CachedStatement::new(&self.frame.engine, &self.frame.snapshot.image.catalog, form)
    }

    fn insert(&self, entry: CachedStatement) -> Arc<CachedStatement> {
        let entry = Arc::new(entry);
        if let Some(key) = &self.key {
            self.frame.engine.statements.parts.insert(key.clone(), Arc::clone(&entry));
        }
        entry
    }
}

impl CachedStatement {
    fn part_value<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        let StatementForm::Part(part) = &self.form else { unreachable!("it was kept as a part") };
        Some(part.value.clone()?.downcast().expect("each part has one type"))
    }
}

impl Frame {
    pub(crate) fn place_of_part<'a>(&'a self, table: &'a Table, part: TablePart) -> PartPlace<'a> {
        let is_cacheable = self.ctx.statement().caches_plans
            && self.has_latest_definitions()
            && self.rights.catalog().has_definitions_of(&self.snapshot.image.catalog);
        let key = is_cacheable.then(|| PartKey {
            table: table.id,
            part,
            context: BindingContext::of_frame(self),
            rights: self.rights.mode(),
            has_stored_names: self.has_stored_names,
            literal_order: self.literal_order,
        });
        PartPlace { frame: self, table, key }
    }

    /// Returns a part from the cache. If none fits, `compile` binds it in this frame, and so reports all errors.
    pub(crate) async fn link_part<'a, T: Any + Send + Sync>(
        &self,
        table: &Table,
        part: TablePart,
        compile: impl Fn(Self) -> BoxFuture<'a, Result<T, Error>>,
    ) -> Result<LinkedPart<T>, Error> {
        let place = self.place_of_part(table, part);
        let mut entry = place.find_entry();
        if entry.is_none()
            && let Some(own) = place.key.as_ref().map(|_| self.for_cache())
            && let Ok(value) = compile(own.clone()).await
        {
            let value: Arc<dyn Any + Send + Sync> = Arc::new(value);
            let mut new =
                place.entry_of((own.catalog_use() < CatalogUse::Content).then_some(value));
            new.take_slots_of(&own);
            new.functions.forget_defaults();
            entry = Some(place.insert(new));
        }
        if let Some(entry) = entry
            && let Some(value) = entry.part_value()
            && let Some(slots) = entry.fill_slots(self).await
        {
            return Ok(LinkedPart { value, slots });
        }
        let value = Arc::new(compile(self.clone()).await?);
        Ok(LinkedPart { value, slots: FilledSlots::default() })
    }
}
