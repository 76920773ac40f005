//! The normal form of constants, casts and operators.

use std::ops::ControlFlow;

use sqlparser::ast::{
    AccessExpr, BinaryOperator, CaseWhen, Expr, InTarget, Query, Subscript, UnaryOperator, Value,
};

use super::{
    ColumnSpelling, NameMeaning, TextPrinter, join,
    parentheses::{
        ExpressionShape::{self, And, Atom, Not, Or, Other, Test},
        ExpressionText,
    },
    queries::{OutputTargets, QueryText},
    quote,
};
use crate::{
    binder::{
        expression::{operator_name, text_of},
        names::without_brackets,
        operand::{NOWHERE, Operand},
        tree::ScalarKind,
    },
    parser::{fold, regclass, table_name, tree_walk::walk_expressions},
    pg_types::{
        catalog::{
            CastContext, CastMethod, cast_method, catalog, common_type, is_polymorphic, is_pseudo,
            resolve_operator,
        },
        pg_type::PgType,
        text_output::TextColumn,
    },
    quoting::standard_literal,
};

impl TextPrinter<'_> {
    /// Writes an expression with its conversion to a type.
    pub(super) fn write_as(&mut self, expr: &Expr, target: PgType) -> Option<ExpressionText> {
        let text = self.write_assigned(expr, target)?;
        let own = self.declared_type_of(expr)?;
        Some(match [target.oid, PgType::UNKNOWN.oid].contains(&own.oid) || is_pseudo(target) {
            true => text,
            false => self.convert(text, own, PgType::of(target.oid)),
        })
    }

    /// Writes an expression whose conversion is implied by its place. Only a literal shows the type.
    pub(super) fn write_assigned(&mut self, expr: &Expr, target: PgType) -> Option<ExpressionText> {
        match untyped_literal(expr) {
            // The fields of an interval decide what its numbers mean.
            Some(literal) if target.oid == PgType::INTERVAL.oid => {
                self.write_literal(literal, target)
            }
            Some(_) if is_polymorphic(target.oid) => None,
            Some(literal) => self.write_literal(literal, PgType::of(target.oid)),
            None => self.write(expr),
        }
    }

    /// Like [`Self::write_assigned`], for a default. A pretty text has the parentheses of the conversion that it does not show.
    pub(super) fn write_stored(&mut self, expr: &Expr, target: PgType) -> Option<ExpressionText> {
        let value = self.write_assigned(expr, target)?;
        Some(match [PgType::UNKNOWN, self.type_of(expr)?].contains(&target) {
            true => value,
            false => value.shape.with(self.operand(value, Other, true)),
        })
    }

    pub(super) fn write(&mut self, expr: &Expr) -> Option<ExpressionText> {
        if let Some(meaning) = self.meaning_of(expr) {
            return Some(Atom.with(self.spell(meaning)));
        }
        match expr {
            Expr::Nested(inner) => self.write(inner),
            Expr::Identifier(table) if self.type_of(expr)? == PgType::RECORD => {
                Some(Atom.with(format!("{}.*", quote(&fold(table)))))
            }
            Expr::Value(literal) => match &literal.value {
                Value::Boolean(value) => Some(Atom.with(value.to_string())),
                Value::Placeholder(name) => Some(Atom.with(name.clone())),
                Value::Number(digits, _) => self.write_constant(digits, self.type_of(expr)?),
                _ => self.write_literal(untyped_literal(expr)?, PgType::TEXT),
            },
            Expr::TypedString(literal) => {
                let target = self.binder.find_type(&literal.data_type).ok()?;
                let is_domain = self.binder.base_type(target) != target;
                let target = if is_domain { target } else { self.type_of(expr)? };
                self.write_cast(&Expr::Value(literal.value.clone()), target)
            }
            Expr::Interval(interval) => {
                self.write_literal(untyped_literal(&interval.value)?, self.type_of(expr)?)
            }
            Expr::Cast { expr, data_type, .. } => {
                let target = self.binder.find_type(data_type).ok()?;
                self.write_cast(expr, target)
            }
            Expr::Collate { expr, collation } => {
                let (_, name) = table_name(collation).ok()?;
                (self.type_of(expr)? == PgType::TEXT).then_some(())?;
                let value = self.write(expr)?;
                let value = self.operand(value, Other, true);
                Some(self.operation(Other, format!("{value} COLLATE {}", quote(&name))))
            }
            Expr::UnaryOp { op, expr: inner } => self.write_prefix(*op, inner, self.type_of(expr)?),
            Expr::BinaryOp { op: op @ (BinaryOperator::And | BinaryOperator::Or), .. } => {
                self.write_logic(expr, op)
            }
            Expr::BinaryOp { left, op, right } => {
                self.write_operator(left, &operator_name(op).ok()?, right)
            }
            Expr::Function(call) => self.write_call(call, self.declared_type_of(expr)?),
            Expr::Array(array) => {
                self.write_array(&array.elem, catalog().element_of(self.declared_type_of(expr)?)?)
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                self.write_element(root, access_chain).map(|text| Atom.with(text))
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                let result = self.declared_type_of(expr)?;
                let text = self.indented(4, |own| {
                    own.write_case(operand.as_deref(), conditions, else_result.as_deref(), result)
                });
                text.map(|text| Atom.with(text))
            }
            Expr::Subquery(query) => Some(Test.with(self.write_subquery(query)?)),
            Expr::QualifiedWildcard(table, _) => {
                Some(Atom.with(format!("{}.*", quote(&table_name(table).ok()?.1))))
            }
            _ => self.write_test(expr),
        }
    }

    fn spell(&self, meaning: &NameMeaning) -> String {
        match (meaning, self.spelling) {
            (NameMeaning::Column(..), ColumnSpelling::DomainValue) => "VALUE".to_owned(),
            // In a subquery, a name alone could mean another column.
            (NameMeaning::Column(_, name), ColumnSpelling::Unqualified)
                if self.tables.is_empty() =>
            {
                name.clone()
            }
            (NameMeaning::Parameter(_, name), _) if self.tables.is_empty() => name.clone(),
            (NameMeaning::Column(owner, name) | NameMeaning::Parameter(owner, name), _) => {
                format!("{owner}.{name}")
            }
        }
    }

    /// Writes the expressions that are true or false by their form.
    fn write_test(&mut self, expr: &Expr) -> Option<ExpressionText> {
        let sign = |negated: bool| if negated { "!" } else { "" };
        match expr {
            Expr::IsNull(inner) => self.write_suffix(inner, PgType::UNKNOWN, "IS NULL"),
            Expr::IsNotNull(inner) => self.write_suffix(inner, PgType::UNKNOWN, "IS NOT NULL"),
            Expr::IsTrue(inner) => self.write_suffix(inner, PgType::BOOL, "IS TRUE"),
            Expr::IsNotTrue(inner) => self.write_suffix(inner, PgType::BOOL, "IS NOT TRUE"),
            Expr::IsFalse(inner) => self.write_suffix(inner, PgType::BOOL, "IS FALSE"),
            Expr::IsNotFalse(inner) => self.write_suffix(inner, PgType::BOOL, "IS NOT FALSE"),
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                let [left, right] = self.write_operands(left, "=", right, Test)?;
                let test = self.operation(Test, format!("{left} IS DISTINCT FROM {right}"));
                Some(self.negate_if(matches!(expr, Expr::IsNotDistinctFrom(..)), test))
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char: None } => {
                self.write_operator(expr, &format!("{}~~", sign(*negated)), pattern)
            }
            Expr::ILike { negated, any: false, expr, pattern, escape_char: None } => {
                self.write_operator(expr, &format!("{}~~*", sign(*negated)), pattern)
            }
            Expr::Between { expr, negated, low, high } => {
                let (first, shape, word, second) =
                    if *negated { ("<", Or, "OR", ">") } else { (">=", And, "AND", "<=") };
                let low = self.write_operator(expr, first, low)?;
                let high = self.write_operator(expr, second, high)?;
                Some(self.operation(shape, format!("{low} {word} {high}")))
            }
            Expr::In { expr, target: InTarget::List(list), negated, global: false } => {
                self.write_in_list(expr, list, *negated)
            }
            Expr::AnyOp { left, compare_op, right, .. } => {
                self.write_quantified(left, compare_op, "ANY", right)
            }
            Expr::AllOp { left, compare_op, right } => {
                self.write_quantified(left, compare_op, "ALL", right)
            }
            Expr::Exists { subquery, negated } => {
                let test = Test.with(format!("(EXISTS {})", self.write_subquery(subquery)?));
                Some(self.negate_if(*negated, test))
            }
            Expr::In { expr, target: InTarget::Subquery(subquery), negated, global: false } => {
                let test = self.write_membership(expr, "=", "IN", subquery)?;
                Some(self.negate_if(*negated, test))
            }
            _ => self.write_syntax_call(expr),
        }
    }

    pub(super) fn write_condition(&mut self, expr: &Expr) -> Option<ExpressionText> {
        self.write_assigned(expr, PgType::BOOL)
    }

    fn write_suffix(&mut self, expr: &Expr, target: PgType, words: &str) -> Option<ExpressionText> {
        let value = self.write_assigned(expr, target)?;
        Some(self.operation(Test, format!("{} {words}", self.operand(value, Test, true))))
    }

    fn negate_if(&self, is_negated: bool, value: ExpressionText) -> ExpressionText {
        match is_negated {
            true => self.operation(Not, format!("NOT {}", self.operand(value, Not, true))),
            false => value,
        }
    }

    fn write_cast(&mut self, expr: &Expr, target: PgType) -> Option<ExpressionText> {
        let base = self.binder.base_type(target);
        if let Some(literal) = untyped_literal(expr) {
            return Some(match base == target {
                true => self.write_literal(literal, target)?,
                false => {
                    let value = self.write_literal(literal, PgType::of(base.oid))?;
                    self.convert(value, base, target)
                }
            });
        }
        if let (Expr::Array(array), Some(element)) =
            (without_brackets(expr), catalog().element_of(target).filter(|_| base == target))
        {
            let element = element.with_modifier(target.modifier);
            let texts = array.elem.iter().map(|own| self.write_cast(own, element));
            let texts = join(texts, ", ")?;
            return self.enclose_elements(&array.elem, &texts, element);
        }
        let (value, own) = (self.write(expr)?, self.declared_type_of(expr)?);
        let is_number = value.shape == Atom
            && matches!(without_brackets(expr), Expr::Value(_) | Expr::UnaryOp { .. });
        Some(match own == target {
            true => value,
            // A constant takes the modifier itself.
            false if is_number && own.oid == target.oid => self.label_constant(value, target),
            false => self.convert(value, own, target),
        })
    }

    fn label_constant(&self, value: ExpressionText, target: PgType) -> ExpressionText {
        let digits = value.text.split_once("::").map_or(value.text.as_str(), |(digits, _)| digits);
        Atom.with(format!("{digits}::{}", self.type_name(target)))
    }

    fn convert(&self, value: ExpressionText, from: PgType, to: PgType) -> ExpressionText {
        let is_call =
            matches!(cast_method(from, to, CastContext::Explicit), Some(CastMethod::Function(_)));
        let shape = match is_call {
            true => ExpressionShape::CastByCall,
            false if value.shape.is_clear_in(Other, true) => Atom,
            false => Other,
        };
        let value = self.unless_pretty(self.operand(value, Other, true));
        shape.with(format!("{value}::{}", self.type_name(to)))
    }

    fn type_name(&self, pg_type: PgType) -> String {
        // In a cast, `character` would mean one character.
        match catalog().element_of(pg_type) {
            Some(PgType::BPCHAR) => "bpchar[]".to_owned(),
            _ if pg_type == PgType::BIT => "\"bit\"".to_owned(),
            _ if pg_type == PgType::BPCHAR => "bpchar".to_owned(),
            _ => (self.names.of_type)(pg_type),
        }
    }

    fn write_literal(&mut self, literal: &Value, target: PgType) -> Option<ExpressionText> {
        match literal {
            Value::Null if is_pseudo(target) => Some(Atom.with("NULL".to_owned())),
            Value::Null => Some(Atom.with(format!("NULL::{}", self.type_name(target)))),
            Value::SingleQuotedByteStringLiteral(digits) if target == PgType::BIT => {
                self.write_constant(digits, target)
            }
            _ => self.write_constant(text_of(literal)?, target),
        }
    }

    fn write_constant(&mut self, written: &str, target: PgType) -> Option<ExpressionText> {
        let text = match target {
            PgType::REGCLASS if written.parse::<u32>().is_ok() => return None,
            PgType::REGCLASS => {
                let (schema, name) = regclass(written).ok()?;
                self.relation_name(schema.as_deref(), &name)
            }
            _ if target.enum_id().is_some() || is_pseudo(target) => written.to_owned(),
            _ if target.oid == PgType::INTERVAL.oid => self.output_text(written, target)?,
            _ => self.output_text(written, PgType::of(target.oid))?,
        };
        let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
        let quoted = standard_literal(&text);
        Some(Atom.with(match target {
            PgType::BOOL => (text == "t").to_string(),
            PgType::INT4 if is_unsigned => text,
            PgType::NUMERIC if is_unsigned && text.contains('.') => text,
            _ if is_pseudo(target) => quoted,
            _ if target.oid == PgType::NUMERIC.oid && is_unsigned && text.contains('.') => {
                format!("{text}::{}", self.type_name(target))
            }
            _ => format!("{quoted}::{}", self.type_name(target)),
        }))
    }

    /// Returns the text of a literal as a query would return it.
    fn output_text(&mut self, written: &str, target: PgType) -> Option<String> {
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
    ) -> Option<ExpressionText> {
        if operator == UnaryOperator::Not {
            let value = self.write_condition(operand)?;
            return Some(self.negate_if(true, value));
        }
        if let (UnaryOperator::Minus, Expr::Value(literal)) = (operator, without_brackets(operand))
            && let Value::Number(digits, _) = &literal.value
        {
            return self.write_constant(&format!("-{digits}"), result);
        }
        let (entry, call) =
            resolve_operator(&operator.to_string(), None, self.type_of(operand)?).ok()?;
        let value = self.write_as(operand, *call.arguments.first()?)?;
        let shape = ExpressionShape::Operator(None);
        Some(self.operation(shape, format!("{} {}", entry.name, self.operand(value, shape, true))))
    }

    fn write_logic(
        &mut self,
        mut rest: &Expr,
        connective: &BinaryOperator,
    ) -> Option<ExpressionText> {
        let mut operands = Vec::new();
        while let Expr::BinaryOp { left, op, right } = without_brackets(rest)
            && op == connective
        {
            operands.push(&**right);
            rest = left;
        }
        operands.push(rest);
        let shape = if *connective == BinaryOperator::And { And } else { Or };
        let mut texts = Vec::new();
        for operand in operands.into_iter().rev() {
            let value = self.write_condition(operand)?;
            texts.push(self.operand(value, shape, true));
        }
        Some(self.operation(shape, texts.join(&format!(" {connective} "))))
    }

    fn write_operator(&mut self, left: &Expr, name: &str, right: &Expr) -> Option<ExpressionText> {
        let shape = ExpressionShape::of_operator(name);
        let [left, right] = self.write_operands(left, name, right, shape)?;
        Some(self.operation(shape, format!("{left} {name} {right}")))
    }

    fn write_operands(
        &mut self,
        left: &Expr,
        name: &str,
        right: &Expr,
        outer: ExpressionShape,
    ) -> Option<[String; 2]> {
        let [first, second] = operand_types(self.type_of(left)?, name, self.type_of(right)?)?;
        let (left, right) = (self.write_as(left, first)?, self.write_as(right, second)?);
        Some([self.operand(left, outer, true), self.operand(right, outer, false)])
    }

    fn write_quantified(
        &mut self,
        left: &Expr,
        operator: &BinaryOperator,
        word: &str,
        array: &Expr,
    ) -> Option<ExpressionText> {
        let name = operator_name(operator).ok()?;
        if let Expr::Subquery(query) = array {
            let words = if name == "=" && word == "ANY" {
                "IN".to_owned()
            } else {
                format!("{name} {word}")
            };
            return self.write_membership(left, &name, &words, query);
        }
        let element = catalog().element_of(self.type_of(array)?).unwrap_or(PgType::UNKNOWN);
        let [first, second] = operand_types(self.type_of(left)?, &name, element)?;
        let array_type = catalog().array_of(second)?;
        let mut array = self.write_as(array, array_type)?;
        if array.shape == Test {
            // Without a cast, the subquery would stand for its rows.
            let query = self.operand(array, Other, true);
            array = Atom.with(format!("{query}::{}", self.type_name(array_type)));
        }
        let value = self.write_as(left, first)?;
        Some(self.quantify(value, &name, word, array))
    }

    /// Writes the comparison of a value with the rows of a subquery.
    fn write_membership(
        &mut self,
        value: &Expr,
        operator: &str,
        words: &str,
        query: &Query,
    ) -> Option<ExpressionText> {
        let QueryText { text, first_type, .. } =
            self.write_nested(query, OutputTargets::UNNAMED)?;
        let [target, _] = operand_types(self.type_of(value)?, operator, first_type?)?;
        Some(Test.with(format!("({} {words} {text})", self.write_as(value, target)?)))
    }

    fn quantify(
        &self,
        value: ExpressionText,
        operator: &str,
        word: &str,
        array: ExpressionText,
    ) -> ExpressionText {
        let [value, array] = [value, array].map(|own| self.operand(own, Other, true));
        self.operation(Other, format!("{value} {operator} {word} ({array})"))
    }

    fn write_in_list(
        &mut self,
        value: &Expr,
        list: &[Expr],
        is_negated: bool,
    ) -> Option<ExpressionText> {
        let [name, word] = if is_negated { ["<>", "ALL"] } else { ["=", "ANY"] };
        if let [only] = list {
            return self.write_operator(value, name, only);
        }
        // PostgreSQL compares with columns one by one.
        let is_found = |own: &Expr| match self.meaning_of(own) {
            Some(NameMeaning::Column(..)) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        };
        list.iter().all(|item| walk_expressions(item, is_found).is_continue()).then_some(())?;
        let types: Vec<_> =
            [value].into_iter().chain(list).map(|own| self.type_of(own)).collect::<Option<_>>()?;
        let element =
            common_type(&types, "IN").ok().filter(|own| catalog().element_of(*own).is_none())?;
        let [first, second] = operand_types(self.type_of(value)?, name, element)?;
        let mut array = self.write_array(list, element)?;
        if second.oid != element.oid {
            array = self.convert(array, catalog().array_of(element)?, catalog().array_of(second)?);
        }
        let value = self.write_as(value, first)?;
        Some(self.quantify(value, name, word, array))
    }

    fn write_array(&mut self, elements: &[Expr], element: PgType) -> Option<ExpressionText> {
        let texts = join(elements.iter().map(|own| self.write_as(own, element)), ", ")?;
        self.enclose_elements(elements, &texts, element)
    }

    fn enclose_elements(
        &self,
        elements: &[Expr],
        texts: &str,
        element: PgType,
    ) -> Option<ExpressionText> {
        Some(Atom.with(match elements {
            [] => format!("ARRAY[]::{}", self.type_name(catalog().array_of(element)?)),
            [Expr::Array(_), ..] => return None,
            _ => format!("ARRAY[{texts}]"),
        }))
    }

    fn write_element(&mut self, array: &Expr, chain: &[AccessExpr]) -> Option<String> {
        let [AccessExpr::Subscript(Subscript::Index { index })] = chain else { return None };
        catalog().element_of(self.type_of(array)?)?;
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
}

pub(super) fn operand_types(left: PgType, name: &str, right: PgType) -> Option<[PgType; 2]> {
    resolve_operator(name, Some(left), right).ok()?.1.arguments.try_into().ok()
}

/// Returns a quoted literal or NULL.
fn untyped_literal(expr: &Expr) -> Option<&Value> {
    let Expr::Value(literal) = without_brackets(expr) else { return None };
    Some(&literal.value).filter(|value| **value == Value::Null || text_of(value).is_some())
}
