//! Parses ALTER TABLE. sqlparser reads the actions that it knows.

use hypertide_proto::{row_security::SecuritySwitch, trigger::TriggerMode};
use sqlparser::{
    ast::{
        self, AlterTableOperation, ConstraintCharacteristics, DeferrableInitial, ObjectName,
        TableConstraint, helpers::attached_token::AttachedToken,
    },
    parser::Parser,
    tokenizer::Token,
};

use super::{DefinitionReader, SequenceClauses};
use crate::{
    Error,
    parser::{
        fold,
        role::RoleName,
        table_options::{OptionChange, read_key_options, read_option_change},
        tokens::{expect, is_word, unexpected},
    },
};

/// Actions that ask for the state which every table has.
const FULFILLED: [&str; 3] =
    ["SET ACCESS METHOD DEFAULT", "SET ACCESS METHOD heap", "SET WITHOUT OIDS"];
/// Actions of PostgreSQL that cannot run.
const REFUSED: [&str; 7] = [
    "ATTACH PARTITION",
    "DETACH PARTITION",
    "INHERIT",
    "NO INHERIT",
    "NOT OF",
    "OF",
    "SET ACCESS METHOD",
];

/// ALTER TABLE.
#[derive(Clone, Debug)]
pub struct AlterTable {
    /// The table.
    pub name: ObjectName,
    /// True if a missing table is no error.
    pub if_exists: bool,
    /// The actions, as they were written.
    pub actions: Vec<TableAction>,
}

/// An action of ALTER TABLE.
#[derive(Clone, Debug)]
pub enum TableAction {
    /// An action that sqlparser knows.
    Standard(Box<AlterTableOperation>),
    /// Storage parameters of the key that the action before this one adds.
    KeyOptions(OptionChange),
    /// A change of the identity or the expression of the column with this name.
    Generation(String, GenerationChange),
    /// A setting for the storage of the column with this name.
    ColumnSetting(String, ColumnSetting),
    /// ALTER CONSTRAINT.
    AlterConstraint(String, ConstraintCharacteristics),
    /// `SET (…)`, `RESET (…)` or SET TABLESPACE.
    Options(OptionChange),
    /// CLUSTER ON; `None` for SET WITHOUT CLUSTER.
    ClusterOn(Option<String>),
    /// OWNER TO.
    SetOwner(RoleName),
    /// ENABLE TRIGGER or DISABLE TRIGGER.
    TriggerMode(super::trigger::TriggerChoice, TriggerMode),
    /// ENABLE ROW LEVEL SECURITY and its like.
    RowSecurity(SecuritySwitch),
    /// An action that asks for the state which every table has.
    Fulfilled,
}

/// A change of the source of a column's values.
#[derive(Clone, Debug)]
pub enum GenerationChange {
    /// ADD GENERATED … AS IDENTITY, with true for ALWAYS.
    AddIdentity(bool, Box<SequenceClauses>),
    /// SET GENERATED, with true for ALWAYS; RESTART; and SET with options of the sequence.
    AlterIdentity(Option<bool>, Box<SequenceClauses>),
    /// DROP IDENTITY, with true for IF EXISTS.
    DropIdentity(bool),
    /// DROP EXPRESSION, with true for IF EXISTS.
    DropExpression(bool),
}

/// A setting for the storage of a column.
#[derive(Clone, Debug)]
pub enum ColumnSetting {
    /// SET STATISTICS.
    Statistics(i64),
    /// SET STORAGE.
    Storage(String),
    /// SET COMPRESSION.
    Compression(String),
    /// The COLLATE clause after TYPE.
    Collation(String),
    /// `SET (…)` or `RESET (…)`.
    Options(OptionChange),
}

impl AlterTable {
    /// Returns the actions that sqlparser knows.
    pub fn operations(&self) -> impl Iterator<Item = &AlterTableOperation> {
        self.actions.iter().filter_map(|action| {
            let TableAction::Standard(operation) = action else { return None };
            Some(&**operation)
        })
    }

    /// Returns a statement of these actions. The others have no expressions.
    #[must_use]
    pub fn standard_tree(&self) -> ast::Statement {
        ast::Statement::AlterTable(ast::AlterTable {
            name: self.name.clone(),
            if_exists: self.if_exists,
            only: false,
            operations: self.operations().cloned().collect(),
            location: None,
            on_cluster: None,
            table_type: None,
            end_token: AttachedToken::empty(),
        })
    }
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(in crate::parser) fn parse(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<AlterTable>, Error> {
    let mut reader = DefinitionReader { parser, sql };
    if !reader.words(&["alter", "table"]) {
        return Ok(None);
    }
    let if_exists = reader.words(&["if", "exists"]);
    let mut alter = AlterTable { name: reader.name()?, if_exists, actions: Vec::new() };
    let _with_children = reader.parser.consume_token(&Token::Mul);
    loop {
        let mut action = reader.table_action(&mut alter.actions)?;
        let options = reader.rest_of_key(&mut action)?;
        alter.actions.push(action);
        alter.actions.extend(options.map(TableAction::KeyOptions));
        if !reader.parser.consume_token(&Token::Comma) {
            return Ok(Some(alter));
        }
    }
}

impl DefinitionReader<'_, '_> {
    fn table_action(&mut self, others: &mut Vec<TableAction>) -> Result<TableAction, Error> {
        Ok(if FULFILLED.into_iter().any(|action| self.phrase(action)) {
            TableAction::Fulfilled
        } else if let Some(switch) =
            SecuritySwitch::ALL.into_iter().find(|own| self.phrase(own.action()))
        {
            TableAction::RowSecurity(switch)
        } else if let Some(action) = REFUSED.into_iter().find(|action| self.phrase(action)) {
            return Err(Error::unsupported(format_args!("ALTER TABLE … {action}")));
        } else if let Some(change) = read_option_change(self.parser, self.sql)? {
            TableAction::Options(change)
        } else if self.words(&["cluster", "on"]) {
            TableAction::ClusterOn(Some(self.any_name()?))
        } else if self.words(&["set", "without", "cluster"]) {
            TableAction::ClusterOn(None)
        } else if self.words(&["owner", "to"]) {
            TableAction::SetOwner(self.role_name()?)
        } else if let Some((choice, mode)) = self.trigger_mode()? {
            TableAction::TriggerMode(choice, mode)
        } else if self.words(&["alter", "constraint"]) {
            TableAction::AlterConstraint(self.any_name()?, self.check_timing())
        } else if let Some(action) = self.column_action(others)? {
            action
        } else {
            TableAction::Standard(Box::new(self.by_sqlparser(Parser::parse_alter_table_operation)?))
        })
    }

    /// Parses the storage parameters after a new key, and the clauses that follow them.
    fn rest_of_key(&mut self, action: &mut TableAction) -> Result<Option<OptionChange>, Error> {
        let TableAction::Standard(operation) = action else { return Ok(None) };
        let AlterTableOperation::AddConstraint { constraint, .. } = operation.as_mut() else {
            return Ok(None);
        };
        let timing = match constraint {
            TableConstraint::PrimaryKey(key) => &mut key.characteristics,
            TableConstraint::Unique(key) => &mut key.characteristics,
            _ => return Ok(None),
        };
        let options = read_key_options(self.parser, self.sql)?;
        if options.is_empty() {
            return Ok(None);
        }
        timing.get_or_insert_with(|| self.check_timing());
        Ok(Some(OptionChange { options, reset: false }))
    }

    fn check_timing(&mut self) -> ConstraintCharacteristics {
        let mut timing = ConstraintCharacteristics::default();
        loop {
            if timing.deferrable.is_none() && self.words(&["deferrable"]) {
                timing.deferrable = Some(true);
            } else if timing.deferrable.is_none() && self.words(&["not", "deferrable"]) {
                timing.deferrable = Some(false);
            } else if timing.initially.is_none() && self.words(&["initially", "deferred"]) {
                timing.initially = Some(DeferrableInitial::Deferred);
            } else if timing.initially.is_none() && self.words(&["initially", "immediate"]) {
                timing.initially = Some(DeferrableInitial::Immediate);
            } else {
                return timing;
            }
        }
    }

    /// Parses an ALTER COLUMN that sqlparser does not know. Consumes nothing of another action.
    fn column_action(
        &mut self,
        others: &mut Vec<TableAction>,
    ) -> Result<Option<TableAction>, Error> {
        let start = self.parser.index();
        if !self.words(&["alter", "column"]) && !self.words(&["alter"]) {
            return Ok(None);
        }
        let name = self.any_name()?;
        if self.words(&["type"]) || self.words(&["set", "data", "type"]) {
            return self.new_type(name, others).map(Some);
        }
        if let Some(setting) = self.column_setting()? {
            return Ok(Some(TableAction::ColumnSetting(name, setting)));
        }
        if let Some(change) = self.generation_change()? {
            return Ok(Some(TableAction::Generation(name, change)));
        }
        while self.parser.index() > start {
            self.parser.prev_token();
        }
        Ok(None)
    }

    /// Parses the clauses after TYPE, of which sqlparser lacks COLLATE. That becomes one of the `others`.
    fn new_type(
        &mut self,
        column: String,
        others: &mut Vec<TableAction>,
    ) -> Result<TableAction, Error> {
        let data_type = self.by_sqlparser(Parser::parse_data_type)?;
        if self.words(&["collate"])
            && let Some(name) = read_collation(&self.name()?)?
        {
            others.push(TableAction::ColumnSetting(column.clone(), ColumnSetting::Collation(name)));
        }
        let using = self.words(&["using"]).then(|| self.by_sqlparser(Parser::parse_expr));
        let op = ast::AlterColumnOperation::SetDataType {
            data_type,
            using: using.transpose()?,
            had_set: false,
        };
        let column_name = ast::Ident::with_quote('"', column);
        Ok(TableAction::Standard(Box::new(AlterTableOperation::AlterColumn { column_name, op })))
    }

    fn column_setting(&mut self) -> Result<Option<ColumnSetting>, Error> {
        Ok(if self.words(&["set", "statistics"]) {
            Some(ColumnSetting::Statistics(self.integer()?))
        } else if self.words(&["set", "storage"]) {
            Some(ColumnSetting::Storage(self.any_name()?))
        } else if self.words(&["set", "compression"]) {
            Some(ColumnSetting::Compression(self.any_name()?))
        } else if self.parser.peek_nth_token_ref(1).token == Token::LParen {
            read_option_change(self.parser, self.sql)?.map(ColumnSetting::Options)
        } else {
            None
        })
    }

    fn generation_change(&mut self) -> Result<Option<GenerationChange>, Error> {
        Ok(Some(if self.words(&["drop", "identity"]) {
            GenerationChange::DropIdentity(self.words(&["if", "exists"]))
        } else if self.words(&["drop", "expression"]) {
            GenerationChange::DropExpression(self.words(&["if", "exists"]))
        } else if self.words(&["add", "generated"]) {
            let always = self.is_always()?;
            ["as", "identity"].iter().try_for_each(|word| expect(self.parser, word, self.sql))?;
            // The options in parentheses have become a comment.
            let clauses = match self.words(&["comment"]) {
                true => {
                    SequenceClauses::of_identity(&self.by_sqlparser(Parser::parse_literal_string)?)?
                }
                false => SequenceClauses::default(),
            };
            GenerationChange::AddIdentity(always, Box::new(clauses))
        } else if self.words(&["set", "expression"]) {
            return Err(Error::unsupported("ALTER TABLE … SET EXPRESSION"));
        } else {
            return self.identity_options();
        }))
    }

    fn identity_options(&mut self) -> Result<Option<GenerationChange>, Error> {
        let mut always = None;
        let mut clauses = Box::<SequenceClauses>::default();
        loop {
            let is_at = |at, word| is_word(&self.parser.peek_nth_token_ref(at).token, word);
            let is_setting = is_at(0, "set") && !is_at(1, "not") && !is_at(1, "default");
            if !is_setting && !is_at(0, "restart") {
                let has_options = always.is_some() || *clauses != SequenceClauses::default();
                return Ok(has_options.then_some(GenerationChange::AlterIdentity(always, clauses)));
            }
            self.words(&["set"]);
            if always.is_none() && self.words(&["generated"]) {
                always = Some(self.is_always()?);
            } else if !self.sequence_clause(&mut clauses)? {
                return Err(unexpected(self.parser, self.sql));
            }
        }
    }

    /// Parses ALWAYS or BY DEFAULT.
    fn is_always(&mut self) -> Result<bool, Error> {
        if self.words(&["by", "default"]) {
            return Ok(false);
        }
        expect(self.parser, "always", self.sql).map(|()| true)
    }

    fn any_name(&mut self) -> Result<String, Error> {
        Ok(fold(&self.by_sqlparser(Parser::parse_identifier)?))
    }
}

/// Returns the collation of a column; `None` for the default. Refuses one that does not order texts by their bytes.
pub fn read_collation(name: &ObjectName) -> Result<Option<String>, Error> {
    match name.to_string().trim_start_matches("pg_catalog.") {
        quoted @ ("\"C\"" | "\"POSIX\"") => Ok(Some(quoted.replace('"', ""))),
        "\"default\"" => Ok(None),
        _ => Err(Error::unsupported(format_args!("collation {name}"))),
    }
}
