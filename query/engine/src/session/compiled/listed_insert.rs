//! An `INSERT … VALUES` that is split into its values and a template, which is its shape in the statement cache.

use std::sync::{Arc, Mutex, OnceLock};

use hypertide_distributed::Snapshot;
use hypertide_meta::Image;
use hypertide_sql::{
    parser::{
        HasEffects, ParsedSize, Statement, parse,
        value_list::{TemplateText, ValueList, ValueSlot},
    },
    pg_types::pg_type::PgType,
};

use super::{CompiledInsert, cell_values::ReadLiteral, or_planned};
use crate::{
    Session,
    session::{
        frame::PLAN_CACHE,
        routines::lock,
        statement_cache::{
            CachedStatement, StatementForm,
            shapes::{BindingContext, StatementKey},
        },
    },
};

/// Length of a statement up to which it keeps the values of its literals.
const KEEPING_BYTES_MAX: usize = 4 << 10;

/// An INSERT with a list of rows.
#[derive(Debug)]
pub struct ListedInsert {
    /// The text to which the slots of the list refer.
    pub(super) sql: Arc<str>,
    pub(super) list: ValueList,
    /// A place for each column if the statement is short and has one row, else empty.
    pub(super) literals: Vec<OnceLock<ReadLiteral>>,
    pub(super) template: Arc<InsertTemplate>,
    /// The entry of its last execution, which saves a prepared statement the search.
    last_entry: Mutex<Option<(Arc<BindingContext>, Arc<CachedStatement>)>>,
}

/// The part that all statements with one [`TemplateText`] share.
#[derive(Debug)]
pub(crate) struct InsertTemplate {
    statement: Arc<Statement>,
    tree_bytes: usize,
    /// The text that was parsed. Other statements may have other comments.
    pub(super) text: Arc<str>,
}

impl Session {
    /// Finds or parses the template of a list that was scanned from `sql`; `None` if the statement must be parsed as a whole.
    pub(crate) fn list_insert(
        &self,
        sql: &Arc<str>,
        list: ValueList,
        has_effects: HasEffects,
    ) -> Option<Arc<ListedInsert>> {
        let context = self.settings.on(PLAN_CACHE).then(|| BindingContext::of(self))?;
        let entry = self
            .engine
            .statements
            .entries
            .get(&StatementKey::of_template(&list.template, &context));
        let template = match entry.as_ref().map(|entry| &entry.form) {
            Some(StatementForm::Listed(template, _)) => Arc::clone(template),
            _ => InsertTemplate::parse(&list.template, has_effects)?,
        };
        let last_entry = Mutex::new(entry.map(|entry| (context, entry)));
        let keeps_literals = list.rows == 1 && sql.len() <= KEEPING_BYTES_MAX;
        let literals = vec![OnceLock::new(); if keeps_literals { list.columns.len() } else { 0 }];
        Some(Arc::new(ListedInsert { sql: Arc::clone(sql), list, literals, template, last_entry }))
    }

    /// Returns the compiled form of an INSERT for this session and this catalog; `None` if it must be planned.
    pub(crate) async fn compile_insert(
        &self,
        listed: &Arc<ListedInsert>,
        image: &Arc<Image>,
    ) -> Option<Arc<CompiledInsert>> {
        self.settings.on(PLAN_CACHE).then_some(())?;
        let last = lock(&listed.last_entry).clone();
        let entry = match last {
            Some((context, entry)) if context.is_of(self) && entry.is_valid_in(&image.catalog) => {
                entry
            }
            _ => Box::pin(self.find_or_compile_insert(listed, image)).await?,
        };
        let StatementForm::Listed(_, insert) = &entry.form else {
            unreachable!("its key is a template")
        };
        insert.clone()
    }

    async fn find_or_compile_insert(
        &self,
        listed: &Arc<ListedInsert>,
        image: &Arc<Image>,
    ) -> Option<Arc<CachedStatement>> {
        let context = BindingContext::of(self);
        let key = StatementKey::of_template(&listed.list.template, &context);
        let entries = &self.engine.statements.entries;
        let entry = match entries.get(&key).filter(|entry| entry.is_valid_in(&image.catalog)) {
            Some(entry) => entry,
            None => {
                // An error here concerns only this session, so the cache does not remember it.
                let frame =
                    or_planned(self.frame_of(Snapshot::newest_of(Arc::clone(image))).map(Some))?;
                let insert = or_planned(CompiledInsert::new(frame, listed).await).map(Arc::new);
                let form = StatementForm::Listed(Arc::clone(&listed.template), insert);
                let entry = Arc::new(CachedStatement::new(&self.engine, &image.catalog, form));
                entries.insert(key, Arc::clone(&entry));
                entry
            }
        };
        *lock(&listed.last_entry) = Some((context, Arc::clone(&entry)));
        Some(entry)
    }
}

impl ListedInsert {
    /// Returns the parsed template. It differs from the statement only in its rows.
    pub(crate) fn template(&self) -> &Arc<Statement> {
        &self.template.statement
    }

    /// Returns the memory that the statement keeps in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.sql.len() + self.list.size() + self.template.tree_bytes
    }

    /// Completes the declared types of the statement's parameters; `None` unless each of the others is used exactly once.
    pub(crate) fn parameter_types(
        &self,
        compiled: &CompiledInsert,
        declared: &[Option<PgType>],
    ) -> Option<Vec<PgType>> {
        let mut types = declared.to_vec();
        for group in self.list.columns.iter().flatten() {
            for (slot, parameter) in group.slots.iter().zip(group.parameters.clone().cycle()) {
                let ValueSlot::Parameter(at) = *slot else { continue };
                let at = usize::from(at);
                types.resize(types.len().max(at + 1), None);
                if declared.get(at).is_none_or(Option::is_none)
                    && types.get_mut(at)?.replace(compiled.parameter_type(parameter)).is_some()
                {
                    return None;
                }
            }
        }
        types.into_iter().collect()
    }
}

impl InsertTemplate {
    /// Returns `None` after an error. If the statement has it too, the parser finds it there.
    fn parse(template: &TemplateText, has_effects: HasEffects) -> Option<Arc<Self>> {
        let statement = parse(&template.text, has_effects).ok()?;
        matches!(statement, Statement::Change(_)).then(|| {
            let tree_bytes = ParsedSize::of(&template.text).tree;
            Arc::new(Self {
                statement: Arc::new(statement),
                tree_bytes,
                text: Arc::from(template.text.as_str()),
            })
        })
    }
}
