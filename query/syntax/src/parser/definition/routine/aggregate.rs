//! Parses CREATE AGGREGATE.

use hypertide_proto::routine::{ParallelSafety, RoutineKind};
use sqlparser::{
    ast::{Ident, ObjectName},
    tokenizer::Token,
};

use super::{AttributeClause, CreateRoutine, WrittenParameter, WrittenType, signature::parse_type};
use crate::{
    Error,
    parser::{
        definition::{DefinitionReader, user_type::quoted_text},
        tokens::{is_word, unexpected},
    },
    pg_types::{boolean::parse_bool, text_input::parse_integer},
};

/// The options of an aggregate as written.
#[derive(Clone, Debug, Default)]
pub struct AggregateOptions {
    /// SFUNC.
    pub transition: Option<ObjectName>,
    /// STYPE.
    pub state: Option<WrittenType>,
    /// SSPACE, or 0.
    pub state_bytes: i32,
    /// INITCOND.
    pub initial_state: Option<String>,
    /// FINALFUNC.
    pub finalizer: Option<ObjectName>,
    /// `FINALFUNC_EXTRA`.
    pub has_final_extra: bool,
    /// COMBINEFUNC.
    pub combiner: Option<ObjectName>,
}

impl DefinitionReader<'_, '_> {
    pub(super) fn create_aggregate(&mut self, or_replace: bool) -> Result<CreateRoutine, Error> {
        let if_not_exists = !or_replace && self.words(&["if", "not", "exists"]);
        let name = self.name()?;
        // The old form has its only argument among the options.
        let mut lacks_arguments = self.parser.peek_nth_token_ref(2).token == Token::Eq;
        let mut parameters =
            if lacks_arguments { Vec::new() } else { self.aggregate_parameters()? };
        let mut options = AggregateOptions::default();
        let mut attributes = Vec::new();
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        loop {
            let option = self.simple_name()?;
            let has_value = self.parser.consume_token(&Token::Eq);
            match option.as_str() {
                "finalfunc_extra" if !has_value => options.has_final_extra = true,
                "basetype" if lacks_arguments => {
                    parameters.extend(self.base_parameter()?);
                    lacks_arguments = false;
                }
                "parallel" => attributes.push(AttributeClause::Parallel(self.parallel_safety()?)),
                other => self.aggregate_option(other, &mut options)?,
            }
            if !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
        if lacks_arguments {
            return Err(Error::of("42P13", "aggregate input type must be specified"));
        }
        Ok(CreateRoutine {
            kind: RoutineKind::Aggregate,
            name,
            or_replace,
            if_not_exists,
            parameters,
            result: None,
            language: None,
            quoted_body: Vec::new(),
            standard_body: None,
            attributes,
            aggregate: Some(options),
        })
    }

    pub(super) fn aggregate_parameters(&mut self) -> Result<Vec<WrittenParameter>, Error> {
        if self.parser.consume_tokens(&[Token::LParen, Token::Mul, Token::RParen]) {
            return Ok(Vec::new());
        }
        self.parameter_list(false).map_err(|error| {
            let near = [self.parser.get_current_token(), self.parser.peek_token_ref()];
            match near.iter().any(|own| is_word(&own.token, "order") || is_word(&own.token, "by")) {
                true => Error::unsupported("creating an ordered-set aggregate"),
                false => error,
            }
        })
    }

    /// Parses the value of BASETYPE; `None` for an aggregate without arguments.
    fn base_parameter(&mut self) -> Result<Option<WrittenParameter>, Error> {
        let next = self.parser.peek_token_ref().token.to_string();
        if next.trim_matches(['\'', '"']).eq_ignore_ascii_case("any") {
            self.parser.advance_token();
            return Ok(None);
        }
        Ok(Some(WrittenParameter {
            name: String::new(),
            mode: None,
            written: self.by_sqlparser(parse_type)?,
            default: None,
        }))
    }

    fn aggregate_option(
        &mut self,
        name: &str,
        options: &mut AggregateOptions,
    ) -> Result<(), Error> {
        match name {
            "sfunc" => options.transition = Some(self.support_name()?),
            "finalfunc" => options.finalizer = Some(self.support_name()?),
            "combinefunc" => options.combiner = Some(self.support_name()?),
            "stype" => options.state = Some(self.by_sqlparser(parse_type)?),
            "sspace" => options.state_bytes = parse_integer(&self.aggregate_value()?)?,
            "initcond" => options.initial_state = Some(self.aggregate_value()?),
            "finalfunc_extra" => {
                options.has_final_extra = parse_bool(&self.aggregate_value()?)
                    .ok_or_else(|| Error::of("42601", "finalfunc_extra requires a Boolean value"))?
            }
            "finalfunc_modify" | "mfinalfunc_modify" if self.words(&["read_only"]) => {}
            _ => return Err(Error::unsupported(format_args!("aggregate attribute \"{name}\""))),
        }
        Ok(())
    }

    fn support_name(&mut self) -> Result<ObjectName, Error> {
        match self.parser.peek_token_ref().token {
            Token::Word(_) => self.name(),
            _ => Ok(vec![Ident::with_quote('"', self.code_text()?)].into()),
        }
    }

    fn parallel_safety(&mut self) -> Result<ParallelSafety, Error> {
        match self.aggregate_value()?.as_str() {
            "safe" => Ok(ParallelSafety::Safe),
            "restricted" => Ok(ParallelSafety::Restricted),
            "unsafe" => Ok(ParallelSafety::Unsafe),
            _ => Err(Error::of(
                "42601",
                "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE",
            )),
        }
    }

    /// Parses a word, a number or a quoted text.
    fn aggregate_value(&mut self) -> Result<String, Error> {
        let sign = if self.parser.consume_token(&Token::Minus) { "-" } else { "" };
        let text = match self.parser.peek_token().token {
            Token::Number(digits, _) => digits,
            Token::Word(word) => word.value.to_ascii_lowercase(),
            other => quoted_text(other).ok_or_else(|| unexpected(self.parser, self.sql))?,
        };
        self.parser.advance_token();
        Ok(format!("{sign}{text}"))
    }
}
