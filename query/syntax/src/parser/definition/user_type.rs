//! Parses the statements about types, and finds the names and labels of types in stored texts.

use std::ops::ControlFlow;

use sqlparser::{
    ast::{
        DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName,
        Spanned as _, TypedString,
    },
    tokenizer::{Span, Token},
};

use super::{
    DefinitionReader,
    domain::{CreateDomain, DomainAction},
    view_text::offset,
};
use crate::{
    Error,
    parser::{
        DropRelations,
        role::RoleName,
        syntax::lex,
        tokens::{expect, unexpected},
        tree_walk::{SyntaxTree, walk_expressions},
    },
    pg_types::type_names::innermost_type,
};

/// A statement about a type.
#[derive(Clone, Debug)]
pub enum TypeStatement {
    /// CREATE TYPE … AS ENUM.
    CreateEnum {
        /// The type.
        name: ObjectName,
        /// Its labels.
        labels: Vec<String>,
        /// True to accept an existing type with these labels, which the tables of a backup may share.
        if_not_exists: bool,
    },
    /// CREATE TYPE … AS (…).
    CreateComposite {
        /// The type.
        name: ObjectName,
        /// Names and types of its attributes.
        attributes: Vec<(String, DataType)>,
        /// True to accept an existing type with these attributes.
        if_not_exists: bool,
    },
    /// ALTER TYPE or COMMENT ON TYPE.
    Alter(ObjectName, TypeAction),
    /// DROP TYPE.
    Drop(DropRelations),
    /// CREATE DOMAIN.
    CreateDomain(Box<CreateDomain>),
    /// ALTER DOMAIN, or a comment on a domain or its constraint.
    AlterDomain(ObjectName, TypeAction),
    /// DROP DOMAIN.
    DropDomain(DropRelations),
}

/// A change of an existing type.
#[derive(Clone, Debug)]
pub enum TypeAction {
    /// ADD VALUE.
    AddValue {
        /// The new label.
        label: String,
        /// True if an existing label is no error.
        if_not_exists: bool,
        /// The label of BEFORE or AFTER.
        neighbour: Option<String>,
        /// True for AFTER.
        is_after: bool,
    },
    /// RENAME VALUE, with the old and the new label.
    RenameValue(String, String),
    /// RENAME TO.
    Rename(String),
    /// SET SCHEMA.
    SetSchema(String),
    /// OWNER TO.
    SetOwner(RoleName),
    /// COMMENT ON.
    SetComment(Option<String>),
    /// An action that only domains have.
    Domain(DomainAction),
}

impl TypeStatement {
    pub(super) const fn tag(&self) -> &'static str {
        match self {
            Self::CreateEnum { .. } | Self::CreateComposite { .. } => "CREATE TYPE",
            Self::Alter(_, TypeAction::SetComment(_))
            | Self::AlterDomain(
                _,
                TypeAction::SetComment(_) | TypeAction::Domain(DomainAction::CommentOnCheck(..)),
            ) => "COMMENT",
            Self::CreateDomain(_) => "CREATE DOMAIN",
            Self::AlterDomain(..) => "ALTER DOMAIN",
            Self::DropDomain(_) => "DROP DOMAIN",
            Self::Alter(..) => "ALTER TYPE",
            Self::Drop(_) => "DROP TYPE",
        }
    }
}

impl DefinitionReader<'_, '_> {
    /// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
    pub(super) fn type_statement(&mut self) -> Result<Option<TypeStatement>, Error> {
        Ok(Some(if self.words(&["create", "type"]) {
            self.create_type()?
        } else if self.words(&["alter", "type"]) {
            TypeStatement::Alter(self.name()?, self.type_action()?)
        } else if self.words(&["comment", "on", "type"]) {
            TypeStatement::Alter(self.name()?, TypeAction::SetComment(self.comment_text()?))
        } else if self.words(&["drop", "type"]) {
            TypeStatement::Drop(self.dropped_types()?)
        } else {
            return self.domain_statement();
        }))
    }

    pub(super) fn dropped_types(&mut self) -> Result<DropRelations, Error> {
        let if_exists = self.words(&["if", "exists"]);
        let names = self.comma_list(Self::name)?;
        Ok(DropRelations { names, if_exists, cascade: self.is_cascade() })
    }

    fn create_type(&mut self) -> Result<TypeStatement, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let name = self.new_name()?;
        if self.words(&["as", "range"]) {
            return Err(Error::unsupported("a range type"));
        } else if !self.words(&["as"]) {
            return Err(Error::unsupported("a base type"));
        } else if self.parser.consume_token(&Token::LParen) {
            if self.parser.consume_token(&Token::RParen) {
                return Err(Error::unsupported("a composite type without attributes"));
            }
            let attributes = self.comma_list(Self::type_attribute)?;
            self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
            return Ok(TypeStatement::CreateComposite { name, attributes, if_not_exists });
        }
        expect(self.parser, "enum", self.sql)?;
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        let is_empty = self.parser.peek_token_ref().token == Token::RParen;
        let labels = if is_empty { Vec::new() } else { self.comma_list(Self::enum_label)? };
        self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
        Ok(TypeStatement::CreateEnum { name, labels, if_not_exists })
    }

    pub(super) fn type_action(&mut self) -> Result<TypeAction, Error> {
        Ok(if self.words(&["add", "value"]) {
            let if_not_exists = self.words(&["if", "not", "exists"]);
            let label = self.enum_label()?;
            let is_after = self.words(&["after"]);
            let neighbour =
                (is_after || self.words(&["before"])).then(|| self.enum_label()).transpose()?;
            TypeAction::AddValue { label, if_not_exists, neighbour, is_after }
        } else if self.words(&["rename", "value"]) {
            let from = self.enum_label()?;
            expect(self.parser, "to", self.sql)?;
            TypeAction::RenameValue(from, self.enum_label()?)
        } else if self.words(&["rename", "to"]) {
            TypeAction::Rename(self.simple_name()?)
        } else if self.words(&["set", "schema"]) {
            TypeAction::SetSchema(self.simple_name()?)
        } else if self.words(&["owner", "to"]) {
            TypeAction::SetOwner(self.role_name()?)
        } else if ["add", "alter", "drop", "rename"]
            .into_iter()
            .any(|verb| self.words(&[verb, "attribute"]))
        {
            return Err(Error::unsupported("changing the attributes of a composite type"));
        } else {
            return Err(unexpected(self.parser, self.sql));
        })
    }

    fn type_attribute(&mut self) -> Result<(String, DataType), Error> {
        let attribute =
            (self.simple_name()?, self.by_sqlparser(|parser| parser.parse_data_type())?);
        match self.words(&["collate"]) {
            true => Err(Error::unsupported("COLLATE for an attribute")),
            false => Ok(attribute),
        }
    }

    fn enum_label(&mut self) -> Result<String, Error> {
        let label = quoted_text(self.parser.peek_token().token)
            .ok_or_else(|| unexpected(self.parser, self.sql))?;
        self.parser.advance_token();
        Ok(label)
    }
}

/// Returns the types of casts, without the brackets of arrays, with the places of their names. A keyword has an empty place.
#[must_use]
pub fn cast_types(tree: &dyn SyntaxTree) -> Vec<(Span, DataType)> {
    let mut types = Vec::new();
    let _ = walk_expressions(tree, |expr| {
        if let Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) =
            expr
        {
            let named = innermost_type(data_type);
            let span =
                if let DataType::Custom(name, _) = named { name.span() } else { Span::empty() };
            types.push((span, named.clone()));
        }
        ControlFlow::<()>::Continue(())
    });
    types
}

/// Returns the value of a call that has the form of a cast, such as `level('info')`.
#[must_use]
pub fn only_argument(call: &Function) -> Option<&Expr> {
    let Function { args: FunctionArguments::List(list), filter: None, over: None, .. } = call
    else {
        return None;
    };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] = list.args.as_slice() else {
        return None;
    };
    let is_plain = list.clauses.is_empty()
        && list.duplicate_treatment.is_none()
        && call.within_group.is_empty();
    is_plain.then_some(value)
}

/// Returns the places and values of the quoted literals in a text.
pub fn quoted_literals(text: &str) -> Result<Vec<(Span, String)>, Error> {
    let mut tokens = Vec::new();
    lex(text, &mut tokens)?;
    Ok(tokens
        .into_iter()
        .filter_map(|token| Some((token.span, quoted_text(token.token)?)))
        .collect())
}

/// Replaces tokens of a text.
#[must_use]
pub fn replace_spans(text: &str, mut edits: Vec<(Span, String)>) -> String {
    edits.sort_by_key(|(span, _)| std::cmp::Reverse(span.start));
    edits.dedup();
    let mut edited = text.to_owned();
    for (span, new) in edits {
        let bytes = offset(text, span.start)..offset(text, span.end);
        // A token in quotes needs no blank beside a word.
        let blank = |beside: Option<char>| {
            if beside.is_some_and(|own| own.is_alphanumeric() || own == '_') { " " } else { "" }
        };
        let before = blank(text.split_at(bytes.start).0.chars().next_back());
        let after = blank(text.split_at(bytes.end).1.chars().next());
        edited.replace_range(bytes, &format!("{before}{new}{after}"));
    }
    edited
}

pub(super) fn quoted_text(token: Token) -> Option<String> {
    match token {
        Token::SingleQuotedString(text)
        | Token::EscapedStringLiteral(text)
        | Token::UnicodeStringLiteral(text) => Some(text),
        Token::DollarQuotedString(text) => Some(text.value),
        _ => None,
    }
}
