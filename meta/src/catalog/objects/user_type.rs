//! Types that users define. Their names have no lookup table, since a database has few of them.

use std::{collections::BTreeSet, fmt};

use hypertide_proto::{
    ids::TableId,
    schema::{ColumnType, EnumLabel, EnumOid, LABELS_MAX, TableSchema},
};
use serde::{Deserialize, Serialize};

use super::{Domain, DomainChange, TextReplacement};
use crate::catalog::{
    Catalog, DatabaseId, Reject, Relation, RelationHeader, RowKey, apply::Step,
    relations::table::check_name,
};

/// A type of CREATE TYPE or CREATE DOMAIN. It exists as long as a column has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserType {
    /// Id, from the same counter as those of relations.
    pub id: TableId,
    /// Its database.
    pub database: DatabaseId,
    /// Name and owner.
    pub header: RelationHeader,
    /// Text of COMMENT ON.
    pub comment: Option<String>,
    /// Its values.
    pub kind: TypeKind,
}

/// The values of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TypeKind {
    /// At most [`LABELS_MAX`] distinct labels with ascending keys.
    Enum(Vec<EnumLabel>),
    /// Those of another type that satisfy constraints.
    Domain(Domain),
    /// Rows of one or more attributes with distinct names. They never change, and none has a domain.
    Composite(Vec<TypeAttribute>),
}

/// An attribute of a composite type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TypeAttribute {
    /// Name.
    pub name: String,
    /// Type of its values.
    pub column_type: ColumnType,
    /// OID of the domain, or of its arrays, with which it is declared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<u32>,
}

/// A change of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TypeChange {
    /// Creates a type.
    Create {
        /// Its name and owner.
        header: RelationHeader,
        /// Its values.
        kind: TypeKind,
    },
    /// Alters a type.
    Alter(TableId, TypeAlteration),
    /// Drops a type that no column has.
    Drop(TableId),
}

/// An action of ALTER TYPE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum TypeAlteration {
    /// Adds a label. The caller chooses its key, since a transaction block may write that key before it commits.
    AddLabel(EnumLabel),
    /// Renames a label.
    RenameLabel {
        /// Its text.
        from: String,
        /// Its new text.
        to: String,
        /// The stored texts that have the label.
        texts: Vec<TextReplacement>,
    },
    /// Gives the type another schema or name.
    Rename {
        /// Its new schema.
        schema: String,
        /// Its new name.
        name: String,
        /// The stored texts that name the type.
        texts: Vec<TextReplacement>,
    },
    /// Gives the type to a role.
    SetOwner(String),
    /// Sets or removes the comment.
    SetComment(Option<String>),
    /// Changes the default or the constraints of a domain.
    Redefine(Box<DomainChange>),
}

impl UserType {
    /// Returns the OID of the type, or that of its arrays.
    #[must_use]
    pub fn oid(&self, is_array: bool) -> u32 {
        let is_composite = matches!(self.kind, TypeKind::Composite(_));
        EnumOid { id: self.id, is_array, is_composite }
            .to_oid()
            .expect("the creation has checked the id")
    }

    /// Returns true for the OID of the type or of its arrays.
    #[must_use]
    pub fn has_oid(&self, oid: u32) -> bool {
        EnumOid::of_oid(oid).is_some_and(|parts| parts.id == self.id)
    }

    /// Returns the labels of an enum in their order.
    #[must_use]
    pub fn labels(&self) -> &[EnumLabel] {
        match &self.kind {
            TypeKind::Enum(labels) => labels,
            TypeKind::Domain(_) | TypeKind::Composite(_) => &[],
        }
    }

    /// Returns the attributes of a composite type; none for other types.
    #[must_use]
    pub fn attributes(&self) -> &[TypeAttribute] {
        match &self.kind {
            TypeKind::Composite(attributes) => attributes,
            TypeKind::Enum(_) | TypeKind::Domain(_) => &[],
        }
    }

    /// Returns the ids of the users' types that its attributes have.
    pub fn attribute_types(&self) -> impl Iterator<Item = TableId> {
        self.attributes().iter().filter_map(|own| {
            Some(own.domain.map_or(own.column_type.enum_oid(), EnumOid::of_oid)?.id)
        })
    }

    /// Returns the names of the columns of a relation that have the type or arrays of it.
    #[must_use]
    pub fn columns_in<'a>(&self, relation: Relation<'a>) -> Vec<&'a str> {
        match relation {
            Relation::Table(table) => (table.columns.columns.iter())
                .filter(|column| self.has_oid(column.declared_oid()))
                .map(|column| column.name.as_str())
                .collect(),
            Relation::View(view) => (view.query.columns.iter())
                .filter(|column| self.has_oid(column.domain_oid.unwrap_or(column.type_oid)))
                .map(|column| column.name.as_str())
                .collect(),
            Relation::Sequence(_) => Vec::new(),
        }
    }

    fn labels_mut(&mut self) -> Result<&mut Vec<EnumLabel>, Reject> {
        match &mut self.kind {
            TypeKind::Enum(labels) => Ok(labels),
            TypeKind::Domain(_) | TypeKind::Composite(_) => {
                Err(Reject::NotSupported("only an enum has labels".to_owned()))
            }
        }
    }

    pub(super) fn changed_concurrently(&self) -> Reject {
        Reject::TypeChanged(self.header.name.clone())
    }
}

impl fmt::Display for UserType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "type {}", self.header.name)
    }
}

impl fmt::Display for TypeChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { header, .. } => {
                write!(f, "create type {}.{}", header.schema, header.name)
            }
            Self::Alter(id, _) => write!(f, "alter type {id}"),
            Self::Drop(id) => write!(f, "drop type {id}"),
        }
    }
}

impl Catalog {
    /// Returns the types of the database, ordered by id.
    pub fn user_types(&self) -> impl Iterator<Item = &UserType> {
        self.types.values().filter(|own| own.database == self.database_id())
    }

    /// Returns the type with this id, in any database.
    #[must_use]
    pub fn user_type(&self, id: TableId) -> Option<&UserType> {
        self.types.get(&id)
    }

    /// Returns the type with this schema and name.
    #[must_use]
    pub fn user_type_named(&self, schema: &str, name: &str) -> Option<&UserType> {
        self.user_types().find(|own| own.header.name == name && own.header.schema == schema)
    }

    /// Refuses columns whose type was dropped, or whose domain was changed, since their statement began.
    pub(crate) fn check_column_types(&self, columns: &TableSchema) -> Result<(), Reject> {
        for column in columns.columns.iter().filter(|column| column.domain.is_some()) {
            if let Some(parts) = EnumOid::of_oid(column.declared_oid())
                && column.domain != self.column_domain(column.declared_oid())
            {
                return Err(self.existing_type(parts.id)?.changed_concurrently());
            }
        }
        let mut enums = columns.columns.iter().filter_map(|column| column.column_type.enum_oid());
        enums.try_for_each(|parts| self.existing_type(parts.id).map(drop))
    }

    pub(crate) fn put_user_type(&mut self, row: UserType, step: &mut Step) {
        step.changes.touch(RowKey::Type(row.id));
        if let Some(old) = self.types.insert(row.id, row).filter(|old| old.domain().is_some()) {
            self.update_domain_columns(old.id, step);
        }
    }

    /// Removes the types of the database.
    pub(crate) fn remove_user_types(&mut self, step: &mut Step) {
        let ids: Vec<TableId> = self.user_types().map(|own| own.id).collect();
        ids.into_iter().for_each(|id| self.remove_user_type(id, step));
    }

    pub(super) fn change_user_type(
        &mut self,
        change: &TypeChange,
        step: &mut Step,
    ) -> Result<(), Reject> {
        match change {
            TypeChange::Create { header, kind } => {
                let id = self.counters.table.next();
                let row = UserType {
                    id,
                    database: self.database_id(),
                    header: header.clone(),
                    comment: None,
                    kind: kind.clone(),
                };
                self.check_type_name(header)?;
                if let Some(base) = row.domain().and_then(|domain| EnumOid::of_oid(domain.base_oid))
                {
                    self.existing_type(base.id)?;
                }
                row.attribute_types().try_for_each(|used| self.existing_type(used).map(drop))?;
                check_values(&row)?;
                self.next_relation_id();
                self.put_user_type(row, step);
            }
            TypeChange::Alter(id, alteration) => self.alter_type(*id, alteration, step)?,
            TypeChange::Drop(id) => {
                let row = self.existing_type(*id)?;
                let users = self.all_relations().filter(|user| !row.columns_in(*user).is_empty());
                let mut dependents: Vec<String> = users.map(|user| user.to_string()).collect();
                let routines = self.all_routines();
                let routines = routines.filter(|user| user.user_types().any(|used| used == *id));
                dependents.extend(routines.map(ToString::to_string));
                let domains = self.domains().filter(|(_, domain)| row.has_oid(domain.base_oid));
                dependents.extend(domains.map(|(own, _)| own.to_string()));
                let composites =
                    self.user_types().filter(|own| own.attribute_types().any(|used| used == *id));
                dependents.extend(composites.map(ToString::to_string));
                if !dependents.is_empty() {
                    return Err(Reject::HasDependents { object: row.to_string(), dependents });
                }
                self.remove_user_type(*id, step);
            }
        }
        Ok(())
    }

    fn alter_type(
        &mut self,
        id: TableId,
        alteration: &TypeAlteration,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let old = self.existing_type(id)?;
        let mut row = old.clone();
        let mut replaced = [].as_slice();
        match alteration {
            TypeAlteration::AddLabel(new) => {
                let labels = row.labels_mut()?;
                labels.insert(labels.partition_point(|label| label.key < new.key), new.clone());
            }
            TypeAlteration::RenameLabel { from, to, texts } => {
                let label = row.labels_mut()?.iter_mut().find(|label| label.text == *from);
                label.ok_or_else(|| old.changed_concurrently())?.text.clone_from(to);
                replaced = texts;
            }
            TypeAlteration::Rename { schema, name, texts } => {
                row.header.schema.clone_from(schema);
                row.header.name.clone_from(name);
                self.check_type_name(&row.header)?;
                replaced = texts;
            }
            TypeAlteration::SetOwner(owner) => row.header.owner = self.existing_role(owner)?.name,
            TypeAlteration::Redefine(change) => {
                row.kind = TypeKind::Domain(self.changed_domain(old, change)?)
            }
            TypeAlteration::SetComment(text) => row.comment.clone_from(text),
        }
        check_values(&row)?;
        self.replace_texts(replaced, step)?;
        self.put_user_type(row, step);
        Ok(())
    }

    fn check_type_name(&self, header: &RelationHeader) -> Result<(), Reject> {
        let RelationHeader { schema, name, .. } = header;
        check_name(name)?;
        self.existing_schema(schema)?;
        // Each table and view has a row type of its name.
        match self.user_type_named(schema, name).is_some()
            || self.relation_named(schema, name).is_some()
        {
            true => Err(Reject::TypeExists(name.clone())),
            false => Ok(()),
        }
    }

    fn existing_type(&self, id: TableId) -> Result<&UserType, Reject> {
        self.user_type(id).ok_or_else(|| Reject::DroppedConcurrently("type".to_owned()))
    }

    fn remove_user_type(&mut self, id: TableId, step: &mut Step) {
        step.changes.touch(RowKey::Type(id));
        self.types.remove(&id);
    }
}

/// Refuses labels that violate their invariants. The caller has checked them against an earlier catalog.
fn check_values(row: &UserType) -> Result<(), Reject> {
    if (EnumOid { id: row.id, is_array: true, is_composite: false }).to_oid().is_none() {
        return Err(Reject::NotSupported("the OIDs for types are used up".to_owned()));
    }
    let labels = row.labels();
    let texts: BTreeSet<&String> = labels.iter().map(|label| &label.text).collect();
    let are_valid = texts.len() == labels.len()
        && labels.len() <= LABELS_MAX
        && labels.is_sorted_by(|one, next| one.key < next.key);
    if are_valid { Ok(()) } else { Err(row.changed_concurrently()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attribute_without_a_domain_has_the_bytes_of_cluster_version_11() {
        let stored = b"\x82\xa4name\xa1a\xabcolumn_type\xa4Text";
        let attribute =
            TypeAttribute { name: "a".into(), column_type: ColumnType::Text, domain: None };
        assert_eq!(rmp_serde::from_slice::<TypeAttribute>(stored).unwrap(), attribute);
        assert_eq!(rmp_serde::to_vec_named(&attribute).unwrap(), stored);
    }
}
