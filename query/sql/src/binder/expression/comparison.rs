//! Comparisons with several values: IN, BETWEEN, IS DISTINCT FROM and arrays.

use datafusion::common::ScalarValue;
use sqlparser::ast::{BinaryOperator, Expr};

use super::{
    cast::title,
    operator::{logic, negate_if, operator_name},
};
use crate::{
    Error,
    binder::{
        Binder,
        operand::{Bound, Operand, PointTo as _, first_start},
        tree::{Comparison, ProcedureRef, ScalarKind},
    },
    parser::array_in_list,
    pg_types::{
        catalog::{CastContext, ResolvedCall, catalog, common_type, resolve_operator},
        pg_type::{Oid, PgType},
        range::RangeType,
    },
};

/// The type `aclitem[]`.
const ACL_ARRAY: PgType = PgType::of(1034);
/// Types with values of one order: each can be converted to those after it without changing comparisons.
const WIDENING: [&[Oid]; 4] = [
    &[PgType::INT2.oid, PgType::INT4.oid, PgType::INT8.oid],
    &[PgType::FLOAT4.oid, PgType::FLOAT8.oid],
    &[PgType::DATE.oid, PgType::TIMESTAMP.oid, PgType::TIMESTAMPTZ.oid],
    &[PgType::NAME.oid, PgType::TEXT.oid],
];
/// Other types that are compared by their Arrow values or by keys.
const ORDERED: &[Oid] = &[
    PgType::BOOL.oid,
    PgType::BYTEA.oid,
    PgType::CHAR.oid,
    PgType::OID.oid,
    PgType::REGPROC.oid,
    PgType::REGCLASS.oid,
    PgType::REGTYPE.oid,
    PgType::VARCHAR.oid,
    PgType::BPCHAR.oid,
    PgType::TIME.oid,
    PgType::TIMETZ.oid,
    PgType::INTERVAL.oid,
    PgType::NUMERIC.oid,
    PgType::BIT.oid,
    PgType::VARBIT.oid,
    PgType::UUID.oid,
    PgType::JSONB.oid,
    PgType::RECORD.oid,
    PgType::UNKNOWN.oid,
    // `cidr` and `inet`.
    650,
    869,
    PgType::LSN.oid,
    PgType::REGOPER.oid,
    PgType::REGOPERATOR.oid,
    // `pg_node_tree`, `regprocedure`, `regnamespace` and `regrole`.
    194,
    2202,
    4089,
    4096,
];

/// Returns true if DataFusion can compare values of a type, directly or by keys.
pub(in crate::binder) fn is_ordered(pg_type: PgType) -> bool {
    ORDERED.contains(&pg_type.oid)
        || pg_type.enum_id().is_some()
        || RangeType::of(pg_type).is_some()
        || WIDENING.iter().any(|types| types.contains(&pg_type.oid))
        || catalog().element_of(pg_type).is_some_and(is_ordered)
}

/// Returns the type in which the operands of a comparison are compared; `None` if only the function of the operator can
/// compare them.
pub(super) fn compared_type(call: &ResolvedCall) -> Option<PgType> {
    let [left, right] = call.arguments.as_slice() else { return None };
    if left.oid == right.oid {
        return is_ordered(*left).then_some(PgType::of(left.oid));
    }
    let widening = WIDENING.iter().find_map(|types| {
        let at = |oid| types.iter().position(|other| *other == oid);
        types.get(at(left.oid)?.max(at(right.oid)?))
    });
    widening.map(|oid| PgType::of(*oid))
}

impl Binder<'_> {
    /// Binds `expr IN (list)`.
    pub(super) fn bind_in_list(
        &mut self,
        expr: &Expr,
        list: &[Expr],
        negated: bool,
    ) -> Bound<Operand> {
        let value = self.bind(expr)?;
        if let Some((array, samples)) = array_in_list(list) {
            return Ok(negate_if(negated, self.compare_with_listed(value, array, samples)?));
        }
        let mut constants = Vec::new();
        let mut others = Vec::new();
        for item in list {
            let item = self.bind(item)?;
            let reads_rows = item.scalar.any(&mut |part| {
                matches!(part.kind, ScalarKind::Column(_) | ScalarKind::Subquery(_))
            });
            let is_constant = item.field_starts.is_none() && !reads_rows;
            if is_constant { constants.push(item) } else { others.push(item) }
        }
        let mut tests = Vec::with_capacity(others.len() + 1);
        if constants.len() > 1 && value.field_starts.is_none() {
            let types = [&value].into_iter().chain(&constants).map(Operand::pg_type);
            let types: Vec<PgType> = types.collect();
            match common_type(&types, "IN") {
                Ok(common) if common.oid != PgType::RECORD.oid => {
                    let value = self.copy(&value);
                    tests.push(self.compare_with_list(value, constants, common)?);
                }
                _ => others.extend(constants),
            }
        } else {
            others.extend(constants);
        }
        for item in others {
            let value = self.copy(&value);
            let test = self.operate_as("=", "in", value, item)?;
            tests.push(self.clause_argument(test, PgType::BOOL, "IN")?);
        }
        Ok(negate_if(negated, logic(tests, false)))
    }

    /// Tests if a value equals one of several constants.
    fn compare_with_list(
        &mut self,
        value: Operand,
        list: Vec<Operand>,
        common: PgType,
    ) -> Bound<Operand> {
        let start = first_start([&value]);
        let place = first_start(&list);
        let list = list.into_iter().map(|item| self.cast(item, common, CastContext::Implicit));
        let list = list.collect::<Bound<Vec<_>>>()?;
        let resolved = resolve_operator("=", Some(value.pg_type()), common);
        let (_, call) = resolved.at_operator("in", place)?;
        let Some(compared) = compared_type(&call) else {
            let tests = list.into_iter().map(|item| {
                let value = self.copy(&value);
                self.operate_as("=", "in", value, item)
            });
            return Ok(logic(tests.collect::<Bound<_>>()?, false));
        };
        let value = self.cast(value, compared, CastContext::Implicit)?;
        let list = list
            .into_iter()
            .map(|item| Ok(self.cast(item, compared, CastContext::Implicit)?.scalar));
        let list = list.collect::<Bound<_>>()?;
        Ok(Operand::boolean(ScalarKind::InList(value.scalar.into(), list), start))
    }

    /// Like [`Self::compare_with_list`], for an array that stands for constants of the types of the samples.
    fn compare_with_listed(
        &mut self,
        value: Operand,
        array: &Expr,
        samples: &[Expr],
    ) -> Bound<Operand> {
        let mut array = self.bind(array)?;
        let place = array.start;
        let element = catalog().element_of(array.pg_type()).unwrap_or(PgType::UNKNOWN);
        let mut types = vec![value.pg_type(), element];
        for sample in samples {
            types.push(self.bind(sample)?.pg_type());
        }
        let common = common_type(&types, "IN").at_operator("in", place)?;
        let resolved = resolve_operator("=", Some(value.pg_type()), common);
        let (_, call) = resolved.at_operator("in", place)?;
        let compared = compared_type(&call);
        for element in [common].into_iter().chain(compared) {
            let target = catalog().array_of(element).ok_or_else(|| Error::unsupported("this list"));
            array = self.cast(array, target.at_operator("in", place)?, CastContext::Implicit)?;
        }
        let value = match compared {
            Some(compared) => self.cast(value, compared, CastContext::Implicit)?,
            None => value,
        };
        self.compare_with_array("=", value, array, false)
    }

    /// Binds `expr BETWEEN low AND high`. For BETWEEN SYMMETRIC, `low` has a prefix.
    pub(super) fn bind_between(
        &mut self,
        expr: &Expr,
        low: &Expr,
        high: &Expr,
        negated: bool,
    ) -> Bound<Operand> {
        let (low, is_symmetric) = match low {
            Expr::Prefixed { prefix, value } if prefix.value.eq_ignore_ascii_case("symmetric") => {
                (value.as_ref(), true)
            }
            _ => (low, false),
        };
        let value = self.bind(expr)?;
        let (low, high) = (self.bind(low)?, self.bind(high)?);
        if !is_symmetric {
            return self.test_range(value, low, high, negated);
        }
        let (value_copy, low_copy, high_copy) =
            (self.copy(&value), self.copy(&low), self.copy(&high));
        let one = self.test_range(value, low, high, negated)?;
        let other = self.test_range(value_copy, high_copy, low_copy, negated)?;
        Ok(logic(vec![one, other], negated))
    }

    fn test_range(
        &mut self,
        value: Operand,
        low: Operand,
        high: Operand,
        negated: bool,
    ) -> Bound<Operand> {
        let (above, below) = if negated { ("<", ">") } else { (">=", "<=") };
        let value_copy = self.copy(&value);
        let above = self.operate_as(above, "between", value, low)?;
        let below = self.operate_as(below, "between", value_copy, high)?;
        Ok(logic(vec![above, below], !negated))
    }

    /// Binds `left IS DISTINCT FROM right`, or with NOT.
    pub(super) fn bind_distinct_test(
        &mut self,
        left: &Expr,
        right: &Expr,
        is_same: bool,
    ) -> Bound<Operand> {
        let (left, right) = (self.bind(left)?, self.bind(right)?);
        Ok(negate_if(is_same, self.test_distinct(left, right)?))
    }

    fn test_distinct(&mut self, left: Operand, right: Operand) -> Bound<Operand> {
        let is_null = |operand: &Operand| {
            matches!(&operand.scalar.kind, ScalarKind::Constant(ScalarValue::Null))
        };
        if is_null(&right) || is_null(&left) {
            let other = if is_null(&right) { left } else { right };
            let mut other = self.known(other)?;
            // The test of a record would be that of its fields.
            if other.pg_type().oid == PgType::RECORD.oid {
                other = self.cast(other, PgType::TEXT, CastContext::Explicit)?;
            }
            let start = other.start;
            return Ok(Operand::boolean(ScalarKind::IsNotNull(Box::new(other.scalar)), start));
        }
        let start = right.start;
        if left.field_starts.is_some() && right.field_starts.is_some() {
            let (left, right) = (left.into_fields(), right.into_fields());
            if left.len() != right.len() {
                let error = Error::of("42601", "unequal number of entries in row expressions");
                return Err(error).at_operator("is", start);
            }
            let pairs = left.into_iter().zip(right);
            let tests = pairs.map(|(left, right)| self.test_distinct(left, right));
            return Ok(logic(tests.collect::<Bound<_>>()?, false));
        }
        // Privileges have no order, but equal ones have the same text.
        if left.pg_type() == ACL_ARRAY && right.pg_type() == ACL_ARRAY {
            let left = self.cast(left, PgType::TEXT_ARRAY, CastContext::Explicit)?;
            let right = self.cast(right, PgType::TEXT_ARRAY, CastContext::Explicit)?;
            return self.test_distinct(left, right);
        }
        let resolved = resolve_operator("=", Some(left.pg_type()), right.pg_type());
        let (_, call) = resolved.at_operator("is", start)?;
        let Some(compared) = compared_type(&call) else {
            let message = format_args!("IS DISTINCT FROM for type {}", title(left.pg_type()));
            return Err(Error::unsupported(message)).at_operator("is", start);
        };
        let start = first_start([&left, &right]);
        let (left, right) = self.cast_compared(&call, compared, left, right)?;
        let kind = ScalarKind::Compare(Comparison::Distinct, left.into(), right.into());
        Ok(Operand::boolean(kind, start))
    }

    /// Binds `left operator ANY (right)`, or ALL, for a subquery or an array.
    pub(super) fn bind_any(
        &mut self,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
        all: bool,
    ) -> Bound<Operand> {
        let name = operator_name(op)?;
        match right {
            Expr::Subquery(query) => self.bind_quantified(left, (&name, &name), query, all),
            _ => {
                let (left, right) = (self.bind(left)?, self.bind(right)?);
                self.compare_with_array(&name, left, right, all)
            }
        }
    }

    /// Compares a value with the elements of an array.
    pub(super) fn compare_with_array(
        &mut self,
        name: &str,
        value: Operand,
        array: Operand,
        all: bool,
    ) -> Bound<Operand> {
        let place = array.start;
        let refused =
            |message| Err::<Operand, _>(Error::of("42809", message)).at_operator(name, place);
        let element = match array.is_unknown() {
            true => PgType::UNKNOWN,
            false => match catalog().element_of(PgType::of(array.pg_type().oid)) {
                Some(element) => element,
                None => return refused("op ANY/ALL (array) requires array on right side"),
            },
        };
        let resolved = resolve_operator(name, Some(value.pg_type()), element);
        let (_, call) = resolved.at_operator(name, place)?;
        if call.result != PgType::BOOL {
            return refused("op ANY/ALL (array) requires operator to yield boolean");
        }
        let [value_type, element] = call.arguments.as_slice() else {
            return refused("op ANY/ALL (array) requires an operator with two operands");
        };
        let Some(array_type) = catalog().array_of(*element) else {
            let message = format!("could not find array type for data type {}", title(*element));
            return Err(Error::of("42704", message)).at_operator(name, place);
        };
        let start = first_start([&value, &array]);
        let value = self.cast(value, *value_type, CastContext::Implicit)?.scalar;
        let array = self.cast(array, array_type, CastContext::Implicit)?.scalar;
        let kind = ScalarKind::AnyElement {
            value: Box::new(value),
            array: Box::new(array),
            operator: ProcedureRef(call.procedure),
            all,
        };
        Ok(Operand::boolean(kind, start))
    }
}
