//! The names of variables and labels that are visible at a place in a body.

use std::collections::BTreeMap;

use super::{
    BodyParser, GivenVariable, invalid_syntax,
    tree::{ScopeDepth, TypeName, Variable, VariableId, VariablePath},
};
use crate::Error;

/// The names of a block or loop.
pub(super) struct NameScope {
    pub(super) label: Option<String>,
    pub(super) kind: ScopeKind,
    variables: BTreeMap<String, VariableId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScopeKind {
    Block,
    Loop,
}

impl BodyParser<'_> {
    pub(super) fn open_scope(&mut self, label: Option<String>, kind: ScopeKind) -> ScopeDepth {
        self.scopes.push(NameScope { label, kind, variables: BTreeMap::new() });
        self.scopes.len() - 1
    }

    /// Closes the innermost scope, and reads the label after its END.
    pub(super) fn close_labeled_scope(&mut self) -> Result<(), Error> {
        let label = self.scopes.pop().expect("the caller has opened it").label;
        let Some(end) = self.tokens.name_at(self.tokens.at) else { return Ok(()) };
        if self.tokens.is_next(&["if", "loop", "case"]) {
            return Err(self.tokens.unexpected());
        }
        self.tokens.at += 1;
        match label {
            Some(label) if label == end => Ok(()),
            Some(label) => Err(invalid_syntax(format_args!(
                "end label \"{end}\" differs from block's label \"{label}\""
            ))),
            None => Err(invalid_syntax(format_args!(
                "end label \"{end}\" specified for unlabeled block"
            ))),
        }
    }

    pub(super) fn parse_label(&mut self) -> Result<Option<String>, Error> {
        if !self.tokens.take("<<") {
            return Ok(None);
        }
        let label = self.tokens.parse_name()?;
        self.tokens.expect(">>")?;
        Ok(Some(label))
    }

    /// Reads a name that the innermost scope does not have yet.
    pub(super) fn parse_new_name(&mut self) -> Result<String, Error> {
        let name = self.tokens.parse_name()?;
        match self.scopes.last().is_some_and(|scope| scope.variables.contains_key(&name)) {
            true => {
                Err(invalid_syntax(format_args!("duplicate declaration at or near \"{name}\"")))
            }
            false => Ok(name),
        }
    }

    pub(super) fn add_name(&mut self, name: String, id: VariableId) {
        self.scopes.last_mut().expect("the routine is a scope").variables.insert(name, id);
    }

    pub(super) fn declare(&mut self, variable: Variable) -> VariableId {
        let id = self.program.variables.len();
        self.add_name(variable.name.clone(), id);
        self.program.variables.push(variable);
        id
    }

    /// Declares a variable that a statement sets, such as that of a loop.
    pub(super) fn declare_internal(&mut self, name: &str, declared: TypeName) -> VariableId {
        let may_have_fields = matches!(declared, TypeName::Record);
        self.declare(Variable {
            name: name.to_owned(),
            declared,
            may_have_fields,
            ..Variable::default()
        })
    }

    pub(super) fn declare_given(&mut self, given: &GivenVariable) {
        let name = given.names.first().cloned().unwrap_or_default();
        let id = self.declare(Variable {
            name,
            may_have_fields: given.is_record,
            ..Variable::default()
        });
        given.names.iter().for_each(|name| self.add_name(name.clone(), id));
    }

    pub(super) fn variable(&self, id: VariableId) -> &Variable {
        self.program.variables.get(id).expect("ids are positions")
    }

    /// Finds `variable` or `record.field`, either of which may follow a label.
    pub(super) fn find_variable(&self, names: &[String]) -> Option<VariablePath> {
        let find = |scope: &NameScope, names: &[String]| {
            let (name, fields) = names.split_first()?;
            let variable = *scope.variables.get(name)?;
            (fields.len() <= usize::from(self.variable(variable).may_have_fields))
                .then(|| VariablePath { variable, field: fields.first().cloned() })
        };
        let (first, rest) = names.split_first()?;
        self.scopes.iter().rev().find_map(|scope| {
            find(scope, names)
                .or_else(|| find(scope, rest).filter(|_| scope.label.as_ref() == Some(first)))
        })
    }

    pub(super) fn parse_variable(&mut self) -> Result<VariablePath, Error> {
        let names = self.tokens.parse_names()?;
        self.find_variable(&names).ok_or_else(|| {
            invalid_syntax(format_args!("\"{}\" is not a known variable", names.join(".")))
        })
    }

    /// Reads a variable that gets a value.
    pub(super) fn parse_target(&mut self) -> Result<VariablePath, Error> {
        let target = self.parse_variable()?;
        self.variable(target.variable).check_assignable()?;
        Ok(target)
    }

    pub(super) fn parse_targets(&mut self) -> Result<Vec<VariablePath>, Error> {
        self.parse_list(Self::parse_target)
    }

    /// Reads items with commas between them.
    pub(super) fn parse_list<T>(
        &mut self,
        mut parse_item: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut items = vec![parse_item(self)?];
        while self.tokens.take(",") {
            items.push(parse_item(self)?);
        }
        Ok(items)
    }
}

impl Variable {
    /// Refuses a constant.
    pub fn check_assignable(&self) -> Result<(), Error> {
        match self.is_constant {
            true => Err(Error::of(
                "22005",
                format_args!("variable \"{}\" is declared CONSTANT", self.name),
            )),
            false => Ok(()),
        }
    }
}
