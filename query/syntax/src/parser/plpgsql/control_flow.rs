//! Lists of statements, assignments, branches, loops and RETURN.

use std::sync::Arc;

use sqlparser::ast::DataType;

use super::{
    BodyParser, ReturnForm, invalid_syntax,
    name_scopes::ScopeKind,
    tree::{
        Branches, IntegerRange, LoopKind, ProgramStep, QuerySource, Sql, StepKind, Steps, TypeName,
        VariablePath,
    },
};
use crate::{Error, parser::limits::too_deep};

/// Greatest number of statements within each other.
const NESTING_MAX: usize = 100;
/// Name of the variable with the value after CASE.
const CASE_SUBJECT: &str = "case subject";

/// A statement with its name in the context of errors.
pub(super) type NamedStep = (&'static str, StepKind);

impl BodyParser<'_> {
    /// Parses statements up to a word that ends their list.
    pub(super) fn parse_steps(&mut self) -> Result<Steps, Error> {
        self.depth += 1;
        self.program.depth = self.program.depth.max(self.depth);
        if self.depth > NESTING_MAX {
            return Err(too_deep());
        }
        let mut steps = Vec::new();
        while !self.tokens.is_next(&["end", "else", "elsif", "elseif", "when", "exception"])
            || self.is_at_assignment()
        {
            if !self.tokens.take("null") {
                let label = self.parse_label()?;
                let line = self.tokens.line();
                let (name, kind) = self.parse_step(label)?;
                steps.push(ProgramStep { line, name, kind });
            }
            self.tokens.expect(";")?;
        }
        self.depth -= 1;
        Ok(steps)
    }

    fn parse_step(&mut self, label: Option<String>) -> Result<NamedStep, Error> {
        if self.tokens.is_next(&["declare", "begin"]) {
            return Ok(("statement block", StepKind::Block(Box::new(self.parse_block(label)?))));
        }
        if self.tokens.is_next(&["loop", "while", "for", "foreach"]) {
            return self.parse_loop(label);
        }
        if label.is_some() || self.tokens.name_at(self.tokens.at).is_none() {
            return Err(self.tokens.unexpected());
        }
        if self.is_at_assignment() {
            return Ok(("assignment", self.parse_assignment()?));
        }
        let start = self.tokens.at;
        self.tokens.at += 1;
        Ok(match self.tokens.text_of(start..start + 1).to_ascii_lowercase().as_str() {
            "if" => ("IF", self.parse_if()?),
            "case" => ("CASE", self.parse_case()?),
            "exit" => ("EXIT", self.parse_jump(false)?),
            "continue" => ("CONTINUE", self.parse_jump(true)?),
            "return" => self.parse_return()?,
            "raise" => ("RAISE", self.parse_raise()?),
            "assert" => {
                let condition = self.parse_expression(&[";", ","])?;
                ("ASSERT", StepKind::Assert(condition, self.parse_clause(",", &[";"])?))
            }
            "get" => self.parse_diagnostics()?,
            "perform" => ("PERFORM", self.parse_perform()?),
            "execute" => ("EXECUTE", self.parse_execute()?),
            "open" => ("OPEN", self.parse_open()?),
            "fetch" => ("FETCH", self.parse_fetch(true)?),
            "move" => ("MOVE", self.parse_fetch(false)?),
            "close" => ("CLOSE", StepKind::Close(self.parse_cursor()?)),
            "commit" => ("COMMIT", self.parse_transaction_end(true)?),
            "rollback" => ("ROLLBACK", self.parse_transaction_end(false)?),
            "call" => ("CALL", self.parse_call(start)?),
            "do" => ("DO", self.parse_call(start)?),
            _ => ("SQL statement", self.parse_sql(start)?),
        })
    }

    fn is_at_assignment(&self) -> bool {
        let parts = self.tokens.names_at(self.tokens.at).len();
        parts > 0
            && [":=", "=", "["]
                .iter()
                .any(|sign| self.tokens.is_at(self.tokens.at + 2 * parts - 1, sign))
    }

    fn parse_assignment(&mut self) -> Result<StepKind, Error> {
        let target = self.parse_target()?;
        let start = self.tokens.at;
        let refuse = |parser: &mut Self| {
            parser.tokens.at = start;
            parser.tokens.take_until(&[";"])?;
            let error = Error::unsupported("an assignment to a slice or to a part of an element");
            Ok(StepKind::Perform(parser.embed_refusal(error)))
        };
        if self.tokens.is_next(&["["]) && self.tokens.is_at(self.tokens.at + 1, ":") {
            return refuse(self);
        }
        let subscript = self.parse_clause("[", &["]", ":"])?;
        if subscript.is_some() && (!self.tokens.take("]") || self.tokens.is_next(&["[", "."])) {
            return refuse(self);
        }
        if !self.tokens.take_assignment() {
            return Err(self.tokens.unexpected());
        }
        let value = self.parse_expression(&[";"])?;
        self.program.assignments.push((target.clone(), subscript.clone(), Arc::clone(&value)));
        Ok(StepKind::Assign(target, subscript, value))
    }

    fn parse_if(&mut self) -> Result<StepKind, Error> {
        let mut branches = Vec::new();
        while branches.is_empty() || self.tokens.take("elsif") || self.tokens.take("elseif") {
            let condition = self.parse_expression(&["then"])?;
            self.tokens.expect("then")?;
            branches.push((condition, self.parse_steps()?));
        }
        let otherwise = Some(self.parse_else("if")?.unwrap_or_default());
        Ok(StepKind::Choose(Box::new(Branches { subject: None, branches, otherwise })))
    }

    fn parse_case(&mut self) -> Result<StepKind, Error> {
        self.open_scope(None, ScopeKind::Block);
        let mut subject = None;
        if !self.tokens.is_next(&["when"]) {
            let value = self.parse_expression(&["when"])?;
            subject = Some((self.declare_internal(CASE_SUBJECT, TypeName::Given), value));
        }
        let mut branches = Vec::new();
        while self.tokens.take("when") {
            let tokens = self.tokens.take_until(&["then"])?;
            let text = self.tokens.text_of(tokens);
            let condition = match subject {
                Some(_) => self.embed_expression(&format!("\"{CASE_SUBJECT}\" IN ({text})"))?,
                None => self.embed_expression(text)?,
            };
            self.tokens.expect("then")?;
            branches.push((condition, self.parse_steps()?));
        }
        let otherwise = self.parse_else("case")?;
        self.scopes.pop();
        Ok(StepKind::Choose(Box::new(Branches { subject, branches, otherwise })))
    }

    /// Parses the rest of IF or CASE after its last condition's statements.
    fn parse_else(&mut self, statement: &str) -> Result<Option<Steps>, Error> {
        let otherwise = self.tokens.take("else").then(|| self.parse_steps()).transpose()?;
        self.tokens.expect("end")?;
        self.tokens.expect(statement)?;
        Ok(otherwise)
    }

    fn parse_loop(&mut self, label: Option<String>) -> Result<NamedStep, Error> {
        let depth = self.open_scope(label, ScopeKind::Loop);
        let kind = if self.tokens.take("for") {
            self.parse_for()?
        } else if self.tokens.take("foreach") {
            self.parse_foreach()?
        } else {
            LoopKind::While(self.parse_clause("while", &["loop"])?)
        };
        self.tokens.expect("loop")?;
        let steps = self.parse_steps()?;
        self.tokens.expect("end")?;
        self.tokens.expect("loop")?;
        self.close_labeled_scope()?;
        let name = match kind {
            LoopKind::While(None) => "LOOP",
            LoopKind::While(Some(_)) => "WHILE",
            LoopKind::Integers(_) => "FOR with integer loop variable",
            LoopKind::Rows(_, QuerySource::Written(_)) => "FOR over SELECT rows",
            LoopKind::Rows(_, QuerySource::Dynamic(..)) => "FOR over EXECUTE statement",
            LoopKind::Cursor(..) => "FOR over cursor",
            LoopKind::Elements(..) => "FOREACH over array",
        };
        Ok((name, StepKind::Loop(depth, Box::new(kind), steps)))
    }

    /// Parses the head of FOR. The part after IN tells whether the names before it are new.
    fn parse_for(&mut self) -> Result<LoopKind, Error> {
        let names = self.tokens.take_until(&["in"])?;
        self.tokens.expect("in")?;
        let first = self.find_variable(&self.tokens.names_at(self.tokens.at));
        let is_cursor = first
            .is_some_and(|path| matches!(self.variable(path.variable).declared, TypeName::Cursor));
        self.tokens.take_until(&["loop", ".."])?;
        let is_range = self.tokens.is_next(&[".."]);
        self.tokens.at = names.start;
        if !is_range && !is_cursor {
            let targets = self.parse_targets()?;
            self.tokens.expect("in")?;
            return Ok(LoopKind::Rows(targets, self.parse_source("loop")?));
        }
        let name = self.tokens.parse_name()?;
        self.tokens.expect("in")?;
        if is_cursor {
            let cursor = self.parse_cursor()?;
            let opening = self.parse_bound_opening(cursor)?;
            let variable = self.declare_internal(&name, TypeName::Record);
            return Ok(LoopKind::Cursor(VariablePath { variable, field: None }, opening));
        }
        let is_reversed = self.tokens.take("reverse");
        let first = self.parse_expression(&[".."])?;
        self.tokens.expect("..")?;
        let last = self.parse_expression(&["loop", "by"])?;
        let step = self.parse_clause("by", &["loop"])?;
        let counter = self.declare_internal(&name, TypeName::Named(DataType::Integer(None)));
        Ok(LoopKind::Integers(IntegerRange { counter, is_reversed, first, last, step }))
    }

    fn parse_foreach(&mut self) -> Result<LoopKind, Error> {
        let targets = self.parse_targets()?;
        let mut slice = 0;
        if self.tokens.take("slice") {
            let digits = self.tokens.text_of(self.tokens.at..self.tokens.at + 1);
            slice = digits.parse().map_err(|_| self.tokens.unexpected())?;
            self.tokens.at += 1;
        }
        self.tokens.expect("in")?;
        self.tokens.expect("array")?;
        let mut array = self.parse_expression(&["loop"])?;
        if slice > 1 {
            array = self.embed_refusal(Error::unsupported("an array of several dimensions"));
        }
        Ok(LoopKind::Elements(targets, slice, array))
    }

    /// Parses EXIT or CONTINUE.
    fn parse_jump(&mut self, continues: bool) -> Result<StepKind, Error> {
        let depth = if self.tokens.is_next(&[";", "when"]) {
            self.scopes.iter().rposition(|scope| scope.kind == ScopeKind::Loop).ok_or_else(
                || {
                    invalid_syntax(match continues {
                        true => "CONTINUE cannot be used outside a loop",
                        false => "EXIT cannot be used outside a loop, unless it has a label",
                    })
                },
            )?
        } else {
            let label = self.tokens.parse_name()?;
            let found = self
                .scopes
                .iter()
                .enumerate()
                .rfind(|(_, scope)| scope.label.as_ref() == Some(&label));
            let (depth, scope) = found.ok_or_else(|| {
                invalid_syntax(format_args!("there is no label \"{label}\" attached to any block or loop enclosing this statement"))
            })?;
            if continues && scope.kind != ScopeKind::Loop {
                return Err(invalid_syntax(format_args!(
                    "block label \"{label}\" cannot be used in CONTINUE"
                )));
            }
            depth
        };
        let jump = if continues { StepKind::Continue } else { StepKind::Exit };
        Ok(jump(depth, self.parse_clause("when", &[";"])?))
    }

    fn parse_return(&mut self) -> Result<NamedStep, Error> {
        let returns_set = self.header.returns_set;
        let is_variable =
            !returns_set && self.find_variable(&self.tokens.names_at(self.tokens.at)).is_some();
        let forms = [("next", "RETURN NEXT"), ("query", "RETURN QUERY")];
        match if is_variable { None } else { self.tokens.take_entry(&forms) } {
            Some((_, name)) if !returns_set => {
                Err(Error::of("42804", format_args!("cannot use {name} in a non-SETOF function")))
            }
            Some(("next", name)) => Ok((name, StepKind::ReturnNext(self.parse_returned(name)?))),
            Some((_, name)) => Ok((name, StepKind::ReturnQuery(self.parse_source(";")?))),
            None if !returns_set => {
                Ok(("RETURN", StepKind::Return(self.parse_returned("RETURN")?)))
            }
            None if self.tokens.is_next(&[";"]) => Ok(("RETURN", StepKind::Return(None))),
            None => {
                Err(Error::of("42804", "RETURN cannot have a parameter in function returning set")
                    .with_hint("Use RETURN NEXT or RETURN QUERY."))
            }
        }
    }

    fn parse_returned(&mut self, statement: &str) -> Result<Option<Sql>, Error> {
        let (state, place) = match self.header.returns {
            ReturnForm::Expression => return self.parse_expression(&[";"]).map(Some),
            ReturnForm::Outputs => ("42804", "function with OUT parameters"),
            ReturnForm::Void => ("42804", "function returning void"),
            ReturnForm::Procedure => ("42601", "a procedure"),
        };
        match self.tokens.is_next(&[";"]) {
            true => Ok(None),
            false => Err(Error::of(
                state,
                format_args!("{statement} cannot have a parameter in {place}"),
            )),
        }
    }
}
