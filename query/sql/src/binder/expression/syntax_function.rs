//! Functions with a syntax of their own: EXTRACT, SUBSTRING, TRIM, AT TIME ZONE, LIKE, `current_date` and their kin.

use sqlparser::{
    ast::{
        CeilFloorKind, DateTimeField, Expr, ExtractSyntax, Function, FunctionArg, FunctionArgExpr,
        FunctionArgumentList, FunctionArguments, Parens, Query, SetExpr, Value, Values,
    },
    tokenizer::Location,
};

use super::{
    array::row,
    literal::{TIME_DIGITS_MAX, word},
    operator::negate_if,
    refused,
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::{refuse, syntax_error, trim_function},
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _, first_start},
        query_level::{GroupingCall, SpecialFunction},
        tree::{Scalar, ScalarKind, SessionValue},
    },
    parser::fold,
    pg_types::{catalog::CastContext, pg_type::PgType},
};

/// Greatest number of arguments of `grouping`, one for each bit of its result.
const GROUPING_ARGUMENTS_MAX: usize = 31;
/// Names that mean a form of the syntax, not a function of the catalog, if parentheses follow.
const KEYWORD_FUNCTIONS: [&str; 12] = [
    "coalesce",
    "current_time",
    "current_timestamp",
    "greatest",
    "grouping",
    "least",
    "localtime",
    "localtimestamp",
    "normalize",
    "nullif",
    "row",
    "values",
];

impl Binder<'_> {
    /// Binds a function that the parser knows by its syntax.
    pub(super) fn bind_syntax_function(&mut self, expr: &Expr) -> Bound<Operand> {
        match expr {
            Expr::Extract { field, syntax: ExtractSyntax::From, expr } => {
                let field = match field {
                    DateTimeField::Custom(name) => fold(name),
                    field => field.to_string().to_ascii_lowercase(),
                };
                self.call_over("extract", vec![word(field)], &[expr])
            }
            Expr::Ceil { expr, field } => self.bind_rounding("ceil", expr, field),
            Expr::Floor { expr, field } => self.bind_rounding("floor", expr, field),
            Expr::Position { expr, r#in: text } => {
                self.call_over("position", Vec::new(), &[text, expr])
            }
            Expr::Substring { expr, substring_from, substring_for, special: _, shorthand } => {
                let name = if *shorthand { "substr" } else { "substring" };
                let (from, length) = (substring_from.as_deref(), substring_for.as_deref());
                self.bind_substring(name, expr, from, length)
            }
            Expr::Trim { trim_where, trim_what, expr, trim_characters } => {
                let mut arguments = vec![expr.as_ref()];
                arguments.extend(trim_what.as_deref());
                arguments.extend(trim_characters.iter().flatten());
                self.call_over(trim_function(*trim_where), Vec::new(), &arguments)
            }
            Expr::Overlay { expr, overlay_what, overlay_from, overlay_for } => {
                let mut arguments = vec![expr.as_ref(), overlay_what, overlay_from];
                arguments.extend(overlay_for.as_deref());
                self.call_over("overlay", Vec::new(), &arguments)
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                self.call_over("timezone", Vec::new(), &[time_zone, timestamp])
            }
            Expr::IsNormalized { expr, form, negated } => {
                let text = self.bind(expr)?;
                let form = form.map_or_else(|| "NFC".to_owned(), |form| form.to_string());
                let start = text.start;
                let test = self.call_named("is_normalized", vec![text, word(form)], start)?;
                Ok(negate_if(*negated, test))
            }
            _ => self.bind_pattern(expr),
        }
    }

    /// Binds LIKE, ILIKE and SIMILAR TO.
    fn bind_pattern(&mut self, expr: &Expr) -> Bound<Operand> {
        let (operator, keyword, escape_function) = match expr {
            Expr::Like { negated, .. } => {
                (if *negated { "!~~" } else { "~~" }, "like", "like_escape")
            }
            Expr::ILike { negated, .. } => {
                (if *negated { "!~~*" } else { "~~*" }, "ilike", "like_escape")
            }
            Expr::SimilarTo { negated, .. } => {
                (if *negated { "!~" } else { "~" }, "similar", "similar_to_escape")
            }
            _ => return Err(refused(expr)),
        };
        let (text, pattern, escape, any) = match expr {
            Expr::Like { negated: _, any, expr, pattern, escape_char }
            | Expr::ILike { negated: _, any, expr, pattern, escape_char } => {
                (expr, pattern, escape_char, *any)
            }
            Expr::SimilarTo { negated: _, expr, pattern, escape_char } => {
                (expr, pattern, escape_char, false)
            }
            _ => return Err(refused(expr)),
        };
        let (text, mut pattern) = (self.bind(text)?, self.bind(pattern)?);
        if any {
            refuse(escape.is_some(), "escape")?;
            return self.compare_with_array(operator, text, pattern, false);
        }
        if escape.is_some() || keyword == "similar" {
            let start = pattern.start;
            let mut arguments = vec![pattern];
            if let Some(escape) = escape {
                arguments.push(self.bind(escape)?);
            }
            pattern = self.call_named(escape_function, arguments, start)?;
        }
        self.operate_as(operator, keyword, text, pattern)
    }

    /// Calls a function with some bound arguments, then others.
    fn call_over(
        &mut self,
        name: &str,
        mut arguments: Vec<Operand>,
        others: &[&Expr],
    ) -> Bound<Operand> {
        for argument in others {
            arguments.push(self.bind(argument)?);
        }
        let start = first_start(&arguments);
        self.call_named(name, arguments, start).map_err(|error| error.in_pg_catalog(name))
    }

    fn bind_rounding(&mut self, name: &str, expr: &Expr, kind: &CeilFloorKind) -> Bound<Operand> {
        let mut arguments = vec![self.bind(expr)?];
        match kind {
            CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) => {}
            CeilFloorKind::DateTimeField(_) => return Err(syntax_error("to")),
            CeilFloorKind::Scale(scale) => arguments.push(self.bind_literal(scale)?),
        }
        let start = first_start(&arguments);
        self.call_named(name, arguments, start)
    }

    fn bind_substring(
        &mut self,
        name: &str,
        expr: &Expr,
        from: Option<&Expr>,
        length: Option<&Expr>,
    ) -> Bound<Operand> {
        let mut arguments = vec![self.bind(expr)?];
        match from {
            Some(from) => arguments.push(self.bind(from)?),
            None if length.is_some() => arguments.push(Operand::integer(1, NOWHERE)),
            None => {}
        }
        if let Some(length) = length {
            let length = self.bind(length)?;
            // Without FROM, the length is an integer; with it, this may be the escape character of a pattern.
            arguments.push(match from {
                Some(_) => length,
                None => self.cast(length, PgType::INT4, CastContext::Explicit)?,
            });
        }
        let start = first_start(&arguments);
        self.call_named(name, arguments, start)
    }

    /// Binds the functions whose names are keywords; returns `None` for others.
    pub(super) fn bind_keyword_function(
        &mut self,
        name: &str,
        function: &Function,
        start: Location,
    ) -> Option<Bound<Operand>> {
        let is_keyword = match &function.args {
            FunctionArguments::None | FunctionArguments::Subquery(_) => true,
            FunctionArguments::List(_) => KEYWORD_FUNCTIONS.contains(&name),
        };
        is_keyword.then(|| {
            refuse_clauses(function)?;
            match (&function.args, name) {
                (FunctionArguments::None, _) => self.bind_keyword(name, None, start),
                (FunctionArguments::Subquery(query), "array") => self.bind_array_subquery(query),
                (FunctionArguments::Subquery(_), _) => Err(syntax_error("select")),
                // The parser takes `(VALUES (1))` for a call.
                (FunctionArguments::List(list), "values") => {
                    let row = plain_arguments(list)?.into_iter().cloned().collect();
                    self.bind_scalar_subquery(&values_query(row))
                }
                (FunctionArguments::List(list), "row") => {
                    Ok(Operand { start, ..self.bind_row_call(list)? })
                }
                (FunctionArguments::List(list), _) => {
                    self.bind_special_form(name, &plain_arguments(list)?, start)
                }
            }
        })
    }

    /// Binds `ROW(...)`.
    fn bind_row_call(&mut self, list: &FunctionArgumentList) -> Bound<Operand> {
        let FunctionArgumentList { duplicate_treatment, args, clauses } = list;
        refuse(duplicate_treatment.is_some(), "distinct")?;
        refuse(!clauses.is_empty(), "order")?;
        let mut fields = Vec::with_capacity(args.len());
        for argument in args {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(field)) => {
                    fields.push(self.bind(field)?);
                }
                FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) => {
                    fields.extend(self.table_columns(table)?.into_iter().map(|(_, value)| value));
                }
                other => return Err(syntax_error(other)),
            }
        }
        Ok(row(fields))
    }

    fn bind_special_form(
        &mut self,
        name: &str,
        arguments: &[&Expr],
        start: Location,
    ) -> Bound<Operand> {
        match (name, arguments) {
            (_, []) => Err(syntax_error(")")),
            ("nullif", [left, right]) => self.bind_null_if(left, right, start),
            ("nullif", _) => Err(syntax_error(")")),
            ("grouping", _) => self.bind_grouping(arguments, start),
            ("normalize", [text, Expr::Identifier(form)]) => {
                let text = self.bind(text)?;
                let form = word(form.value.to_ascii_uppercase());
                self.call_named("normalize", vec![text, form], start)
            }
            ("normalize", _) => self.call_over("normalize", Vec::new(), arguments),
            ("coalesce" | "greatest" | "least", _) => self.bind_choice(name, arguments, start),
            _ => self.bind_keyword(name, Some(precision(arguments)?), start),
        }
    }

    /// Binds `grouping(...)`, which tells the grouping sets apart.
    fn bind_grouping(&mut self, arguments: &[&Expr], start: Location) -> Bound<Operand> {
        if arguments.len() > GROUPING_ARGUMENTS_MAX {
            let message = "GROUPING must have fewer than 32 arguments";
            return Err(BindError::new(start, Error::of("54023", message)));
        }
        let uses = self.uses.len();
        let arguments = arguments.iter().map(|argument| {
            let argument = self.bind(argument)?;
            Ok((argument.scalar, argument.start))
        });
        let arguments: Vec<(Scalar, Location)> = arguments.collect::<Bound<_>>()?;
        let columns = arguments.iter().flat_map(|(argument, _)| argument.outer_columns());
        let level = self.innermost_level(&columns.collect());
        self.forget_uses(uses, level);
        let id = self.add_column_at(level, Origin::Aggregate, Some(start));
        if let Some(level) = self.levels.get_mut(level) {
            level.clause.check(SpecialFunction::Grouping, start)?;
            level.groupings.push(GroupingCall { id, arguments });
        }
        Ok(Operand::column(id, PgType::INT4, start))
    }

    /// Binds a word that stands for a call: `current_date`, `current_user`.
    pub(super) fn bind_keyword(
        &mut self,
        name: &str,
        digits: Option<i32>,
        start: Location,
    ) -> Bound<Operand> {
        let target = match name {
            "current_date" => PgType::DATE,
            "current_time" => PgType::TIMETZ,
            "current_timestamp" => PgType::TIMESTAMPTZ,
            "localtime" => PgType::TIME,
            "localtimestamp" => PgType::TIMESTAMP,
            _ => return self.bind_session_name(name, start),
        };
        let now = ScalarKind::Session(SessionValue::TransactionStart);
        let now = Operand::new(now, PgType::TIMESTAMPTZ, start);
        let target = target.with_modifier(digits.unwrap_or(-1));
        self.cast(now, target, CastContext::Explicit)
    }

    fn bind_session_name(&mut self, name: &str, start: Location) -> Bound<Operand> {
        let function = match name {
            "user" | "current_role" => "current_user",
            "current_catalog" => "current_database",
            other => other,
        };
        let found = self.schema.function(function, &[]);
        let found = found.ok_or_else(|| Error::unsupported(name)).at(start)?;
        Ok(Operand::new(ScalarKind::External(found.udf, Vec::new()), found.result, start))
    }
}

/// Returns the arguments of a form that is no real function, and so has no clauses or names.
fn plain_arguments(list: &FunctionArgumentList) -> Bound<Vec<&Expr>> {
    let FunctionArgumentList { duplicate_treatment, args, clauses } = list;
    refuse(duplicate_treatment.is_some(), "distinct")?;
    refuse(!clauses.is_empty(), "order")?;
    let argument = |argument| match argument {
        &FunctionArg::Unnamed(FunctionArgExpr::Expr(ref expr)) => Ok(expr),
        other => Err(syntax_error(other)),
    };
    args.iter().map(argument).collect()
}

/// Makes a query of one row.
fn values_query(row: Vec<Expr>) -> Query {
    let rows = vec![Parens::with_empty_span(row)];
    let values = Values { explicit_row: false, value_keyword: false, rows };
    Query {
        with: None,
        body: Box::new(SetExpr::Values(values)),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// Refuses the clauses of a call after its parentheses.
fn refuse_clauses(function: &Function) -> Bound<()> {
    let Function {
        name: _,
        uses_odbc_syntax,
        parameters,
        args: _,
        within_group,
        filter,
        null_treatment,
        over,
    } = function;
    refuse(*uses_odbc_syntax, "{")?;
    refuse(!matches!(parameters, FunctionArguments::None), "(")?;
    refuse(!within_group.is_empty(), "within")?;
    refuse(filter.is_some(), "filter")?;
    refuse(null_treatment.is_some(), "nulls")?;
    refuse(over.is_some(), "over")
}

/// Returns the precision of `current_timestamp(p)`.
fn precision(arguments: &[&Expr]) -> Bound<i32> {
    let digits = match arguments {
        [Expr::Value(literal)] => match &literal.value {
            Value::Number(digits, false) => digits.parse::<i32>().ok(),
            _ => None,
        },
        _ => None,
    };
    digits.map(|digits| digits.min(TIME_DIGITS_MAX)).ok_or_else(|| syntax_error("("))
}
