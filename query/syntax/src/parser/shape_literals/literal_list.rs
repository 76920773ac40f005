//! A long list of literals after IN, which becomes one array. Lists of similar lengths then have one shape.
//!
//! ```text
//! id IN (7, 9, …)                      id IN (7, each of $1)           '{"7","9",…}'
//! id IN ('a…'::uuid, 'b…'::uuid, …)    id IN (each of $1::uuid[])      '{"a…","b…",…}'
//! ```
//!
//! A number stays as a sample of the widest type.

use sqlparser::{
    ast::{
        ArrayElemTypeDef, CastKind, DataType, Expr, Ident, InTarget, UnaryOperator, Value,
        ValueWithSpan,
    },
    tokenizer::Location,
};

use super::{MASK, ShapeLiteral, is_ctid, literal_in, read_token};
use crate::pg_types::{catalog::catalog, pg_type::PgType, type_names::named_type};

/// Least length of such a list. Shorter ones have few shapes, and their values need no array.
const ITEMS_MIN: usize = 16;
/// Marks the array in a list. No name in a statement has this character.
const ARRAY_MARK: &str = "\0";
/// The types of numbers, each wider than those before it.
const NUMBER_TYPES: [PgType; 3] = [PgType::INT4, PgType::INT8, PgType::NUMERIC];

/// The part of a list that belongs to the shape.
#[derive(Debug)]
pub(super) struct ListShape {
    /// Start of the last literal.
    pub(super) last: Location,
    /// The type of the widest number, and its position.
    widest: Option<(PgType, usize)>,
    /// Binary logarithm of the length. Long lists may need a plan, which must not slow down the short ones.
    magnitude: u32,
}

impl ListShape {
    /// Returns the text that stands for the list after its mask.
    pub(super) fn mask_end(&self) -> String {
        format!("{}:{}{MASK}", self.widest.map_or(0, |(own, _)| own.oid), self.magnitude)
    }

    /// Returns the items that replace these.
    pub(super) fn items_with(&self, items: &[Expr], mut array: Expr) -> Vec<Expr> {
        if let Some((_, Some(element))) = items.first().map(without_cast) {
            let element = ArrayElemTypeDef::SquareBracket(Box::new(element.clone()), None);
            array = Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(array),
                data_type: DataType::Array(element),
                format: None,
            };
        }
        let sample = self.widest.and_then(|(_, at)| items.get(at)).cloned();
        let array = Expr::Prefixed { prefix: Ident::new(ARRAY_MARK), value: Box::new(array) };
        sample.into_iter().chain([array]).collect()
    }
}

/// Returns the array that stands for the items of a list, and their samples; `None` for a list as a client wrote it.
#[must_use]
pub fn array_in_list(items: &[Expr]) -> Option<(&Expr, &[Expr])> {
    match items.split_last()? {
        (Expr::Prefixed { prefix, value }, samples) if prefix.value == ARRAY_MARK => {
            Some((value.as_ref(), samples))
        }
        _ => None,
    }
}

/// Returns the start of the first literal in a list.
pub(super) fn start_of(items: &[Expr]) -> Option<Location> {
    Some(literal_in(without_cast(items.first()?).0)?.span.start)
}

/// Reads a long list of only numbers, or of only quoted literals with the same cast.
pub(super) fn read_list(expr: &Expr, sql: &str) -> Option<ShapeLiteral> {
    let Expr::In { expr: tested, target: InTarget::List(items), .. } = expr else { return None };
    (items.len() >= ITEMS_MIN && !is_ctid(tested)).then_some(())?;
    let (first, cast) = without_cast(items.first()?);
    cast.is_none_or(is_element_type).then_some(())?;
    let [first, last] = [first, without_cast(items.last()?).0]
        .map(|item| ShapeLiteral::of(item, literal_in(item)?, sql));
    let (first, last) = (first?, last?);
    let (mut text, mut types) = (String::new(), Vec::with_capacity(items.len()));
    for (item, own_cast) in items.iter().map(without_cast) {
        let is_plain =
            matches!(item, Expr::Value(_) | Expr::UnaryOp { op: UnaryOperator::Minus, .. });
        let (value, pg_type) = read_token(item, literal_in(item).filter(|_| is_plain)?)?;
        (own_cast == cast && pg_type.is_some() == first.pg_type.is_some()).then_some(())?;
        text.push_str(if text.is_empty() { "{\"" } else { "\",\"" });
        for character in value.chars() {
            text.extend(matches!(character, '"' | '\\').then_some('\\'));
            text.push(character);
        }
        types.extend(pg_type);
    }
    let widest = NUMBER_TYPES
        .into_iter()
        .rev()
        .find_map(|wanted| Some((wanted, types.iter().position(|own| *own == wanted)?)));
    let list = ListShape { last: last.start, widest, magnitude: items.len().ilog2() };
    (first.bytes.end < last.bytes.start).then(|| ShapeLiteral {
        start: first.start,
        bytes: first.bytes.start..last.bytes.end,
        text: text + "\"}",
        pg_type: None,
        list: Some(list),
    })
}

/// Splits a quoted literal from its cast.
fn without_cast(item: &Expr) -> (&Expr, Option<&DataType>) {
    if let Expr::Cast {
        kind: CastKind::Cast | CastKind::DoubleColon,
        expr,
        data_type,
        format: None,
    } = item
        && let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(_), .. }) =
            expr.as_ref()
    {
        return (expr, Some(data_type));
    }
    (item, None)
}

/// Returns true for a built-in type that is no array.
fn is_element_type(data_type: &DataType) -> bool {
    named_type(data_type).is_ok_and(|own| catalog().array_of(own).is_some())
}
