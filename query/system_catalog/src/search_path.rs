//! The search path: finds the relation that a name without a schema stands for, by PostgreSQL's rules.
//!
//! All statements and functions use it, so that a name means the same table to all of them.

use std::collections::BTreeSet;

use hypertide_meta::{
    Image,
    catalog::{DEFAULT_SCHEMA, TEMP_SCHEMA},
};

use super::{
    pg_catalog::PG_CATALOG,
    system_tables::{find_table, is_system_schema},
};

/// Stands for the schema that is named after the session's user.
const USER_SCHEMA: &str = "$user";

/// Schemas to search for names without a schema, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchPath {
    /// The schemas that the setting names, whether they exist or not.
    schemas: Vec<String>,
}

impl Default for SearchPath {
    fn default() -> Self {
        Self { schemas: vec![DEFAULT_SCHEMA.to_owned()] }
    }
}

impl SearchPath {
    /// Parses the setting `search_path` of a session of `user`.
    pub fn parse(setting: &str, user: &str) -> Self {
        // A user may have the name of a schema of views, such as `hypertide`. That schema is not the user's own.
        let own = Some(user).filter(|user| !is_system_schema(user));
        let named = split(setting).into_iter();
        let schemas = named.filter_map(|name| match name == USER_SCHEMA {
            true => own.map(str::to_owned),
            false => Some(name),
        });
        Self { schemas: schemas.collect() }
    }

    /// Returns true if the setting names no schema.
    pub(crate) fn is_empty(&self) -> bool {
        self.schemas.is_empty()
    }

    /// Returns the first schema that has a relation of this name.
    pub fn schema_of(&self, image: &Image, name: &str) -> Option<&str> {
        self.searched(image, true).find(|schema| {
            is_system(schema, name) || image.catalog.relation_named(schema, name).is_some()
        })
    }

    /// Returns the schema that receives new tables: the first one that exists.
    pub fn creation_schema(&self, image: &Image) -> Option<&str> {
        self.searched(image, false)
            .find(|schema| *schema == TEMP_SCHEMA || schema_exists(image, schema))
    }

    /// Returns the schemas of the path that exist, each once. `with_implied` is as for [`SearchPath::searched`].
    pub fn existing(&self, image: &Image, with_implied: bool) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        let schemas = self.searched(image, with_implied);
        schemas.filter(|schema| schema_exists(image, schema) && seen.insert(*schema)).collect()
    }

    /// Returns the schemas in order. With `with_implied`, the temporary schema and `pg_catalog` come first unless the setting
    /// names them.
    fn searched<'a>(
        &'a self,
        image: &Image,
        with_implied: bool,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let temporary = image.catalog.scope().temporary.and(Some(TEMP_SCHEMA));
        let is_implied =
            move |name: &&str| with_implied && !self.schemas.iter().any(|schema| schema == name);
        let implied = temporary.into_iter().chain([PG_CATALOG]).filter(is_implied);
        implied.chain(self.schemas.iter().map(String::as_str))
    }
}

/// Returns true for a schema of the system or of the catalog.
pub fn schema_exists(image: &Image, schema: &str) -> bool {
    schema == DEFAULT_SCHEMA
        || is_system_schema(schema)
        || image.catalog.schema_named(schema).is_some()
}

/// Returns true for a table of `pg_catalog` and for a view of the system, which no statement can change.
pub fn is_system(schema: &str, name: &str) -> bool {
    find_table(schema, name).is_some()
}

/// Splits a list of names at its commas. Names without quotes are folded to lower case.
pub(super) fn split(setting: &str) -> Vec<String> {
    let mut names = Vec::new();
    let (mut name, mut quoted) = (String::new(), false);
    let mut characters = setting.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if quoted && characters.peek() == Some(&'"') => {
                characters.next();
                name.push('"');
            }
            '"' => quoted = !quoted,
            ',' if !quoted => names.push(std::mem::take(&mut name)),
            other if quoted => name.push(other),
            other if other.is_whitespace() => {}
            other => name.push(other.to_ascii_lowercase()),
        }
    }
    names.push(name);
    names.retain(|name| !name.is_empty());
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_is_a_list_of_names() {
        let parsed = |setting| SearchPath::parse(setting, "ann").schemas;
        assert_eq!(parsed("\"$user\", public"), ["ann", "public"]);
        assert_eq!(parsed("App,\"App\", \"a, \"\"b\"\"\""), ["app", "App", "a, \"b\""]);
        assert_eq!(parsed("\"\""), [""; 0]);
        assert_eq!(SearchPath::parse("\"$user\", public", "hypertide").schemas, ["public"]);
        assert_eq!(parsed(""), [""; 0]);
    }
}
