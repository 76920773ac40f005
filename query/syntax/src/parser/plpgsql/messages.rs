//! RAISE, GET DIAGNOSTICS, and the names of error conditions.

use super::{
    BodyParser,
    control_flow::NamedStep,
    invalid_syntax,
    tree::{
        DiagnosticsItem::{self, Stacked},
        ErrorField, Raise, StepKind,
    },
};
use crate::Error;

/// An SQLSTATE and its name on each line.
const CONDITIONS: &str = include_str!("../../pg_types/catalog/data/conditions.tsv");
const NOTICE_SEVERITIES: [&str; 5] = ["DEBUG", "LOG", "INFO", "NOTICE", "WARNING"];
const RAISE_OPTIONS: [(&str, ErrorField); 9] = [
    ("ERRCODE", ErrorField::State),
    ("MESSAGE", ErrorField::Message),
    ("DETAIL", ErrorField::Detail),
    ("HINT", ErrorField::Hint),
    ("SCHEMA", ErrorField::Schema),
    ("TABLE", ErrorField::Table),
    ("COLUMN", ErrorField::Column),
    ("CONSTRAINT", ErrorField::Constraint),
    ("DATATYPE", ErrorField::DataType),
];
const DIAGNOSTICS_ITEMS: [(&str, DiagnosticsItem); 12] = [
    ("ROW_COUNT", DiagnosticsItem::RowCount),
    ("PG_CONTEXT", DiagnosticsItem::CallStack),
    ("RETURNED_SQLSTATE", Stacked(ErrorField::State)),
    ("MESSAGE_TEXT", Stacked(ErrorField::Message)),
    ("PG_EXCEPTION_DETAIL", Stacked(ErrorField::Detail)),
    ("PG_EXCEPTION_HINT", Stacked(ErrorField::Hint)),
    ("PG_EXCEPTION_CONTEXT", Stacked(ErrorField::Context)),
    ("SCHEMA_NAME", Stacked(ErrorField::Schema)),
    ("TABLE_NAME", Stacked(ErrorField::Table)),
    ("COLUMN_NAME", Stacked(ErrorField::Column)),
    ("CONSTRAINT_NAME", Stacked(ErrorField::Constraint)),
    ("PG_DATATYPE_NAME", Stacked(ErrorField::DataType)),
];

/// Returns the SQLSTATEs of a condition such as `unique_violation`: at least one, and two for a few names.
pub fn condition_states(name: &str) -> Result<Vec<&'static str>, Error> {
    let entries = CONDITIONS.lines().filter_map(|line| line.split_once('\t'));
    let states: Vec<_> = entries.filter(|(_, own)| *own == name).map(|(state, _)| state).collect();
    match states.is_empty() {
        true => {
            Err(Error::of("42704", format_args!("unrecognized exception condition \"{name}\"")))
        }
        false => Ok(states),
    }
}

/// Returns true for five digits and capital letters.
#[must_use]
pub fn is_sql_state(text: &str) -> bool {
    text.len() == 5 && text.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())
}

impl BodyParser<'_> {
    /// Parses a condition of a handler. `None` stands for OTHERS.
    pub(super) fn parse_caught_states(&mut self) -> Result<Vec<Option<String>>, Error> {
        Ok(match self.tokens.parse_name()?.as_str() {
            "others" => vec![None],
            "sqlstate" => vec![Some(self.parse_state()?)],
            name => {
                condition_states(name)?.into_iter().map(|state| Some(state.to_owned())).collect()
            }
        })
    }

    fn parse_state(&mut self) -> Result<String, Error> {
        let state = self.tokens.take_string().ok_or_else(|| self.tokens.unexpected())?;
        match is_sql_state(&state) {
            true => Ok(state),
            false => {
                Err(invalid_syntax(format_args!("invalid SQLSTATE code at or near \"'{state}'\"")))
            }
        }
    }

    pub(super) fn parse_raise(&mut self) -> Result<StepKind, Error> {
        if self.tokens.is_next(&[";"]) {
            return Ok(StepKind::RaiseAgain);
        }
        let severity = match self.tokens.take("exception") {
            true => None,
            false => NOTICE_SEVERITIES.into_iter().find(|name| self.tokens.take(name)),
        };
        let mut raise = Raise {
            severity,
            condition: None,
            pieces: Vec::new(),
            arguments: Vec::new(),
            options: Vec::new(),
        };
        if let Some(format) = self.tokens.take_string() {
            raise.pieces = split_format(&format);
            while let Some(argument) = self.parse_clause(",", &[";", ",", "using"])? {
                raise.arguments.push(argument);
            }
            if raise.arguments.len() + 1 != raise.pieces.len() {
                let amount =
                    if raise.arguments.len() < raise.pieces.len() { "few" } else { "many" };
                return Err(invalid_syntax(format_args!(
                    "too {amount} parameters specified for RAISE"
                )));
            }
        } else if self.tokens.take("sqlstate") {
            raise.condition = Some(self.parse_state()?);
        } else if !self.tokens.is_next(&["using"]) {
            let name = self.tokens.parse_name()?;
            condition_states(&name)?;
            raise.condition = Some(name);
        }
        if self.tokens.take("using") {
            raise.options = self.parse_list(|parser| {
                let option = parser.tokens.take_entry(&RAISE_OPTIONS);
                let (name, field) = option
                    .ok_or_else(|| parser.tokens.fault("unrecognized RAISE statement option"))?;
                if !parser.tokens.take_assignment() {
                    return Err(parser.tokens.unexpected());
                }
                Ok((name, field, parser.parse_expression(&[";", ","])?))
            })?;
        }
        Ok(StepKind::Raise(Box::new(raise)))
    }

    pub(super) fn parse_diagnostics(&mut self) -> Result<NamedStep, Error> {
        let is_stacked = !self.tokens.take("current") && self.tokens.take("stacked");
        let statement = if is_stacked { "GET STACKED DIAGNOSTICS" } else { "GET DIAGNOSTICS" };
        self.tokens.expect("diagnostics")?;
        let items = self.parse_list(|parser| {
            let target = parser.parse_target()?;
            if !parser.tokens.take_assignment() {
                return Err(parser.tokens.unexpected());
            }
            let entry = parser.tokens.take_entry(&DIAGNOSTICS_ITEMS);
            let (name, item) =
                entry.ok_or_else(|| parser.tokens.fault("unrecognized GET DIAGNOSTICS item"))?;
            match item == DiagnosticsItem::CallStack || matches!(item, Stacked(_)) == is_stacked {
                true => Ok((target, item)),
                false => Err(invalid_syntax(format_args!(
                    "diagnostics item {name} is not allowed in {statement}"
                ))),
            }
        })?;
        Ok((statement, StepKind::Diagnostics(items)))
    }
}

/// Returns the texts around each `%`. `%%` stands for the sign itself.
fn split_format(format: &str) -> Vec<String> {
    let mut pieces = Vec::new();
    let mut piece = String::new();
    let mut characters = format.chars().peekable();
    while let Some(character) = characters.next() {
        match character == '%' && characters.next_if_eq(&'%').is_none() {
            true => pieces.push(std::mem::take(&mut piece)),
            false => piece.push(character),
        }
    }
    pieces.push(piece);
    pieces
}
