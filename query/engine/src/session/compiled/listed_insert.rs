//! An `INSERT … VALUES` that is split into its values and a template, and the compiled forms of that template.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use hypertide_distributed::Snapshot;
use hypertide_meta::{Image, catalog::Catalog};
use hypertide_sql::{
    parser::{
        HasEffects, ParsedSize, Statement, parse,
        value_list::{TemplateText, ValueList, ValueSlot},
    },
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

use super::{CompiledInsert, cell_values::ReadLiteral, or_planned};
use crate::{Session, session::frame::PLAN_CACHE};

/// Greatest number of compiled forms of a template. The oldest one yields to a new one.
const FORMS_MAX: usize = 16;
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
    template: Arc<InsertTemplate>,
}

/// The part that all statements with one [`TemplateText`] share.
#[derive(Debug)]
pub(super) struct InsertTemplate {
    statement: Arc<Statement>,
    tree_bytes: usize,
    forms: Mutex<Vec<CompiledForm>>,
}

/// The outcome of compiling a template, with all that the binder took from the session.
#[derive(Debug)]
struct CompiledForm {
    user: String,
    search_path: Option<String>,
    style: TextStyle,
    definitions: Catalog,
    /// `None` if each execution must be planned.
    insert: Option<Arc<CompiledInsert>>,
}

impl Session {
    /// Finds or parses the template of a list that was scanned from `sql`; `None` if the statement must be parsed as a whole.
    pub(crate) fn list_insert(
        &self,
        sql: &Arc<str>,
        list: ValueList,
        has_effects: HasEffects,
    ) -> Option<Arc<ListedInsert>> {
        let templates = self.settings.on(PLAN_CACHE).then_some(&self.engine.compiled.templates)?;
        let template = templates.get(&list.template).unwrap_or_else(|| {
            let parsed = InsertTemplate::parse(&list.template, has_effects);
            templates.insert(list.template.clone(), parsed.clone());
            parsed
        })?;
        let keeps_literals = list.rows == 1 && sql.len() <= KEEPING_BYTES_MAX;
        let literals = vec![OnceLock::new(); if keeps_literals { list.columns.len() } else { 0 }];
        Some(Arc::new(ListedInsert { sql: Arc::clone(sql), list, literals, template }))
    }

    /// Returns the compiled form of an INSERT for this session and this catalog; `None` if it must be planned.
    pub(crate) async fn compile_insert(
        &self,
        listed: &Arc<ListedInsert>,
        image: &Arc<Image>,
    ) -> Option<Arc<CompiledInsert>> {
        let template = self.settings.on(PLAN_CACHE).then_some(&listed.template)?;
        let user = self.current_user();
        let search_path = self.settings.get("search_path");
        let style = self.settings.text_style();
        let is_own = |form: &CompiledForm| {
            form.user == user
                && form.definitions.scope() == image.catalog.scope()
                && form.search_path.as_deref() == search_path
                && form.style == style
        };
        if let Some(form) = template.lock().iter().find(|form| is_own(form))
            && form.definitions.shares_definitions(&image.catalog)
        {
            return form.insert.clone();
        }
        // An error here concerns only this session, so the template does not remember it.
        let frame = or_planned(self.frame_of(Snapshot::newest_of(Arc::clone(image))).map(Some))?;
        let insert = or_planned(Box::pin(CompiledInsert::new(frame, listed)).await).map(Arc::new);
        let mut forms = template.lock();
        forms.retain(|form| !is_own(form));
        forms.truncate(FORMS_MAX - 1);
        let form = CompiledForm {
            user: user.to_owned(),
            search_path: search_path.map(str::to_owned),
            style,
            definitions: image.catalog.only_definitions(),
            insert: insert.clone(),
        };
        forms.insert(0, form);
        insert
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
            Arc::new(Self { statement: Arc::new(statement), tree_bytes, forms: Mutex::default() })
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<CompiledForm>> {
        self.forms.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
