//! Binds stored texts for the system catalog, which shows them in their normal form.

use std::sync::Arc;

use hypertide_meta::catalog::Routine;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        Binder,
        deparse::{NormalText, ShownNames, TextForm},
    },
    parser::{
        definition::routine::{join_statements, marked_statements},
        one_statement,
    },
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::{
    pg_catalog::{definitions::TextBinder, oid::SessionCatalog},
    user_routines::standard_body::current_definition,
    view_query::parse_query,
};

use super::bind;
use crate::session::{Frame, sequences::wait_for};

/// Greatest length of a statement that is deparsed. The work grows with the square of its depth.
const DEPARSED_BYTES_MAX: usize = 16 << 10;
/// Length of the start of a text by which a warning names it.
const QUOTED_CHARACTERS_MAX: usize = 80;

impl Frame {
    /// Returns the catalog for the functions of `pg_catalog`.
    pub(crate) fn session_catalog(&self) -> SessionCatalog {
        SessionCatalog {
            image: Arc::clone(self.snapshot.defining()),
            path: self.path.clone(),
            rights: Arc::clone(&self.rights),
            routines: self.engine.routines,
            sequences: Arc::clone(&self.engine.sequences),
            chunk_oids: Default::default(),
            binder: Box::new(self.for_server()),
        }
    }

    async fn bind_normal_text(
        &self,
        sql: &str,
        form: TextForm,
        is_pretty: bool,
    ) -> Result<Option<NormalText>, Error> {
        if sql.len() > DEPARSED_BYTES_MAX {
            return Ok(None);
        }
        let own = self.clone();
        let binding =
            bind(self, one_statement(sql)?, Vec::new(), move |statement, schema, environment| {
                let names = ShownNames {
                    of_type: &|pg_type| own.user_types().shown_name(pg_type),
                    is_visible: &|schema, name| {
                        own.path.schema_of(own.snapshot.defining(), name) == Some(schema)
                    },
                };
                Ok(Binder::new(schema, environment).deparse(statement, &form, is_pretty, &names))
            });
        binding.await
    }

    async fn bind_first_column(&self, sql: &str) -> Result<Option<(String, PgType)>, Error> {
        let binding = bind(self, parse_query(sql)?, Vec::new(), |query, schema, environment| {
            let bound = Binder::new(schema, environment).bind_query(query)?;
            Ok(bound.output.first().map(|column| (column.name.clone(), column.pg_type)))
        });
        binding.await
    }
}

impl TextBinder for Frame {
    fn deparse(&self, sql: &str, form: TextForm, is_pretty: bool) -> Option<NormalText> {
        // A restore stores the text that it reads, so a dump keeps the author's.
        if self.facts.settings.is_dumping() {
            return None;
        }
        let has_escapes = !self.facts.settings.on("standard_conforming_strings");
        let reason = match wait_for(self.bind_normal_text(sql, form, is_pretty)) {
            Ok(Some(normal)) if has_escapes && normal.text.contains('\\') => {
                "it has backslashes".to_owned()
            }
            Ok(Some(normal)) => return Some(normal),
            Ok(None) => "it has rare syntax".to_owned(),
            Err(error) => error.to_string(),
        };
        self.warn_of_form(sql, &reason);
        None
    }

    fn warn_of_form(&self, sql: &str, reason: &str) {
        if !self.facts.settings.is_dumping() {
            let start: String = sql.trim_start().chars().take(QUOTED_CHARACTERS_MAX).collect();
            self.warn(format!(
                "the definition \"{start}\" is not shown in PostgreSQL's normal form: {reason}"
            ));
        }
    }

    fn describe_result(&self, sql: &str) -> Option<(String, PgType)> {
        wait_for(self.bind_first_column(sql)).unwrap_or_else(|error| {
            self.warn(format!("an expression of an index is shown with the type text: {error}"));
            None
        })
    }

    fn deparse_body(&self, routine: &Routine) -> Result<String, Error> {
        let definition = current_definition(&self.snapshot.defining().catalog, routine);
        let texts = marked_statements(&definition)?.into_iter().map(|(sql, is_return)| {
            let instance = Box::new(self.user_routines().describe(routine).as_declared());
            let form = match is_return {
                true => TextForm::ReturnValue(instance),
                false => TextForm::BodyStatement(instance),
            };
            self.deparse(&sql, form, false).map_or(sql, |normal| normal.text)
        });
        Ok(join_statements(&definition, &texts.collect::<Vec<_>>())?)
    }
}
