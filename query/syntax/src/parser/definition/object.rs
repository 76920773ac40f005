//! Parses the statements about indexes, schemas, extensions and owners.

pub mod database;
pub mod policy;
mod statistics;

use hypertide_proto::row_security::ViewOption;
use sqlparser::{
    ast::{self, ObjectName},
    parser::Parser,
    tokenizer::Token,
};

use super::DefinitionReader;
use crate::{
    Error,
    parser::{
        DropRelations, fold,
        role::RoleName,
        table_options::{OptionChange, read_option_change},
        tokens::{expect, is_word, unexpected},
    },
};

/// The extensions that always exist.
pub const BUILT_IN_EXTENSIONS: [&str; 2] = ["plpgsql", "timescaledb"];
/// Statements that can change the owner or the schema of a relation.
const OWNER_TAGS: [&str; 4] =
    ["ALTER TABLE", "ALTER VIEW", "ALTER MATERIALIZED VIEW", "ALTER SEQUENCE"];

/// The entry of a dump that turns a view into a continuous aggregate. pg_dump takes it for a trigger, and may drop it.
pub const AGGREGATE_TRIGGER: &str = "hypertide_aggregate";
/// Like [`AGGREGATE_TRIGGER`], for the entry that compresses chunks and adds policies.
pub const POLICIES_TRIGGER: &str = "hypertide_policies";

/// A statement about an index, a schema, an extension or an owner.
#[derive(Clone, Debug)]
pub enum ObjectStatement {
    /// CREATE INDEX, with its tablespace.
    CreateIndex(Box<ast::CreateIndex>, Option<String>),
    /// ALTER INDEX … RENAME TO, with the new name.
    RenameIndex(AlteredName, String),
    /// `ALTER INDEX … SET (…)`, `RESET (…)` or SET TABLESPACE.
    SetIndexOptions(AlteredName, OptionChange),
    /// DROP INDEX.
    DropIndex(DropRelations),
    /// COMMENT ON INDEX.
    CommentOnIndex(ObjectName, Option<String>),
    /// A statement about a trigger.
    Trigger(super::trigger::TriggerStatement),
    /// A statement about a policy.
    Policy(policy::PolicyStatement),
    /// `ALTER VIEW … SET (…)` or `RESET (…)`.
    SetViewOptions(AlteredName, Vec<(ViewOption, bool)>),
    /// A statement about a type.
    Type(super::user_type::TypeStatement),
    /// CREATE SCHEMA.
    CreateSchema(CreateSchema),
    /// ALTER SCHEMA … OWNER TO.
    SetSchemaOwner(String, RoleName),
    /// DROP SCHEMA.
    DropSchema(DropNames),
    /// COMMENT ON SCHEMA.
    CommentOnSchema(String, Option<String>),
    /// CREATE EXTENSION.
    CreateExtension {
        /// The extension and its options.
        clauses: ExtensionClauses,
        /// True if an existing extension is no error.
        if_not_exists: bool,
    },
    /// ALTER EXTENSION … SET SCHEMA, or UPDATE if there is no schema.
    AlterExtension(ExtensionClauses),
    /// DROP EXTENSION.
    DropExtension(DropNames),
    /// COMMENT ON EXTENSION.
    CommentOnExtension(String),
    /// COMMENT ON ROLE.
    CommentOnRole(String),
    /// A statement about extended statistics, with the command tag and the table of CREATE.
    Statistics(&'static str, Option<ObjectName>),
    /// ALTER INDEX … ALTER COLUMN … SET STATISTICS.
    SetIndexStatistics(AlteredName),
    /// ALTER TABLE … OWNER TO, and the same for other relations, with the command tag.
    SetOwner(&'static str, AlteredName, RoleName),
    /// ALTER TABLE … SET SCHEMA, and the same for views and sequences, with the command tag.
    SetSchema(&'static str, AlteredName, String),
    /// DROP … IF EXISTS of objects that users cannot create, with the command tag.
    DropAbsent(&'static str, Vec<ObjectName>),
}

/// The object of an ALTER.
#[derive(Clone, Debug)]
pub struct AlteredName {
    /// Its name.
    pub name: ObjectName,
    /// True if a missing object is no error.
    pub if_exists: bool,
}

/// CREATE SCHEMA.
#[derive(Clone, Debug)]
pub struct CreateSchema {
    /// The schema; `None` for the name of its owner.
    pub name: Option<String>,
    /// Its owner.
    pub owner: RoleName,
    /// True if an existing schema is no error.
    pub if_not_exists: bool,
}

/// Names and options of a DROP of objects that are in no schema.
#[derive(Clone, Debug)]
pub struct DropNames {
    /// The objects.
    pub names: Vec<String>,
    /// True if a missing object is no error.
    pub if_exists: bool,
    /// True to drop dependent objects, too.
    pub cascade: bool,
}

/// An extension with the options of CREATE or ALTER.
#[derive(Clone, Debug)]
pub struct ExtensionClauses {
    /// The extension.
    pub name: String,
    /// The requested schema.
    pub schema: Option<String>,
    /// The requested version.
    pub version: Option<String>,
}

impl ObjectStatement {
    /// Returns the command tag.
    pub(in crate::parser) const fn tag(&self) -> &'static str {
        match self {
            Self::CreateIndex(..) => "CREATE INDEX",
            Self::RenameIndex(..) | Self::SetIndexOptions(..) | Self::SetIndexStatistics(_) => {
                "ALTER INDEX"
            }
            Self::DropIndex(_) => "DROP INDEX",
            Self::Trigger(statement) => statement.tag(),
            Self::Policy(statement) => statement.tag(),
            Self::SetViewOptions(..) => "ALTER VIEW",
            Self::Type(statement) => statement.tag(),
            Self::CreateSchema(_) => "CREATE SCHEMA",
            Self::SetSchemaOwner(..) => "ALTER SCHEMA",
            Self::DropSchema(_) => "DROP SCHEMA",
            Self::CreateExtension { .. } => "CREATE EXTENSION",
            Self::AlterExtension(_) => "ALTER EXTENSION",
            Self::DropExtension(_) => "DROP EXTENSION",
            Self::CommentOnIndex(..)
            | Self::CommentOnSchema(..)
            | Self::CommentOnExtension(_)
            | Self::CommentOnRole(_) => "COMMENT",
            Self::SetOwner(tag, ..)
            | Self::SetSchema(tag, ..)
            | Self::DropAbsent(tag, _)
            | Self::Statistics(tag, _) => tag,
        }
    }

    /// Returns true if the statement creates an extension that always exists, which every role may do.
    pub(in crate::parser) fn creates_built_in(&self) -> bool {
        matches!(self, Self::CreateExtension { clauses, .. } if BUILT_IN_EXTENSIONS.contains(&clauses.name.as_str()))
    }
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(in crate::parser) fn parse(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<ObjectStatement>, Error> {
    let mut reader = DefinitionReader { parser, sql };
    Ok(Some(if reader.words(&["create", "index"]) {
        reader.create_index(false)?
    } else if reader.words(&["create", "unique", "index"]) {
        reader.create_index(true)?
    } else if reader.words(&["alter", "index"]) {
        let index = reader.altered_name()?;
        if let Some(change) = read_option_change(reader.parser, sql)? {
            return Ok(Some(ObjectStatement::SetIndexOptions(index, change)));
        }
        if reader.words(&["alter"]) {
            return reader.index_statistics(index).map(Some);
        }
        reader.expect_action("ALTER INDEX", &["rename", "to"])?;
        ObjectStatement::RenameIndex(index, reader.simple_name()?)
    } else if reader.words(&["drop", "index"]) {
        // No DROP INDEX blocks other sessions.
        reader.words(&["concurrently"]);
        let if_exists = reader.words(&["if", "exists"]);
        let names = reader.comma_list(DefinitionReader::name)?;
        ObjectStatement::DropIndex(DropRelations { names, if_exists, cascade: reader.is_cascade() })
    } else if reader.words(&["comment", "on", "index"]) {
        ObjectStatement::CommentOnIndex(reader.name()?, reader.comment_text()?)
    } else if let Some(statement) = reader.type_statement()? {
        ObjectStatement::Type(statement)
    } else if let Some(statement) = reader.trigger_statement()? {
        ObjectStatement::Trigger(statement)
    } else if let Some(statement) = reader.policy_statement()? {
        ObjectStatement::Policy(statement)
    } else if reader.words(&["create", "schema"]) {
        reader.create_schema()?
    } else if reader.words(&["alter", "schema"]) {
        let name = reader.simple_name()?;
        reader.expect_action("ALTER SCHEMA", &["owner", "to"])?;
        ObjectStatement::SetSchemaOwner(name, reader.role_name()?)
    } else if reader.words(&["drop", "schema"]) {
        ObjectStatement::DropSchema(reader.drop_names()?)
    } else if reader.words(&["comment", "on", "schema"]) {
        ObjectStatement::CommentOnSchema(reader.simple_name()?, reader.comment_text()?)
    } else if reader.words(&["create", "extension"]) {
        reader.create_extension()?
    } else if reader.words(&["alter", "extension"]) {
        reader.alter_extension()?
    } else if reader.words(&["drop", "extension"]) {
        ObjectStatement::DropExtension(reader.drop_names()?)
    } else if reader.words(&["comment", "on", "extension"]) {
        let name = reader.simple_name()?;
        reader.comment_text()?;
        ObjectStatement::CommentOnExtension(name)
    } else if reader.words(&["comment", "on", "role"]) {
        let name = reader.simple_name()?;
        reader.comment_text()?;
        ObjectStatement::CommentOnRole(name)
    } else if let Some(statement) = reader.statistics_statement()? {
        statement
    } else if is_word(&reader.parser.peek_token_ref().token, "drop") {
        return reader.drop_absent();
    } else if is_word(&reader.parser.peek_token_ref().token, "alter") {
        return reader.set_owner_or_schema();
    } else {
        return Ok(None);
    }))
}

impl DefinitionReader<'_, '_> {
    fn create_index(&mut self, unique: bool) -> Result<ObjectStatement, Error> {
        let mut index = Box::new(self.by_sqlparser(|parser| parser.parse_create_index(unique))?);
        if index.predicate.is_some() || !self.words(&["tablespace"]) {
            return Ok(ObjectStatement::CreateIndex(index, None));
        }
        let tablespace = self.simple_name()?;
        if self.words(&["where"]) {
            index.predicate = Some(self.by_sqlparser(Parser::parse_expr)?);
        }
        Ok(ObjectStatement::CreateIndex(index, Some(tablespace)))
    }

    fn create_schema(&mut self) -> Result<ObjectStatement, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let has_name = !is_word(&self.parser.peek_token_ref().token, "authorization");
        let name = has_name.then(|| self.simple_name()).transpose()?;
        let owner =
            if self.words(&["authorization"]) { self.role_name()? } else { RoleName::CurrentUser };
        if self.words(&["create"]) || self.words(&["grant"]) {
            return Err(Error::unsupported("CREATE SCHEMA with schema elements")
                .with_hint("Create them with statements of their own."));
        }
        Ok(ObjectStatement::CreateSchema(CreateSchema { name, owner, if_not_exists }))
    }

    fn create_extension(&mut self) -> Result<ObjectStatement, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let mut clauses =
            ExtensionClauses { name: self.name_or_text()?, schema: None, version: None };
        self.words(&["with"]);
        // No extension requires another one, so CASCADE has nothing to create.
        let mut cascade = false;
        loop {
            let is_repeated = if self.words(&["schema"]) {
                clauses.schema.replace(self.name_or_text()?).is_some()
            } else if self.words(&["version"]) {
                clauses.version.replace(self.name_or_text()?).is_some()
            } else if self.words(&["cascade"]) {
                std::mem::replace(&mut cascade, true)
            } else {
                return Ok(ObjectStatement::CreateExtension { clauses, if_not_exists });
            };
            if is_repeated {
                return Err(Error::of("42601", "conflicting or redundant options"));
            }
        }
    }

    fn alter_extension(&mut self) -> Result<ObjectStatement, Error> {
        let mut clauses =
            ExtensionClauses { name: self.simple_name()?, schema: None, version: None };
        if self.words(&["set", "schema"]) {
            clauses.schema = Some(self.simple_name()?);
        } else {
            self.expect_action("ALTER EXTENSION", &["update"])?;
            clauses.version = self.words(&["to"]).then(|| self.name_or_text()).transpose()?;
        }
        Ok(ObjectStatement::AlterExtension(clauses))
    }

    fn set_owner_or_schema(&mut self) -> Result<Option<ObjectStatement>, Error> {
        let start = self.parser.index();
        let tag = OWNER_TAGS.into_iter().find(|tag| self.phrase(tag));
        if let Some(tag) = tag
            && let Ok(relation) = self.altered_name()
        {
            if tag != "ALTER MATERIALIZED VIEW" && self.words(&["set", "schema"]) {
                return Ok(Some(ObjectStatement::SetSchema(tag, relation, self.simple_name()?)));
            }
            if tag == "ALTER VIEW"
                && let Some(change) = read_option_change(self.parser, self.sql)?
            {
                let mut options = super::read_view_options(&change.options)?;
                options.iter_mut().for_each(|(_, is_on)| *is_on &= !change.reset);
                if options.len() < change.options.len() {
                    return Err(Error::unsupported("changing check_option"));
                }
                return Ok(Some(ObjectStatement::SetViewOptions(relation, options)));
            }
            if self.words(&["owner", "to"]) {
                let owner = self.role_name()?;
                if self.parser.peek_token_ref().token != Token::Comma {
                    return Ok(Some(ObjectStatement::SetOwner(tag, relation, owner)));
                }
            }
        }
        while self.parser.index() > start {
            self.parser.prev_token();
        }
        Ok(None)
    }

    fn drop_absent(&mut self) -> Result<Option<ObjectStatement>, Error> {
        let tag = "DROP RULE";
        if !self.phrase("DROP RULE IF EXISTS") {
            return Ok(None);
        }
        let names = vec![self.name()?];
        expect(self.parser, "on", self.sql)?;
        self.name()?;
        self.is_cascade();
        Ok(Some(ObjectStatement::DropAbsent(tag, names)))
    }

    /// Consumes the words of the only supported action of an ALTER `statement`, and refuses PostgreSQL's others.
    pub(super) fn expect_action(&mut self, statement: &str, action: &[&str]) -> Result<(), Error> {
        const ACTIONS: [&str; 10] = [
            "ADD",
            "ALTER",
            "ATTACH",
            "DEPENDS",
            "DROP",
            "OWNER TO",
            "RENAME TO",
            "RESET",
            "SET TABLESPACE",
            "SET",
        ];
        if self.words(action) {
            return Ok(());
        }
        Err(match ACTIONS.into_iter().find(|other| self.phrase(other)) {
            Some(other) => Error::unsupported(format_args!("{statement} … {other}")),
            None => unexpected(self.parser, self.sql),
        })
    }

    fn altered_name(&mut self) -> Result<AlteredName, Error> {
        let if_exists = self.words(&["if", "exists"]);
        self.words(&["only"]);
        Ok(AlteredName { if_exists, name: self.name()? })
    }

    fn drop_names(&mut self) -> Result<DropNames, Error> {
        let if_exists = self.words(&["if", "exists"]);
        Ok(DropNames {
            if_exists,
            names: self.comma_list(Self::simple_name)?,
            cascade: self.is_cascade(),
        })
    }

    /// Consumes CASCADE or RESTRICT, if one comes next.
    pub(super) fn is_cascade(&mut self) -> bool {
        !self.words(&["restrict"]) && self.words(&["cascade"])
    }

    pub(super) fn role_name(&mut self) -> Result<RoleName, Error> {
        if self.words(&["current_user"]) || self.words(&["current_role"]) {
            Ok(RoleName::CurrentUser)
        } else if self.words(&["session_user"]) {
            Ok(RoleName::SessionUser)
        } else {
            self.simple_name().map(RoleName::Named)
        }
    }

    pub(super) fn comma_list<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.parser.consume_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    pub(super) fn simple_name(&mut self) -> Result<String, Error> {
        Ok(fold(&self.new_identifier()?))
    }

    pub(super) fn name_or_text(&mut self) -> Result<String, Error> {
        Ok(fold(&self.by_sqlparser(Parser::parse_identifier)?))
    }

    /// Like [`Self::words`], for words with blanks between them.
    pub(super) fn phrase(&mut self, phrase: &str) -> bool {
        self.words(&phrase.split(' ').collect::<Vec<_>>())
    }
}
