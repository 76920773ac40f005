//! Blocks and their declarations.

use sqlparser::tokenizer::Token;

use super::{
    BodyParser, invalid_syntax,
    name_scopes::ScopeKind,
    tree::{Block, ExceptionSection, TypeName, Variable, VariableId},
};
use crate::{
    Error,
    parser::{parser, syntax::syntax_error, tokens::unexpected},
    pg_types::type_names::named_type,
};

impl BodyParser<'_> {
    pub(super) fn parse_block(&mut self, label: Option<String>) -> Result<Block, Error> {
        let depth = self.open_scope(label, ScopeKind::Block);
        let mut variables = Vec::new();
        while self.tokens.take("declare") {
            while !self.tokens.is_next(&["begin", "declare"]) {
                variables.extend(self.parse_declaration()?);
                self.tokens.expect(";")?;
            }
        }
        self.tokens.expect("begin")?;
        let steps = self.parse_steps()?;
        let exceptions =
            self.tokens.take("exception").then(|| self.parse_handlers()).transpose()?;
        self.tokens.expect("end")?;
        self.close_labeled_scope()?;
        Ok(Block { depth, variables, steps, exceptions })
    }

    fn parse_handlers(&mut self) -> Result<ExceptionSection, Error> {
        let [state, message] = ["sqlstate", "sqlerrm"].map(|name| {
            self.declare(Variable {
                name: name.to_owned(),
                is_constant: true,
                ..Variable::default()
            })
        });
        let mut handlers = Vec::new();
        while handlers.is_empty() || self.tokens.is_next(&["when"]) {
            self.tokens.expect("when")?;
            let mut states = self.parse_caught_states()?;
            while self.tokens.take("or") {
                states.extend(self.parse_caught_states()?);
            }
            self.tokens.expect("then")?;
            handlers.push((states, self.parse_steps()?));
        }
        Ok(ExceptionSection { state, message, handlers })
    }

    /// Parses a declaration, and returns its variable unless it is an alias.
    fn parse_declaration(&mut self) -> Result<Option<VariableId>, Error> {
        let name = self.parse_new_name()?;
        if self.tokens.take("alias") {
            self.tokens.expect("for")?;
            let names = self.tokens.parse_names()?;
            let found = self.find_variable(&names).filter(|path| path.field.is_none());
            let missing = || {
                Error::of("42704", format_args!("variable \"{}\" does not exist", names.join(".")))
            };
            self.add_name(name, found.ok_or_else(missing)?.variable);
            return Ok(None);
        }
        if self.tokens.is_next(&["cursor", "scroll", "no"]) {
            return self.parse_cursor_declaration(name).map(Some);
        }
        let is_constant = self.tokens.take("constant");
        let mut variable = Variable { is_constant, ..self.parse_typed(name)? };
        if self.tokens.take("collate") {
            let name = self.tokens.parse_names()?.pop().expect("a name has a part");
            if !["C", "POSIX", "default", "ucs_basic"].contains(&name.as_str()) {
                return Err(Error::unsupported(format_args!("the collation \"{name}\"")));
            }
        }
        if self.tokens.take("not") {
            self.tokens.expect("null")?;
            variable.refuses_null = true;
        }
        if self.tokens.take("default") || self.tokens.take_assignment() {
            variable.default = Some(self.parse_expression(&[";"])?);
        } else if variable.refuses_null {
            let name = &variable.name;
            return Err(Error::of(
                "22004",
                format_args!(
                    "variable \"{name}\" must have a default value, since it's declared NOT NULL"
                ),
            ));
        }
        Ok(Some(self.declare(variable)))
    }

    /// Parses the type of a new variable.
    pub(super) fn parse_typed(&mut self, name: String) -> Result<Variable, Error> {
        let line = self.tokens.last_line();
        let declared = self.parse_type()?;
        let may_have_fields = match &declared {
            TypeName::Record | TypeName::OfRow(_) => true,
            TypeName::Given | TypeName::Cursor | TypeName::OfColumn(..) => false,
            TypeName::Named(written) => named_type(written).is_err(),
            TypeName::OfVariable(path) => {
                path.field.is_none() && self.variable(path.variable).may_have_fields
            }
        };
        Ok(Variable { name, line, declared, may_have_fields, ..Variable::default() })
    }

    fn parse_type(&mut self) -> Result<TypeName, Error> {
        let parts = self.tokens.names_at(self.tokens.at).len();
        if parts > 0 && self.tokens.is_at(self.tokens.at + 2 * parts - 1, "%") {
            return self.parse_copied_type();
        }
        let tokens =
            self.tokens.take_until(&[";", ":=", "=", "default", "not", "collate", ",", ")"])?;
        let text = self.tokens.text_of(tokens);
        match text.to_ascii_lowercase().trim_start_matches("pg_catalog.") {
            "record" => return Ok(TypeName::Record),
            "refcursor" => return Ok(TypeName::Cursor),
            _ => {}
        }
        // The tokens of some types are rewritten only after `::`.
        let cast = format!("NULL::{text}");
        let mut parser = parser(&cast)?;
        parser.advance_token();
        parser.advance_token();
        let written = parser.parse_data_type().map_err(|error| syntax_error(&error, &cast))?;
        match parser.peek_token_ref().token {
            Token::EOF => Ok(TypeName::Named(written)),
            _ => Err(unexpected(&parser, &cast)),
        }
    }

    /// Parses `%TYPE` or `%ROWTYPE`.
    fn parse_copied_type(&mut self) -> Result<TypeName, Error> {
        let names = self.tokens.parse_names()?;
        self.tokens.expect("%")?;
        if self.tokens.take("rowtype") {
            return Ok(TypeName::OfRow(names));
        }
        self.tokens.expect("type")?;
        match (self.find_variable(&names), names.split_last()) {
            (Some(path), _) => Ok(TypeName::OfVariable(path)),
            (None, Some((column, table @ [_, ..]))) => {
                Ok(TypeName::OfColumn(table.to_vec(), column.clone()))
            }
            (None, _) => {
                Err(invalid_syntax(format_args!("invalid type name \"{}%TYPE\"", names.join("."))))
            }
        }
    }
}
