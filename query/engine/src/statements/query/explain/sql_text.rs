//! Writes the expressions of a physical plan as SQL, without the conversions and arguments that the planner added.

use std::{fmt, sync::Arc};

use arrow::{
    compute::SortOptions,
    datatypes::{DataType, Field},
};
use datafusion::{
    common::ScalarValue,
    logical_expr::{Operator, ScalarUDF},
    physical_expr::{
        PhysicalExpr, PhysicalSortExpr, ScalarFunctionExpr,
        expressions::{
            BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr,
            LikeExpr, Literal, NegativeExpr, NotExpr, TryCastExpr,
        },
    },
};
use hypertide_proto::schema::EnumLabel;
use hypertide_sql::{
    functions::{KERNEL_PREFIX, find_function, fold_calls, quote_identifier, quote_literal},
    pg_types::{
        catalog::{catalog, format_type},
        numeric::Numeric,
        pg_type::PgType,
        text_output::{TextStyle, write_text},
    },
};

/// Length in bytes at which an expression is cut. Each use of a computed column repeats its text.
const TEXT_BYTES_MAX: usize = 1000;
/// Kernels that change only the representation of their first argument.
const HIDDEN_KERNELS: &str = "array_key bpchar_key enum_in enum_out float_key interval_key jsonb_key \
    network_key record_key relabel timetz_key unify_nans";

/// An expression as SQL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SqlText {
    text: String,
    binding: BindingStrength,
    keys: Option<ComparisonKeys>,
}

/// The keys that a plan has in place of an expression's values, and of the constants that it is compared with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ComparisonKeys {
    Numeric,
    Enum(Arc<[EnumLabel]>),
}

/// Precedence of the outermost operator of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BindingStrength {
    Or,
    And,
    Test,
    Operator,
    Operand,
}

impl SqlText {
    fn new(mut text: String, binding: BindingStrength) -> Self {
        if text.len() > TEXT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            text.push_str("...");
        }
        Self { text, binding, keys: None }
    }

    pub(super) fn with_keys(self, keys: Option<ComparisonKeys>) -> Self {
        Self { keys, ..self }
    }

    /// Writes the value of a constant key that this expression is compared with.
    pub(super) fn decode_key(&self, key: &ScalarValue) -> Option<Self> {
        match (self.keys.as_ref()?, key) {
            (ComparisonKeys::Numeric, ScalarValue::Binary(Some(key))) => {
                Some(Self::operand(Numeric::from_key(key)?.to_string()))
            }
            (ComparisonKeys::Enum(labels), ScalarValue::Utf8(Some(key))) => {
                let label = labels.iter().find(|label| label.key == *key)?;
                Some(Self::operand(quote_literal(&label.text)))
            }
            _ => None,
        }
    }

    /// Takes a text that never needs parentheses.
    pub(super) fn operand(text: impl Into<String>) -> Self {
        Self::new(text.into(), BindingStrength::Operand)
    }

    /// Returns the text as the operand of an operator.
    fn within(&self, outer: BindingStrength) -> String {
        match self.binding > outer || (self.binding == outer && outer <= BindingStrength::And) {
            true => self.text.clone(),
            false => format!("({self})"),
        }
    }

    pub(super) fn binary(&self, operator: &str, right: &Self) -> Self {
        let binding = match operator {
            "OR" => BindingStrength::Or,
            "AND" => BindingStrength::And,
            "=" | "<>" | "<" | "<=" | ">" | ">=" => BindingStrength::Test,
            words if words.starts_with(char::is_alphabetic) => BindingStrength::Test,
            _ => BindingStrength::Operator,
        };
        Self::new(format!("{} {operator} {}", self.within(binding), right.within(binding)), binding)
    }

    pub(super) fn is(&self, predicate: &str) -> Self {
        self.binary("IS", &Self::operand(predicate))
    }

    pub(super) fn among(&self, operator: &str, list: &[Self]) -> Self {
        self.binary(operator, &Self::operand(format!("({})", join_texts(list))))
    }

    fn prefixed(&self, operator: &str, binding: BindingStrength) -> Self {
        Self::new(format!("{operator}{}", self.within(binding)), binding)
    }

    fn cast(&self, target: &str) -> Self {
        Self::operand(format!("{}::{target}", self.within(BindingStrength::Operator)))
    }

    pub(super) fn constant(value: &ScalarValue, style: TextStyle) -> Self {
        if let Some(words) = spell_interval(value) {
            return Self::operand(words);
        }
        let mut bytes = Vec::new();
        Self::operand(match (value, value.to_array()) {
            (ScalarValue::Boolean(Some(truth)), _) => truth.to_string(),
            (_, Err(_)) => value.to_string(),
            (_, Ok(array)) if value.is_null() || !write_text(&array, 0, style, &mut bytes) => {
                "NULL".to_owned()
            }
            _ if value.data_type().is_numeric() || matches!(value, ScalarValue::LargeBinary(_)) => {
                String::from_utf8_lossy(&bytes).into_owned()
            }
            _ => quote_literal(&String::from_utf8_lossy(&bytes)),
        })
    }

    /// Adds `AS name`, unless PostgreSQL would give that name to the expression.
    pub(super) fn with_alias(&self, name: &str) -> String {
        let quoted = quote_identifier(name);
        let is_implied = name == "?column?"
            || self.text.rsplit('.').next() == Some(&*quoted)
            || self.text.strip_prefix(name).is_some_and(|rest| rest.starts_with('('));
        if is_implied { self.text.clone() } else { format!("{self} AS {quoted}") }
    }
}

impl fmt::Display for SqlText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Writes an interval of whole hours, minutes or seconds as people type it.
fn spell_interval(value: &ScalarValue) -> Option<String> {
    let ScalarValue::IntervalMonthDayNano(Some(span)) = value else { return None };
    let units =
        [("hour", 3_600_000_000_000), ("minute", 60_000_000_000), ("second", 1_000_000_000)];
    let (unit, nanos) = units.into_iter().find(|(_, nanos)| span.nanoseconds % nanos == 0)?;
    let count = span.nanoseconds / nanos;
    let plural = if count == 1 { "" } else { "s" };
    (span.months == 0 && span.days == 0).then(|| format!("'{count} {unit}{plural}'"))
}

pub(super) fn join_texts(texts: &[impl ToString]) -> String {
    texts.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The columns that the expressions of an operator read.
#[derive(Clone, Copy)]
pub(super) struct InputColumns<'a> {
    pub(super) columns: &'a [SqlText],
    pub(super) style: TextStyle,
}

impl InputColumns<'_> {
    pub(super) fn print(self, expr: &Arc<dyn PhysicalExpr>) -> SqlText {
        if let Some(column) = expr.downcast_ref::<Column>() {
            let known = self.columns.get(column.index()).cloned();
            return known.unwrap_or_else(|| SqlText::operand(column.name()));
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            return SqlText::constant(literal.value(), self.style);
        }
        if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            return self.print_case(case);
        }
        let mut operands = self.print_all(expr.children());
        if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            return fold_calls(call.fun(), operands, &print_call);
        }
        if let Some(compared) = operands.iter().find(|text| text.keys.is_some()).cloned() {
            for (text, child) in operands.iter_mut().zip(expr.children()) {
                if let Some(literal) = child.downcast_ref::<Literal>()
                    && let Some(value) = compared.decode_key(literal.value())
                {
                    *text = value;
                }
            }
        }
        print_operator(expr, &operands).unwrap_or_else(|| SqlText::operand(expr.to_string()))
    }

    pub(super) fn print_all<'e>(
        self,
        exprs: impl IntoIterator<Item = &'e Arc<dyn PhysicalExpr>>,
    ) -> Vec<SqlText> {
        exprs.into_iter().map(|expr| self.print(expr)).collect()
    }

    pub(super) fn print_order(self, keys: &[PhysicalSortExpr]) -> Vec<String> {
        keys.iter().map(|key| print_sort_key(&self.print(&key.expr), key.options)).collect()
    }

    fn print_case(self, case: &CaseExpr) -> SqlText {
        let mut parts: Vec<_> =
            case.expr().iter().map(|value| self.print(value).to_string()).collect();
        for (condition, result) in case.when_then_expr() {
            parts.push(format!("WHEN {} THEN {}", self.print(condition), self.print(result)));
        }
        parts.extend(case.else_expr().map(|result| format!("ELSE {}", self.print(result))));
        SqlText::operand(format!("CASE {} END", parts.join(" ")))
    }
}

fn print_sort_key(key: &SqlText, options: SortOptions) -> String {
    let direction = match (options.descending, options.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    };
    format!("{key}{direction}")
}

/// Writes one of DataFusion's own operators.
fn print_operator(expr: &Arc<dyn PhysicalExpr>, operands: &[SqlText]) -> Option<SqlText> {
    let (first, rest) = operands.split_first()?;
    Some(if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
        match binary.op() {
            Operator::NotEq => first.binary("<>", rest.first()?),
            other => first.binary(&other.to_string(), rest.first()?),
        }
    } else if let Some(list) = expr.downcast_ref::<InListExpr>() {
        first.among(if list.negated() { "NOT IN" } else { "IN" }, rest)
    } else if let Some(like) = expr.downcast_ref::<LikeExpr>() {
        let not = if like.negated() { "NOT " } else { "" };
        let word = if like.case_insensitive() { "ILIKE" } else { "LIKE" };
        first.binary(&format!("{not}{word}"), rest.first()?)
    } else if expr.is::<IsNullExpr>() {
        first.is("NULL")
    } else if expr.is::<IsNotNullExpr>() {
        first.is("NOT NULL")
    } else if expr.is::<NotExpr>() {
        first.prefixed("NOT ", BindingStrength::Test)
    } else if expr.is::<NegativeExpr>() {
        first.prefixed("-", BindingStrength::Operator)
    } else if expr.is::<CastExpr>() || expr.is::<TryCastExpr>() || rest.is_empty() {
        // DataFusion's casts only widen a value, and the expressions of `planner::rules` only wrap one.
        first.clone()
    } else {
        return None;
    })
}

fn print_call(function: &ScalarUDF, mut arguments: Vec<SqlText>) -> SqlText {
    let name = function.name();
    let Some(kernel) = name.strip_prefix(KERNEL_PREFIX).and_then(find_function) else {
        return SqlText::operand(format!("{name}({})", join_texts(&arguments)));
    };
    let added = [kernel.zoned, kernel.takes_now, kernel.typed].map(usize::from).iter().sum();
    arguments.truncate(arguments.len().saturating_sub(added));
    let result = function.return_type(&[]).expect("a kernel knows its type");
    print_internal_call(kernel.name, &arguments, result)
        .or_else(|| print_catalog_call(kernel.name, &arguments))
        .unwrap_or_else(|| SqlText::operand(format!("{}({})", kernel.name, join_texts(&arguments))))
}

/// Writes a kernel that the planner calls for a form of SQL's syntax, or to finish an aggregate.
fn print_internal_call(kernel: &str, arguments: &[SqlText], result: DataType) -> Option<SqlText> {
    let finish = |name: &str, part: &SqlText| {
        Some(SqlText::operand(format!("{name}({}", part.text.split_once('(')?.1)))
    };
    let statistic = kernel.strip_prefix("float8_").or(kernel.strip_prefix("numeric_"));
    let statistic = statistic.filter(|name| {
        ["stddev_", "var_", "covar_", "regr_", "corr"].iter().any(|start| name.starts_with(start))
    });
    Some(match (kernel, arguments) {
        ("numeric_key", [value]) => value.clone().with_keys(Some(ComparisonKeys::Numeric)),
        (_, [value, ..]) if HIDDEN_KERNELS.split(' ').any(|name| name == kernel) => {
            value.clone().with_keys(None)
        }
        ("average" | "average_float8" | "average_interval", [sum, _]) => finish("avg", sum)?,
        ("any_element" | "all_elements", [value, array, operator, ..]) => {
            let word = if kernel == "any_element" { "ANY" } else { "ALL" };
            let elements = SqlText::operand(format!("{word} ({array})"));
            print_catalog_call(operator.text.trim_matches('\''), &[value.clone(), elements])?
        }
        ("joined_values", _) => {
            SqlText::operand(format!("array_to_string({})", join_texts(arguments)))
        }
        ("sort_key", [directions, keys @ ..]) => {
            let keys = keys.iter().zip(directions.text.chars().skip(1)).map(|(key, letter)| {
                let descending = letter.eq_ignore_ascii_case(&'d');
                print_sort_key(key, SortOptions::new(descending, letter.is_uppercase()))
            });
            SqlText::operand(join_texts(&keys.collect::<Vec<_>>()))
        }
        ("percentile_cont_of_values" | "percentile_disc_of_values" | "mode_of_values", _) => {
            let name = kernel.trim_end_matches("_of_values");
            SqlText::operand(format!("{name}({})", join_texts(arguments)))
        }
        ("to_text" | "array_in" | "numeric", [value, ..]) => {
            value.cast(&format_type(PgType::of_arrow_field(&Field::new("", result, true))))
        }
        ("array", _) => SqlText::operand(format!("ARRAY[{}]", join_texts(arguments))),
        ("array_element", [array, at]) => {
            SqlText::operand(format!("{}[{at}]", array.within(BindingStrength::Operator)))
        }
        (_, [sums] | [_, sums, _]) => finish(statistic?, sums)?,
        _ => return None,
    })
}

/// Writes a kernel as the operator, cast or function of PostgreSQL that it computes.
fn print_catalog_call(kernel: &str, arguments: &[SqlText]) -> Option<SqlText> {
    let operator = catalog().all_operators().iter().find(|entry| entry.procedure.kernel == kernel);
    match (operator.map(|entry| entry.name), arguments) {
        (Some("-"), [value]) => return Some(value.prefixed("-", BindingStrength::Operator)),
        (Some(name), [left, right]) => {
            let name = match name {
                "~~" => "LIKE",
                "~~*" => "ILIKE",
                "!~~" => "NOT LIKE",
                "!~~*" => "NOT ILIKE",
                other => other,
            };
            return Some(left.binary(name, right));
        }
        _ => {}
    }
    let input_of = catalog().types().iter().find(|entry| entry.input == kernel);
    if let Some((target, text)) = input_of.zip(arguments.first()) {
        return Some(text.cast(target.title));
    }
    let procedures = catalog()
        .all_procedures()
        .iter()
        .chain(catalog().extension_function(kernel).into_iter().flat_map(|own| &own.forms))
        .filter(|entry| entry.kernel == kernel);
    let name =
        procedures.map(|entry| entry.name).min_by_key(|name| (*name == kernel, name.len()))?;
    Some(match (catalog().type_named(name), arguments) {
        (Some(target), [value]) => value.cast(target.title),
        _ => SqlText::operand(format!("{name}({})", join_texts(arguments))),
    })
}

/// Returns the name in SQL of an aggregate or window function of a plan.
pub(super) fn name_aggregate(name: &str) -> &str {
    match name.trim_start_matches(KERNEL_PREFIX) {
        sum if sum.starts_with("sum_") => "sum",
        "min_numeric" => "min",
        "max_numeric" => "max",
        "collect" | "collect_distinct" => "array_agg",
        "float8_accum" | "float8_regr_accum" => "sums_of_squares",
        other => other,
    }
}
