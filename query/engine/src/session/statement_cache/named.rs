//! The named prepared statements of a session, which SQL and the protocol share.

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use chrono::Utc;
use hypertide_system_catalog::views::activity::prepared::{ListedStatement, StatementList};

use crate::Prepared;

/// Prepared statements by their names.
#[derive(Debug, Default)]
pub struct NamedStatements {
    statements: BTreeMap<String, Arc<Prepared>>,
    /// The same names for `pg_prepared_statements`, which each running statement shares.
    listed: Arc<StatementList>,
}

impl NamedStatements {
    pub fn insert(&mut self, name: String, mut prepared: Prepared, is_from_sql: bool) {
        let listed = ListedStatement {
            sql: Arc::clone(&prepared.sql),
            parameters: prepared.parameters.clone(),
            prepared_at: Utc::now(),
            plans: Arc::clone(prepared.plans.insert(Arc::default())),
            is_from_sql,
        };
        Arc::make_mut(&mut self.listed).insert(name.clone(), Arc::new(listed));
        self.statements.insert(name, Arc::new(prepared));
    }

    pub fn remove(&mut self, name: &str) -> Option<Arc<Prepared>> {
        Arc::make_mut(&mut self.listed).remove(name);
        self.statements.remove(name)
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn listed(&self) -> Arc<StatementList> {
        Arc::clone(&self.listed)
    }
}

impl Deref for NamedStatements {
    type Target = BTreeMap<String, Arc<Prepared>>;

    fn deref(&self) -> &Self::Target {
        &self.statements
    }
}
