//! Functions that tell whether a role may do something: `has_table_privilege` and its like, and `pg_has_role`.
//!
//! Without a role as their first argument, they answer for the current user. The answers are those of [`Rights`], which decides
//! on statements as well. An unknown name is an error, and an unknown OID gives NULL.

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{DEFAULT_CHUNK_SCHEMA, Reject, Relation, TEMP_SCHEMA};
use hypertide_planner::catalog_function::entry::{
    FunctionEntry,
    ScalarBody::{CheckedFlag, CheckedTexts},
    function,
};
use hypertide_proto::acl::{AclKind, AclMode, PUBLIC};
use hypertide_runtime::{
    Error,
    access::{Object, Rights},
};

use super::access_lists;
use crate::{
    chunk_relations::ChunkRelation,
    pg_catalog::{
        database::schema_names,
        functions::{number, text},
        object_names::procedure_in,
        oid,
        oid::SessionCatalog,
    },
};

type Decision = Result<Option<bool>, Error>;

/// Makes the body of a function with this number of arguments after the role.
macro_rules! asking {
    ($count:literal, $answer:expr) => {
        CheckedFlag(|relations, values| {
            PrivilegeQuestion::read(relations, values, $count)?.map_or(Ok(None), $answer)
        })
    };
}

pub(in crate::pg_catalog) const FUNCTIONS: &[FunctionEntry<SessionCatalog>] = &[
    function(
        "has_table_privilege",
        asking!(2, |asked| asked.on_relation(AclKind::Table.all_privileges())),
    ),
    function(
        "has_any_column_privilege",
        asking!(2, |asked| asked.on_relation(access_lists::column_privileges())),
    ),
    function("has_column_privilege", asking!(3, |asked| asked.on_column())),
    function("has_sequence_privilege", asking!(2, |asked| asked.on_sequence())),
    function("has_schema_privilege", asking!(2, |asked| asked.on_schema())),
    function("has_database_privilege", asking!(2, |asked| asked.on_database())),
    function("has_function_privilege", asking!(2, |asked| asked.on_routine())),
    function(
        "has_type_privilege",
        asking!(2, |asked| asked.on_fixed(AclMode::USAGE, AclMode::USAGE)),
    ),
    function(
        "has_language_privilege",
        asking!(2, |asked| asked.on_fixed(AclMode::USAGE, AclMode::USAGE)),
    ),
    function(
        "has_tablespace_privilege",
        asking!(2, |asked| asked.on_fixed(AclMode::CREATE, AclMode::NONE)),
    ),
    function(
        "has_parameter_privilege",
        asking!(2, |asked| asked.on_fixed(AclMode::SET | AclMode::ALTER_SYSTEM, AclMode::NONE)),
    ),
    function("has_server_privilege", asking!(2, |asked| asked.missing("42704", "server"))),
    function(
        "has_foreign_data_wrapper_privilege",
        asking!(2, |asked| asked.missing("42704", "foreign-data wrapper")),
    ),
    function("pg_has_role", asking!(2, |asked| asked.on_role())),
    function("acldefault", CheckedTexts(access_lists::default_list)),
    function(
        hypertide_sql::binder::schema::ACL_ROLE_OIDS,
        CheckedTexts(access_lists::with_role_oids),
    ),
];

/// The arguments of a call.
struct PrivilegeQuestion<'a> {
    relations: &'a SessionCatalog,
    rights: Rights,
    object: NameOrNumber,
    column: Option<NameOrNumber>,
    /// Privileges with commas between them, of which one is enough.
    privileges: String,
}

enum NameOrNumber {
    Name(String),
    Number(i64),
}

impl NameOrNumber {
    fn read(values: &[ScalarValue], at: usize) -> Option<Self> {
        match values.get(at)?.data_type().is_integer() {
            true => number(values, at).map(Self::Number),
            false => text(values, at).map(Self::Name),
        }
    }

    fn matches(&self, name: &str, number: i64) -> bool {
        match self {
            Self::Name(own) => own == name,
            Self::Number(own) => *own == number,
        }
    }
}

impl<'a> PrivilegeQuestion<'a> {
    /// Returns `None` if an argument is NULL.
    fn read(
        relations: &'a SessionCatalog,
        values: &[ScalarValue],
        count: usize,
    ) -> Result<Option<Self>, Error> {
        let first = values.len() - count;
        let given = NameOrNumber::read(values, first).zip(text(values, values.len() - 1));
        let Some((object, privileges)) = given.filter(|_| !values.iter().any(ScalarValue::is_null))
        else {
            return Ok(None);
        };
        let role = match NameOrNumber::read(values, 0).filter(|_| first > 0) {
            None => relations.rights.name().to_owned(),
            Some(NameOrNumber::Number(oid)) => {
                super::name(relations, oid).unwrap_or_else(|| PUBLIC.to_owned())
            }
            Some(NameOrNumber::Name(name)) if name == PUBLIC => name,
            Some(NameOrNumber::Name(name)) => {
                relations.catalog.check_any_role(&name).map(|()| name)?
            }
        };
        let column = NameOrNumber::read(values, first + 1).filter(|_| count == 3);
        Ok(Some(Self {
            relations,
            rights: Rights::of_name(&relations.image, &role),
            object,
            column,
            privileges,
        }))
    }

    fn on_relation(&self, valid: AclMode) -> Decision {
        if let Some(relation) = self.find_relation()? {
            return self.on_object(valid, relation.into());
        }
        let oid = self.relation_oid()?;
        match oid::system_tables().find(|(known, _)| *known == oid) {
            Some((_, view)) if self.rights.allows(view.right, Object::View(view.name)) => {
                self.on_fixed(valid, AclMode::SELECT)
            }
            Some(_) => self.on_fixed(valid, AclMode::NONE),
            None => self.wanted(valid).map(|_| None),
        }
    }

    /// Privileges apply to whole tables.
    fn on_column(&self) -> Decision {
        if let Some((relation @ (Relation::Table(_) | Relation::View(_)), NameOrNumber::Name(name))) =
            self.find_relation()?.zip(self.column.as_ref())
            && relation.columns().iter().all(|column| column.name != *name)
        {
            return Err(Reject::NoColumn {
                table: relation.name().to_owned(),
                column: name.clone(),
            }
            .into());
        }
        self.on_relation(access_lists::column_privileges())
    }

    fn on_sequence(&self) -> Decision {
        match self.find_relation()? {
            Some(sequence @ Relation::Sequence(_)) => {
                self.on_object(AclKind::Sequence.all_privileges(), sequence.into())
            }
            Some(other) => Err(Error::wrong_kind(other.name(), "sequence")),
            None => Ok(None),
        }
    }

    fn on_routine(&self) -> Decision {
        let oid = match &self.object {
            NameOrNumber::Name(name) => procedure_in(self.relations, &[name.as_str().into()])?,
            NameOrNumber::Number(oid) => Some(*oid),
        };
        match oid.and_then(|oid| self.relations.user_routine(oid)) {
            Some(routine) => self.on_object(AclMode::EXECUTE, Object::Routine(routine)),
            None => self.on_fixed(AclMode::EXECUTE, AclMode::EXECUTE),
        }
    }

    fn on_schema(&self) -> Decision {
        let mut names =
            schema_names(self.relations).into_iter().chain([DEFAULT_CHUNK_SCHEMA, TEMP_SCHEMA]);
        match names.find(|name| self.object.matches(name, oid::of_schema(name))) {
            Some(name) => self.on_object(AclKind::Schema.all_privileges(), Object::Schema(name)),
            None => self.missing("3F000", "schema"),
        }
    }

    fn on_database(&self) -> Decision {
        match self
            .relations
            .catalog
            .databases()
            .find(|found| self.object.matches(&found.name, found.id.oid().into()))
        {
            Some(found) => {
                self.on_object(AclKind::Database.all_privileges(), Object::Database(&found.name))
            }
            None => self.missing("3D000", "database"),
        }
    }

    fn on_role(&self) -> Decision {
        let Some(role) = super::all(self.relations)
            .find(|role| self.object.matches(&role.name, role.id.0.into()))
        else {
            return self.missing("42704", "role").map(|_| Some(self.rights.is_superuser()));
        };
        let mut holds = false;
        for word in self.privileges.split(',').map(str::trim) {
            holds |= match word.to_ascii_uppercase().split(' ').collect::<Vec<_>>().as_slice() {
                ["USAGE"] => self.rights.inherits_from(&role.name),
                ["MEMBER" | "SET"] => self.rights.is_member_of(&role.name),
                ["USAGE" | "MEMBER" | "SET", "WITH", "ADMIN" | "GRANT", "OPTION"] => {
                    self.rights.is_admin_of(&role.name)
                }
                _ => return Err(unknown_privilege(word)),
            };
        }
        Ok(Some(holds))
    }

    fn on_object(&self, valid: AclMode, object: Object<'_>) -> Decision {
        let (privileges, options) = self.wanted(valid)?;
        Ok(Some(self.rights.has_any(privileges, object) || self.rights.may_grant(options, object)))
    }

    /// Answers for an object without a list, on which all but superusers have the privileges `common`.
    fn on_fixed(&self, valid: AclMode, common: AclMode) -> Decision {
        Ok(Some(self.wanted(valid)?.0.intersects(common) || self.rights.is_superuser()))
    }

    fn missing(&self, state: &'static str, kind: &str) -> Decision {
        match &self.object {
            NameOrNumber::Name(name) => {
                Err(Error::of(state, format_args!("{kind} \"{name}\" does not exist")))
            }
            NameOrNumber::Number(_) => Ok(None),
        }
    }

    fn relation_oid(&self) -> Result<i64, Error> {
        match &self.object {
            NameOrNumber::Name(name) => {
                oid::of_name(self.relations, name).ok_or_else(|| Error::no_relation(name))
            }
            NameOrNumber::Number(oid) => Ok(*oid),
        }
    }

    /// Finds a relation of the catalog. A chunk or an index stands for its table.
    fn find_relation(&self) -> Result<Option<Relation<'a>>, Error> {
        let oid = self.relation_oid()?;
        let of_chunk = || {
            ChunkRelation::with_oid(&self.relations.catalog, oid)
                .map(|chunk| Relation::Table(chunk.table))
        };
        let of_index = || oid::index(self.relations, oid).map(|index| index.relation);
        Ok(oid::relation(self.relations, oid).or_else(of_chunk).or_else(of_index))
    }

    /// Returns the privileges and the grant options in question.
    fn wanted(&self, valid: AclMode) -> Result<(AclMode, AclMode), Error> {
        let mut wanted = (AclMode::NONE, AclMode::NONE);
        for word in self.privileges.split(',').map(str::trim) {
            let upper = word.to_ascii_uppercase();
            let (name, set) = match upper.strip_suffix(" WITH GRANT OPTION") {
                Some(name) => (name, &mut wanted.1),
                None => (upper.as_str(), &mut wanted.0),
            };
            *set = *set
                | AclMode::named(name)
                    .filter(|one| valid.intersects(*one))
                    .ok_or_else(|| unknown_privilege(word))?;
        }
        Ok(wanted)
    }
}

fn unknown_privilege(word: &str) -> Error {
    Error::of("22023", format_args!("unrecognized privilege type: \"{word}\""))
}
