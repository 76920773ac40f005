//! Declarations of cursors, OPEN, FETCH and MOVE.

use std::collections::BTreeMap;

use super::{
    BodyParser, invalid_syntax,
    name_scopes::ScopeKind,
    tree::{
        BoundCursor, CursorOpening, QuerySource, Sql, StepKind, TypeName, Variable, VariableId,
    },
};
use crate::{
    Error,
    parser::{
        FetchDirection,
        FetchDirection::{Absolute, Count, Relative},
    },
};

impl BodyParser<'_> {
    pub(super) fn parse_cursor_declaration(&mut self, name: String) -> Result<VariableId, Error> {
        let line = self.tokens.last_line();
        let scrolls = self.parse_scroll()?;
        self.tokens.expect("cursor")?;
        self.open_scope(Some(name.clone()), ScopeKind::Block);
        let mut parameters = Vec::new();
        if self.tokens.take("(") {
            parameters = self.parse_list(|parser| {
                let name = parser.parse_new_name()?;
                let parameter = parser.parse_typed(name)?;
                Ok(parser.declare(parameter))
            })?;
            self.tokens.expect(")")?;
        }
        self.tokens.choose(&[("for", ()), ("is", ())])?;
        let cursor = Some(BoundCursor { parameters, query: self.parse_query(";")?, scrolls });
        self.scopes.pop();
        Ok(self.declare(Variable {
            name,
            line,
            declared: TypeName::Cursor,
            cursor,
            ..Variable::default()
        }))
    }

    fn parse_scroll(&mut self) -> Result<Option<bool>, Error> {
        match self.tokens.take("no") {
            true => self.tokens.expect("scroll").map(|()| Some(false)),
            false => Ok(self.tokens.take("scroll").then_some(true)),
        }
    }

    /// Reads the variable of a cursor.
    pub(super) fn parse_cursor(&mut self) -> Result<VariableId, Error> {
        self.program.uses_cursors = true;
        let id = self.parse_variable()?.variable;
        let Variable { name, declared, may_have_fields, .. } = self.variable(id);
        match matches!(declared, TypeName::Named(_)) || *may_have_fields {
            true => Err(Error::of(
                "42804",
                format_args!("variable \"{name}\" must be of type cursor or refcursor"),
            )),
            false => Ok(id),
        }
    }

    pub(super) fn parse_open(&mut self) -> Result<StepKind, Error> {
        let cursor = self.parse_cursor()?;
        if self.variable(cursor).cursor.is_some() {
            return self.parse_bound_opening(cursor).map(StepKind::Open);
        }
        let scrolls = self.parse_scroll()?;
        self.tokens.expect("for")?;
        Ok(StepKind::Open(CursorOpening {
            cursor,
            arguments: Vec::new(),
            source: self.parse_source(";")?,
            scrolls,
        }))
    }

    /// Parses the arguments of a bound cursor.
    pub(super) fn parse_bound_opening(
        &mut self,
        cursor: VariableId,
    ) -> Result<CursorOpening, Error> {
        let Variable { name, cursor: bound, .. } = self.variable(cursor).clone();
        let BoundCursor { parameters, query, scrolls } = bound
            .ok_or_else(|| invalid_syntax("cursor FOR loop must use a bound cursor variable"))?;
        let mut arguments = BTreeMap::new();
        if self.tokens.take("(") {
            self.parse_list(|parser| {
                let parameter = match parser.take_argument_name() {
                    Some(wanted) => parameters
                        .iter()
                        .find(|id| parser.variable(**id).name == wanted)
                        .ok_or_else(|| {
                            invalid_syntax(format_args!(
                                "cursor \"{name}\" has no argument named \"{wanted}\""
                            ))
                        }),
                    None => parameters.get(arguments.len()).ok_or_else(|| {
                        invalid_syntax(format_args!("too many arguments for cursor \"{name}\""))
                    }),
                }?;
                match arguments.insert(*parameter, parser.parse_expression(&[")", ","])?) {
                    Some(_) => Err(invalid_syntax(format_args!(
                        "value for parameter \"{}\" of cursor \"{name}\" specified more than once",
                        parser.variable(*parameter).name
                    ))),
                    None => Ok(()),
                }
            })?;
            self.tokens.expect(")")?;
        }
        if arguments.len() < parameters.len() {
            return Err(invalid_syntax(format_args!("not enough arguments for cursor \"{name}\"")));
        }
        Ok(CursorOpening {
            cursor,
            arguments: arguments.into_iter().collect(),
            source: QuerySource::Written(query),
            scrolls,
        })
    }

    /// Parses FETCH, or MOVE unless it `returns_row`.
    pub(super) fn parse_fetch(&mut self, returns_row: bool) -> Result<StepKind, Error> {
        let is_alone = [";", "into"].iter().any(|end| self.tokens.is_at(self.tokens.at + 1, end));
        let (direction, count) = if is_alone { (Count(1), None) } else { self.parse_direction()? };
        if !is_alone {
            self.tokens.choose(&[("from", ()), ("in", ())])?;
        }
        let cursor = self.parse_cursor()?;
        if !returns_row {
            return Ok(StepKind::Fetch(cursor, direction, count, Vec::new()));
        }
        if matches!(direction, Count(rows) if rows.abs() > 1 || count.is_some()) {
            return Err(Error::of("0A000", "FETCH statement cannot return multiple rows"));
        }
        self.tokens.expect("into")?;
        Ok(StepKind::Fetch(cursor, direction, count, self.parse_targets()?))
    }

    fn parse_direction(&mut self) -> Result<(FetchDirection, Option<Sql>), Error> {
        const ENDS: &[&str] = &["from", "in"];
        let fixed = [
            ("next", Count(1)),
            ("prior", Count(-1)),
            ("first", Absolute(1)),
            ("last", Absolute(-1)),
        ];
        if let Some((_, direction)) = self.tokens.take_entry(&fixed) {
            return Ok((direction, None));
        }
        if let Some((_, direction)) =
            self.tokens.take_entry(&[("absolute", Absolute(1)), ("relative", Relative(1))])
        {
            return Ok((direction, Some(self.parse_expression(ENDS)?)));
        }
        let sign =
            if !self.tokens.take("forward") && self.tokens.take("backward") { -1 } else { 1 };
        if self.tokens.take("all") {
            return Ok((Count(sign * FetchDirection::ALL), None));
        }
        let count = (!self.tokens.is_next(ENDS)).then(|| self.parse_expression(ENDS));
        Ok((Count(sign), count.transpose()?))
    }
}
