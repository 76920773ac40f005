//! Domains: types with a default and constraints, whose values are those of a base type.
//!
//! Each column has a copy of what writers need of its domain. When the domain gets a constraint, its tables get a new version,
//! so that no rows commit which were checked without it.

use hypertide_proto::{
    ids::TableId,
    schema::{Column, ColumnDomain, EnumOid},
};
use serde::{Deserialize, Serialize};

use super::{TypeKind, UserType};
use crate::catalog::{Catalog, Reject, Sequence, Table, apply::Step};

/// The definition of a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Domain {
    /// OID of the type over which it is defined, which may be another domain. It never changes.
    pub base_oid: u32,
    /// Modifier of that type, or -1.
    pub base_modifier: i32,
    /// The declared collation.
    pub collation: Option<String>,
    /// SQL text of the default.
    pub default: Option<String>,
    /// True if it refuses NULL.
    pub is_not_null: bool,
    /// Checks with distinct names.
    pub checks: Vec<DomainCheck>,
    /// Number of statements that have added constraints.
    pub restrictions: u32,
}

/// A CHECK constraint of a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DomainCheck {
    /// Name.
    pub name: String,
    /// SQL text of a condition on `VALUE`.
    pub condition: String,
    /// True while stored values may violate it.
    pub is_unvalidated: bool,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
}

/// A new definition of a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DomainChange {
    /// The definition that it must still have.
    pub old: Domain,
    /// Its replacement.
    pub new: Domain,
    /// For a new constraint: all tables that hold its values. The caller checks their rows.
    pub tables: Vec<TableId>,
}

impl UserType {
    /// Returns the definition of a domain; `None` for other types.
    #[must_use]
    pub const fn domain(&self) -> Option<&Domain> {
        match &self.kind {
            TypeKind::Domain(domain) => Some(domain),
            TypeKind::Enum(_) | TypeKind::Composite(_) => None,
        }
    }
}

impl Catalog {
    /// Returns the domains of the database, ordered by id.
    pub fn domains(&self) -> impl Iterator<Item = (&UserType, &Domain)> {
        self.user_types().filter_map(|own| Some((own, own.domain()?)))
    }

    /// Returns the domain that has this OID or whose arrays have it, followed by the domains below it.
    pub fn domain_chain(&self, oid: u32) -> impl Iterator<Item = (&UserType, &Domain)> {
        let find = move |oid| {
            let own = self.user_type(EnumOid::of_oid(oid)?.id)?;
            Some((own, own.domain()?))
        };
        std::iter::successors(find(oid), move |(_, domain)| find(domain.base_oid))
    }

    /// Returns the domain of a column that is declared with this type; `None` if it has none.
    #[must_use]
    pub fn column_domain(&self, oid: u32) -> Option<Box<ColumnDomain>> {
        let (own, domain) = self.domain_chain(oid).next()?;
        Some(Box::new(ColumnDomain {
            oid,
            default: domain.default.clone().filter(|_| own.oid(false) == oid),
            restrictions: self.domain_chain(oid).map(|(_, domain)| domain.restrictions).sum(),
        }))
    }

    /// Returns the columns that hold values of a domain, also those in temporary tables of other sessions.
    #[must_use]
    pub fn columns_of_domain(&self, id: TableId) -> Vec<(&Table, &Column)> {
        let columns = self
            .all_tables()
            .flat_map(|table| table.columns.columns.iter().map(move |column| (table, column)));
        columns
            .filter(|(_, column)| {
                self.domain_chain(column.declared_oid()).any(|(own, _)| own.id == id)
            })
            .collect()
    }

    /// Returns the domains whose defaults call a sequence.
    #[must_use]
    pub fn domains_calling(&self, sequence: &Sequence) -> Vec<(&UserType, &Domain)> {
        let call = sequence.next_value_call();
        self.domains()
            .filter(|(_, domain)| domain.default.as_ref().is_some_and(|text| text.contains(&call)))
            .collect()
    }

    /// Returns the definition after a change, unless others have changed the domain or have given it to further tables.
    pub(super) fn changed_domain(
        &self,
        row: &UserType,
        change: &DomainChange,
    ) -> Result<Domain, Reject> {
        let DomainChange { old, new, tables } = change;
        let covers_tables = old.restrictions == new.restrictions
            || self.columns_of_domain(row.id).iter().all(|(table, _)| tables.contains(&table.id));
        match row.domain() == Some(old) && old.base_oid == new.base_oid && covers_tables {
            true => Ok(new.clone()),
            false => Err(row.changed_concurrently()),
        }
    }

    /// Copies a changed domain into its columns.
    pub(super) fn update_domain_columns(&mut self, id: TableId, step: &mut Step) {
        let mut users = self.columns_of_domain(id);
        users.retain(|(_, column)| column.domain != self.column_domain(column.declared_oid()));
        users.dedup_by_key(|(table, _)| table.id);
        let tables: Vec<Table> = users.into_iter().map(|(table, _)| table.clone()).collect();
        for before in tables {
            let mut table = before.clone();
            for column in &mut table.columns.columns {
                column.domain = self.column_domain(column.declared_oid());
            }
            if table.has_stricter_domains(&before) {
                table.version += 1;
                table.oldest = table.version;
            }
            self.put_table(table, step);
        }
    }

    /// Replaces the calls of a sequence in the defaults of domains.
    pub(crate) fn rename_domain_calls(&mut self, old: &Sequence, new_call: &str, step: &mut Step) {
        let renamed = self.domains_calling(old).into_iter().map(|(own, domain)| {
            let default =
                domain.default.as_ref().map(|text| text.replace(&old.next_value_call(), new_call));
            UserType { kind: TypeKind::Domain(Domain { default, ..domain.clone() }), ..own.clone() }
        });
        for row in renamed.collect::<Vec<_>>() {
            self.put_user_type(row, step);
        }
    }
}

impl Table {
    /// Returns true if a domain may refuse a row that those of `before` have accepted.
    pub(crate) fn has_stricter_domains(&self, before: &Self) -> bool {
        let rules = |column: &Column| column.domain.as_ref().map(|own| (own.oid, own.restrictions));
        self.columns.columns.iter().filter(|column| column.has_domain_rules()).any(|column| {
            before.columns.column_stored_as(column.stored_name()).and_then(rules) != rules(column)
        })
    }
}
