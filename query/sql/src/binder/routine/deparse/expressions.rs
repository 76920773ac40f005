//! The normal form of expressions.

use hypertide_proto::routine::ParameterMode;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, CaseWhen, DuplicateTreatment, Expr, Function, FunctionArg,
    FunctionArgExpr, FunctionArguments, Subscript, UnaryOperator, Value,
};

use super::{BodyPrinter, NameMeaning, join, quote};
use crate::{
    binder::{
        expression::{operator_name, text_of},
        names::without_brackets,
        operand::{NOWHERE, Operand},
        routine::value_type,
        tree::ScalarKind,
    },
    parser::table_name,
    pg_types::{
        catalog::{
            CastContext, ResolvedFunction, catalog, common_type, is_pseudo, resolve_function,
            resolve_operator,
        },
        pg_type::PgType,
        text_output::TextColumn,
    },
    quoting::standard_literal,
};

impl BodyPrinter<'_> {
    /// Writes an expression with its conversion to a type.
    pub(super) fn write_as(&mut self, expr: &Expr, target: PgType) -> Option<String> {
        let text = self.write_assigned(expr, target)?;
        Some(
            match [target.oid, PgType::UNKNOWN.oid].contains(&self.type_of(expr)?.oid)
                || is_pseudo(target)
            {
                true => text,
                false => format!("({text})::{}", self.type_name(PgType::of(target.oid))),
            },
        )
    }

    /// Writes an expression whose conversion is implied by its place. Only a literal shows the type.
    pub(super) fn write_assigned(&mut self, expr: &Expr, target: PgType) -> Option<String> {
        match untyped_literal(expr) {
            Some(literal) => self.write_literal(literal, PgType::of(target.oid)),
            None => self.write(expr),
        }
    }

    pub(super) fn write(&mut self, expr: &Expr) -> Option<String> {
        match self.meaning_of(expr) {
            Some(NameMeaning::Parameter(_, name)) if !self.has_tables => return Some(name.clone()),
            Some(NameMeaning::Column(owner, name) | NameMeaning::Parameter(owner, name)) => {
                return Some(format!("{owner}.{name}"));
            }
            None => {}
        }
        match expr {
            Expr::Nested(inner) => self.write(inner),
            Expr::Value(literal) => match &literal.value {
                Value::Boolean(value) => Some(value.to_string()),
                Value::Placeholder(name) => Some(name.clone()),
                Value::Number(digits, _) => self.write_constant(digits, self.type_of(expr)?),
                _ => self.write_literal(untyped_literal(expr)?, PgType::TEXT),
            },
            Expr::TypedString(literal) => {
                self.write_literal(&literal.value.value, self.type_of(expr)?)
            }
            Expr::Interval(interval) => {
                self.write_literal(untyped_literal(&interval.value)?, self.type_of(expr)?)
            }
            Expr::Cast { expr, data_type, .. } => {
                let target = self.binder.find_type(data_type).ok()?;
                match untyped_literal(expr) {
                    Some(literal) => self.write_literal(literal, target),
                    None if self.type_of(expr)? == target => self.write(expr),
                    None => Some(format!("({})::{}", self.write(expr)?, self.type_name(target))),
                }
            }
            Expr::UnaryOp { op, expr: inner } => self.write_prefix(*op, inner, self.type_of(expr)?),
            Expr::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => {
                self.write_logic(expr, op)
            }
            Expr::BinaryOp { left, op, right } => {
                self.write_operator(left, &operator_name(op).ok()?, right)
            }
            Expr::Function(call) => self.write_call(call, self.type_of(expr)?),
            Expr::Array(array) => {
                self.write_array(&array.elem, catalog().element_of(self.type_of(expr)?)?)
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                self.write_element(root, access_chain)
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                let result = self.type_of(expr)?;
                self.indented(4, |own| {
                    own.write_case(operand.as_deref(), conditions, else_result.as_deref(), result)
                })
            }
            Expr::Subquery(query) => self.write_subquery(query),
            _ => self.write_test(expr),
        }
    }

    /// Writes the expressions that are true or false by their form.
    fn write_test(&mut self, expr: &Expr) -> Option<String> {
        let not =
            |negated: bool, text: String| if negated { format!("(NOT {text})") } else { text };
        let sign = |negated: bool| if negated { "!" } else { "" };
        Some(match expr {
            Expr::IsNull(inner) => format!("({} IS NULL)", self.write(inner)?),
            Expr::IsNotNull(inner) => format!("({} IS NOT NULL)", self.write(inner)?),
            Expr::IsTrue(inner) => format!("({} IS TRUE)", self.write_condition(inner)?),
            Expr::IsNotTrue(inner) => format!("({} IS NOT TRUE)", self.write_condition(inner)?),
            Expr::IsFalse(inner) => format!("({} IS FALSE)", self.write_condition(inner)?),
            Expr::IsNotFalse(inner) => format!("({} IS NOT FALSE)", self.write_condition(inner)?),
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                let [left, right] = self.write_operands(left, "=", right)?;
                not(
                    matches!(expr, Expr::IsNotDistinctFrom(..)),
                    format!("({left} IS DISTINCT FROM {right})"),
                )
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.write_operator(expr, &format!("{}~~", sign(*negated)), pattern)?
            }
            Expr::ILike { negated, any: false, expr, pattern, escape_char: None } => {
                self.write_operator(expr, &format!("{}~~*", sign(*negated)), pattern)?
            }
            Expr::Between { expr, negated, low, high } => {
                let [first, word, second] =
                    if *negated { ["<", "OR", ">"] } else { [">=", "AND", "<="] };
                format!(
                    "({} {word} {})",
                    self.write_operator(expr, first, low)?,
                    self.write_operator(expr, second, high)?
                )
            }
            Expr::InList { expr, list, negated } => self.write_in_list(expr, list, *negated)?,
            Expr::AnyOp { left, compare_op, right, .. } => {
                self.write_quantified(left, compare_op, "ANY", right)?
            }
            Expr::AllOp { left, compare_op, right } => {
                self.write_quantified(left, compare_op, "ALL", right)?
            }
            Expr::Exists { subquery, negated } => {
                not(*negated, format!("(EXISTS {})", self.write_subquery(subquery)?))
            }
            Expr::InSubquery { expr, subquery, negated } => {
                let value = self.write_assigned(expr, PgType::UNKNOWN)?;
                not(*negated, format!("({value} IN {})", self.write_subquery(subquery)?))
            }
            _ => return None,
        })
    }

    pub(super) fn write_condition(&mut self, expr: &Expr) -> Option<String> {
        self.write_assigned(expr, PgType::BOOL)
    }

    fn type_name(&self, pg_type: PgType) -> String {
        // In a cast, `character` would mean one character.
        match catalog().element_of(pg_type) {
            Some(PgType::BPCHAR) => "bpchar[]".to_owned(),
            _ if pg_type == PgType::BPCHAR => "bpchar".to_owned(),
            _ => (self.names.of_type)(pg_type),
        }
    }

    fn write_literal(&mut self, literal: &Value, target: PgType) -> Option<String> {
        match literal {
            Value::Null if is_pseudo(target) => Some("NULL".to_owned()),
            Value::Null => Some(format!("NULL::{}", self.type_name(target))),
            _ => self.write_constant(text_of(literal)?, target),
        }
    }

    fn write_constant(&mut self, written: &str, target: PgType) -> Option<String> {
        let text = self.output_text(written, target).unwrap_or_else(|| written.to_owned());
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        let quoted = standard_literal(&text);
        match target {
            PgType::BOOL => Some((text == "t").to_string()),
            PgType::INT4 if is_unsigned => Some(text),
            PgType::NUMERIC if is_unsigned && text.contains('.') => Some(text),
            // Only the stored text tells a sequence of `nextval` by its schema.
            PgType::REGCLASS => None,
            _ if is_pseudo(target) => Some(quoted),
            _ => Some(format!("{quoted}::{}", self.type_name(target))),
        }
    }

    /// Returns the text of a literal as a query would return it.
    fn output_text(&mut self, written: &str, target: PgType) -> Option<String> {
        (target.enum_id().is_none() && !is_pseudo(target)).then_some(())?;
        let read = self
            .binder
            .cast(Operand::text(written, NOWHERE), target, CastContext::Explicit)
            .ok()?;
        let ScalarKind::Constant(value) = read.scalar.kind else { return None };
        let mut text = Vec::new();
        TextColumn::of_type(&value.to_array().ok()?, target, self.binder.environment.style)
            .write(0, &mut text);
        String::from_utf8(text).ok()
    }

    fn write_prefix(
        &mut self,
        operator: UnaryOperator,
        operand: &Expr,
        result: PgType,
    ) -> Option<String> {
        if operator == UnaryOperator::Not {
            return Some(format!("(NOT {})", self.write_condition(operand)?));
        }
        if let (UnaryOperator::Minus, Expr::Value(literal)) = (operator, without_brackets(operand))
            && let Value::Number(digits, _) = &literal.value
        {
            return self.write_constant(&format!("-{digits}"), result);
        }
        let (entry, call) =
            resolve_operator(&operator.to_string(), None, self.type_of(operand)?).ok()?;
        Some(format!("({} {})", entry.name, self.write_as(operand, *call.arguments.first()?)?))
    }

    fn write_logic(&mut self, mut rest: &Expr, connective: &BinaryOperator) -> Option<String> {
        let mut operands = Vec::new();
        while let Expr::BinaryOp { left, op, right } = without_brackets(rest)
            && op == connective
        {
            operands.push(&**right);
            rest = left;
        }
        operands.push(rest);
        let texts = operands.into_iter().rev().map(|operand| self.write_condition(operand));
        Some(format!("({})", join(texts, &format!(" {connective} "))?))
    }

    fn write_operator(&mut self, left: &Expr, name: &str, right: &Expr) -> Option<String> {
        let [left, right] = self.write_operands(left, name, right)?;
        Some(format!("({left} {name} {right})"))
    }

    fn write_operands(&mut self, left: &Expr, name: &str, right: &Expr) -> Option<[String; 2]> {
        let [first, second] = operand_types(self.type_of(left)?, name, self.type_of(right)?)?;
        Some([self.write_as(left, first)?, self.write_as(right, second)?])
    }

    fn write_quantified(
        &mut self,
        left: &Expr,
        operator: &BinaryOperator,
        word: &str,
        array: &Expr,
    ) -> Option<String> {
        let name = operator_name(operator).ok()?;
        let element = catalog().element_of(self.type_of(array)?).unwrap_or(PgType::UNKNOWN);
        let [first, second] = operand_types(self.type_of(left)?, &name, element)?;
        let array = self.write_as(array, catalog().array_of(second)?)?;
        Some(format!("({} {name} {word} ({array}))", self.write_as(left, first)?))
    }

    fn write_in_list(&mut self, value: &Expr, list: &[Expr], is_negated: bool) -> Option<String> {
        let [name, word] = if is_negated { ["<>", "ALL"] } else { ["=", "ANY"] };
        if let [only] = list {
            return self.write_operator(value, name, only);
        }
        let types: Vec<_> =
            [value].into_iter().chain(list).map(|own| self.type_of(own)).collect::<Option<_>>()?;
        let element =
            common_type(&types, "IN").ok().filter(|own| catalog().element_of(*own).is_none())?;
        let [first, second] = operand_types(self.type_of(value)?, name, element)?;
        let mut array = self.write_array(list, element)?;
        if second.oid != element.oid {
            array = format!("({array})::{}", self.type_name(catalog().array_of(second)?));
        }
        Some(format!("({} {name} {word} ({array}))", self.write_as(value, first)?))
    }

    fn write_array(&mut self, elements: &[Expr], element: PgType) -> Option<String> {
        Some(format!(
            "ARRAY[{}]",
            join(elements.iter().map(|own| self.write_as(own, element)), ", ")?
        ))
    }

    fn write_element(&mut self, array: &Expr, chain: &[AccessExpr]) -> Option<String> {
        let [AccessExpr::Subscript(Subscript::Index { index })] = chain else { return None };
        let text = self.write(array)?;
        let index = self.write_assigned(index, PgType::UNKNOWN)?;
        Some(match self.meaning_of(without_brackets(array)) {
            Some(NameMeaning::Column(..)) => format!("{text}[{index}]"),
            Some(NameMeaning::Parameter(..)) | None => format!("({text})[{index}]"),
        })
    }

    fn write_case(
        &mut self,
        subject: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
        result: PgType,
    ) -> Option<String> {
        let mut text = format!("{}CASE", self.new_line(4).trim_start_matches(' '));
        if let Some(subject) = subject {
            text = format!("{text} {}", self.write(subject)?);
        }
        for CaseWhen { condition, result: value } in branches {
            let [_, tested] = match subject {
                Some(subject) => {
                    operand_types(self.type_of(subject)?, "=", self.type_of(condition)?)?
                }
                None => [PgType::BOOL; 2],
            };
            let condition = self.write_assigned(condition, tested)?;
            text = format!(
                "{text}{}WHEN {condition} THEN {}",
                self.new_line(8),
                self.write_as(value, result)?
            );
        }
        let otherwise = match otherwise {
            Some(value) => self.write_as(value, result)?,
            None => self.write_literal(&Value::Null, PgType::of(result.oid))?,
        };
        Some(format!("{text}{}ELSE {otherwise}{}END", self.new_line(8), self.new_line(4)))
    }

    fn write_call(&mut self, call: &Function, result: PgType) -> Option<String> {
        let (schema, name) = table_name(&call.name).ok()?;
        let list = match &call.args {
            FunctionArguments::None => return Some(name.to_ascii_uppercase()),
            FunctionArguments::Subquery(query) => {
                return Some(format!("ARRAY{}", self.write_subquery(query)?))
                    .filter(|_| name == "array");
            }
            FunctionArguments::List(list) => list,
        };
        (list.clauses.is_empty() && call.over.is_none() && call.within_group.is_empty())
            .then_some(())?;
        let filter = match &call.filter {
            Some(condition) => format!(" FILTER (WHERE {})", self.write_condition(condition)?),
            None => String::new(),
        };
        let mut values = Vec::new();
        for argument in &list.args {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => values.push(value),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => {
                    return Some(format!("{name}(*){filter}"));
                }
                _ => return None,
            }
        }
        let given: Vec<_> = values.iter().map(|own| self.type_of(own)).collect::<Option<_>>()?;
        let (shown, types) = match (schema.as_deref(), name.as_str(), given.as_slice()) {
            (None, "coalesce" | "greatest" | "least", _) => {
                (name.to_ascii_uppercase(), vec![result; given.len()])
            }
            (None, "nullif", [left, right]) => {
                ("NULLIF".to_owned(), operand_types(*left, "=", *right)?.into())
            }
            (schema, ..) => self.find_signature(schema, &name, &given)?,
        };
        let values =
            values.into_iter().enumerate().map(|(at, value)| self.write_as(value, *types.get(at)?));
        let distinct = if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            "DISTINCT "
        } else {
            ""
        };
        Some(format!("{shown}({distinct}{}){filter}", join(values, ", ")?))
    }

    /// Returns the name of a function for this session, and the types to which its arguments are converted.
    fn find_signature(
        &self,
        schema: Option<&str>,
        name: &str,
        given: &[PgType],
    ) -> Option<(String, Vec<PgType>)> {
        let unconverted = vec![PgType::UNKNOWN; given.len()];
        let visible = self.binder.schema.routines(None, name);
        let Some(schema) = schema else {
            let ResolvedFunction::Call(call) = resolve_function(name, given, &[], false).ok()?
            else {
                return None;
            };
            return Some((
                quote(name),
                if call.procedure.variadic == 0 { call.arguments } else { unconverted },
            ));
        };
        let own = self.binder.schema.routines(Some(schema), name);
        let is_visible = catalog().procedures(name).is_empty()
            && !own.is_empty()
            && visible.iter().map(|one| one.id).eq(own.iter().map(|one| one.id));
        let shown =
            if is_visible { quote(name) } else { format!("{}.{}", quote(schema), quote(name)) };
        let [only] = own.as_slice() else { return Some((shown, unconverted)) };
        let is_variadic =
            only.definition.inputs().any(|input| input.mode == ParameterMode::Variadic);
        Some((
            shown,
            if is_variadic {
                unconverted
            } else {
                only.definition.input_types().map(value_type).collect()
            },
        ))
    }
}

fn operand_types(left: PgType, name: &str, right: PgType) -> Option<[PgType; 2]> {
    resolve_operator(name, Some(left), right).ok()?.1.arguments.try_into().ok()
}

/// Returns a quoted literal or NULL.
fn untyped_literal(expr: &Expr) -> Option<&Value> {
    let Expr::Value(literal) = without_brackets(expr) else { return None };
    Some(&literal.value).filter(|value| **value == Value::Null || text_of(value).is_some())
}
