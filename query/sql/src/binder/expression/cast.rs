//! Casts, and conversions to the type that a place wants.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use sqlparser::{
    ast::{CastKind, DataType as SqlType, Expr, Function, Ident, Spanned as _},
    tokenizer::Location,
};

use super::array::vector::plain_array_type;
use crate::{
    Error,
    binder::{
        Binder,
        names::without_brackets,
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _, null_of},
        schema::SessionFunction,
        tree::{Cast, ProcedureRef, Scalar, ScalarKind},
    },
    parser::fold,
    pg_types::{
        catalog::{
            CastContext, CastMethod, INTERVAL_FULL_PRECISION, cast_method, catalog, common_type,
            format_type, length_cast,
        },
        numeric::Numeric,
        pg_type::PgType,
    },
};

/// Types whose values name objects of the database: `regproc`, `regprocedure`, `regclass`, `regtype`, `regrole` and `regnamespace`.
/// Only the session knows these names.
pub(super) const NAMES_OF_OBJECTS: [u32; 6] = [24, 2202, 2205, 2206, 4096, 4089];
/// Names of the collation by bytes, which is the only one.
const COLLATIONS: [&str; 4] = ["C", "POSIX", "default", "ucs_basic"];

impl Binder<'_> {
    /// Binds `expr::type` and `CAST(expr AS type)`.
    pub(super) fn bind_cast(
        &mut self,
        kind: &CastKind,
        expr: &Expr,
        data_type: &SqlType,
    ) -> Bound<Operand> {
        let target = match self.find_type(data_type) {
            Ok(target) => target,
            Err(error) => match self.find_row_type(data_type) {
                Some(fields) => return self.bind_row_cast(expr, &fields),
                None => return Err(error).at(type_start(data_type)),
            },
        };
        // The elements of ARRAY[...] take the type of the cast, so that they need not agree with each other.
        let operand = match without_brackets(expr) {
            Expr::Array(array) => {
                self.bind_array(array, catalog().element_of(self.base_type(target)))?
            }
            _ => self.bind(expr)?,
        };
        let source = operand.pg_type();
        if let Some(converted) = self.convert(operand, target, CastContext::Explicit)? {
            let is_declared = self.domain_of(&converted.scalar) == Some(target);
            return Ok(if is_declared { converted } else { self.without_domain(converted) });
        }
        let (error, span) = (no_cast(source, target), expr.span());
        match kind {
            CastKind::DoubleColon => Err(BindError::at_cast(count_casts(expr), span.end, error)),
            _ => Err(error).at_operator("cast", span.start),
        }
    }

    /// Converts a value, or fails because no cast exists.
    pub(in crate::binder) fn cast(
        &mut self,
        operand: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Operand> {
        let (start, source) = (operand.start, operand.pg_type());
        self.convert(operand, target, context)?
            .ok_or_else(|| BindError::new(start, no_cast(source, target)))
    }

    /// Converts a value; returns `None` if no cast exists that is allowed in this context.
    pub(in crate::binder) fn convert(
        &mut self,
        operand: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Option<Operand>> {
        let converted = self.convert_value(operand, target, context)?;
        converted.map(|own| self.check_attributes(own, target)).transpose()
    }

    fn convert_value(
        &mut self,
        operand: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Option<Operand>> {
        // The literals of a row constructor take the types of the attributes.
        let mut operand =
            if self.base_type(target).is_composite() { operand } else { self.finish_row(operand)? };
        let is_text = matches!(PgType::of(operand.pg_type().oid), PgType::TEXT | PgType::VARCHAR)
            && context == CastContext::Explicit;
        if target == PgType::REGCLASS_ARRAY && (is_text || operand.unknown_text().is_some()) {
            operand = self.cast(operand, PgType::TEXT_ARRAY, context)?;
        }
        let source = operand.pg_type();
        if source == target {
            return Ok(Some(operand));
        }
        if target.enum_id().is_some()
            && let Some(rules) = self.schema.domain_rules(target)?
        {
            return self.convert_to_domain(operand, target, &rules, context);
        }
        if operand.is_unknown() {
            return self.convert_unknown(operand, target, context).map(Some);
        }
        let start = operand.start;
        if let ScalarKind::Constant(value) = &operand.scalar.kind
            && let Some(value) = widened(value, target)
        {
            return Ok(Some(Operand::new(ScalarKind::Constant(value), target, start)));
        }
        let converted = if source.oid == target.oid {
            operand
        } else if source.holds_composites() || target.holds_composites() {
            return self.convert_composite(operand, target, context);
        } else if target.oid == PgType::BIT.oid
            && matches!(source, PgType::INT4 | PgType::INT8)
            && context == CastContext::Explicit
        {
            let bits = self.call_named(
                "bit",
                vec![operand, Operand::integer(target.modifier, start)],
                start,
            )?;
            Operand::new(bits.scalar.kind, target, start)
        } else if source.enum_id().or(target.enum_id()).is_some() {
            return self.convert_enum(operand, target, context);
        } else if source == PgType::REGCLASS_ARRAY
            && matches!(target, PgType::TEXT | PgType::TEXT_ARRAY)
            && context != CastContext::Implicit
        {
            apply(
                Operand { scalar: self.with_object_names(operand.scalar), ..operand },
                target,
                CastMethod::Text,
                context,
            )
        } else if let Some(function) = self.names_function(source, target) {
            external(function, operand)
        } else {
            let Some(method) = cast_method(source, target, context) else { return Ok(None) };
            if catalog().element_of(target).is_some_and(|own| own.oid == PgType::BIT.oid)
                && matches!(source, PgType::INT4_ARRAY | PgType::INT8_ARRAY)
            {
                return Err(Error::unsupported("a cast of an array of integers to bit[]").into());
            }
            if matches!(method, CastMethod::Text) {
                self.warn_of_numbered_elements(source);
            }
            if source == PgType::RECORD {
                operand.scalar = self.with_object_names(operand.scalar);
            }
            apply(self.write_labels(operand)?, target, method, context)
        };
        Ok(Some(Operand { start, ..fit(converted, target, context) }))
    }

    /// Gives a type to a quoted literal, a NULL or a parameter.
    fn convert_unknown(
        &mut self,
        operand: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Operand> {
        let start = operand.start;
        let plain = PgType::of(target.oid);
        match &operand.scalar.kind {
            ScalarKind::Constant(ScalarValue::Utf8(Some(text))) => {
                if target.oid == PgType::RECORD.oid {
                    let message = "input of anonymous composite types is not implemented";
                    return Err(BindError::new(start, Error::of("0A000", message)));
                }
                if let Some(function) = self.names_function(PgType::TEXT, plain) {
                    let value = ScalarKind::Constant(ScalarValue::Utf8(Some(text.clone())));
                    return Ok(external(function, Operand::new(value, PgType::TEXT, start)));
                }
                // The fields of an interval tell the unit of its number.
                let read_as = if plain == PgType::INTERVAL { target } else { plain };
                let value = self.read_text(read_as, text, start)?;
                let kind = ScalarKind::Constant(value);
                let is_done = plain == PgType::INTERVAL && !has_precision(target);
                let read = Operand::new(kind, if is_done { target } else { plain }, start);
                Ok(fit(read, target, context))
            }
            ScalarKind::Constant(_) => {
                let null = null_of(&catalog().arrow_type(target))?;
                Ok(Operand::new(ScalarKind::Constant(null), target, start))
            }
            ScalarKind::Parameter(at) => {
                let at = *at;
                self.determine_parameter(at, plain).at(start)?;
                Ok(fit(self.parameter_value(at, plain, start)?, target, context))
            }
            // A value of another kind that has no type is a text.
            _ => {
                let mut text = operand;
                text.scalar.pg_type = PgType::TEXT;
                self.cast(text, target, context)
            }
        }
    }

    /// Gives a parameter the type that its first use wants.
    fn determine_parameter(&mut self, at: usize, wanted: PgType) -> Result<(), Error> {
        let Some(known) = self.parameters.get_mut(at) else { return Ok(()) };
        match known {
            None => *known = Some(wanted),
            Some(known) if known.oid != wanted.oid => {
                let message = format!("inconsistent types deduced for parameter ${}", at + 1);
                let detail = format!("{} versus {}", title(*known), title(wanted));
                return Err(Error::of("42P08", message).with_detail(detail));
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Finds the session's function that reads or writes names of objects, such as `regclassin`.
    fn names_function(&self, source: PgType, target: PgType) -> Option<SessionFunction> {
        let is_text = |oid| catalog().type_entry(oid).is_some_and(|entry| entry.category == 'S');
        let (named, suffix) = if NAMES_OF_OBJECTS.contains(&target.oid) && is_text(source.oid) {
            (target, "in")
        } else if NAMES_OF_OBJECTS.contains(&source.oid) && is_text(target.oid) {
            (source, "out")
        } else if (source, target) == (PgType::TEXT_ARRAY, PgType::REGCLASS_ARRAY) {
            return self.schema.function("_regclassin", &[source]);
        } else {
            return None;
        };
        let name = format!("{}{suffix}", catalog().type_entry(named.oid)?.name);
        let argument = if suffix == "in" { PgType::TEXT } else { source };
        self.schema.function(&name, &[argument])
    }

    /// Gives type text to a literal whose use has determined none.
    pub(in crate::binder) fn known(&mut self, operand: Operand) -> Bound<Operand> {
        match operand.is_unknown() {
            true => self.cast(operand, PgType::TEXT, CastContext::Implicit),
            false => self.finish_row(operand),
        }
    }

    /// Like [`Self::finish_row`], for a column of the result. Its literals have no type, which the binary form of a record tells.
    pub(in crate::binder) fn finish_result_row(&mut self, row: Operand) -> Bound<Operand> {
        let is_literal = |field: &Operand| {
            field.is_unknown() && matches!(field.scalar.kind, ScalarKind::Constant(_))
        };
        let literals: Vec<bool> = row.clone().into_fields().iter().map(is_literal).collect();
        let mut row = self.finish_row(row)?;
        if let ScalarKind::Row(fields) = &mut row.scalar.kind {
            for ((_, field), _) in
                fields.iter_mut().zip(literals).filter(|(_, is_literal)| *is_literal)
            {
                field.pg_type = PgType::UNKNOWN;
            }
        }
        Ok(row)
    }

    /// Binds a call such as `level('info')`, for which no function exists, as a cast; `None` if it is none.
    pub(super) fn bind_call_as_cast(&mut self, function: &Function) -> Bound<Option<Operand>> {
        let Some((target, value)) = self.schema.cast_of_call(function) else { return Ok(None) };
        let operand = self.bind(value)?;
        match cast_method(operand.pg_type(), self.base_type(target), CastContext::Explicit) {
            Some(CastMethod::Relabel | CastMethod::Text) => {
                self.convert(operand, target, CastContext::Explicit)
            }
            _ => Ok(None),
        }
    }

    /// Makes a record of a row constructor that is not compared with another one.
    fn finish_row(&mut self, operand: Operand) -> Bound<Operand> {
        if operand.field_starts.is_none() {
            return Ok(operand);
        }
        let start = operand.start;
        let name = |at: usize| format!("f{}", at + 1);
        let fields = operand.into_fields().into_iter().enumerate();
        let fields = fields.map(|(at, field)| Ok((name(at), self.known(field)?.scalar)));
        let kind = ScalarKind::Row(fields.collect::<Bound<_>>()?);
        Ok(Operand::new(kind, PgType::RECORD, start))
    }

    /// Converts values to the type that they have in common. `context` names the construct in messages.
    pub(in crate::binder) fn unify(
        &mut self,
        operands: Vec<Operand>,
        context: &str,
    ) -> Bound<(Vec<Operand>, PgType)> {
        let types: Vec<PgType> = operands.iter().map(Operand::pg_type).collect();
        let common = common_type(&types, context).map_err(|error| {
            // The place is that of the first value that does not agree with those before it.
            let ends = (1..=types.len()).filter_map(|end| types.get(..end));
            let agreeing = ends.take_while(|types| common_type(types, context).is_ok()).count();
            let start = operands.get(agreeing).map_or(NOWHERE, |operand| operand.start);
            BindError::new(start, error)
        })?;
        let operands = operands.into_iter().map(|operand| self.agree(operand, common));
        Ok((operands.collect::<Bound<_>>()?, common))
    }

    /// Converts a value to the common type of several, including its Arrow type.
    pub(in crate::binder) fn agree(&mut self, operand: Operand, common: PgType) -> Bound<Operand> {
        let mut agreed = self.cast(operand, common, CastContext::Implicit)?;
        let arrow = |pg_type| catalog().arrow_type(pg_type);
        if agreed.pg_type() != common && arrow(agreed.pg_type()) != arrow(common) {
            agreed.scalar = relabel(agreed.scalar, common);
        }
        Ok(agreed)
    }

    /// Converts the argument of a clause, such as the condition of WHERE.
    pub(in crate::binder) fn clause_argument(
        &mut self,
        operand: Operand,
        target: PgType,
        clause: &str,
    ) -> Bound<Operand> {
        let (start, source) = (operand.start, operand.pg_type());
        self.convert(operand, target, CastContext::Assignment)?.ok_or_else(|| {
            let types = format_args!("{}, not type {}", title(target), title(source));
            let message = format_args!("argument of {clause} must be type {types}");
            BindError::new(start, Error::of("42804", message))
        })
    }

    /// Binds an expression that must be a boolean.
    pub(in crate::binder) fn bind_boolean(&mut self, expr: &Expr, clause: &str) -> Bound<Scalar> {
        let operand = self.bind(expr)?;
        Ok(self.clause_argument(operand, PgType::BOOL, clause)?.scalar)
    }

    /// Accepts the only collation: the order of bytes.
    pub(super) fn check_collation(&self, operand: &Operand, name: &[&Ident]) -> Bound<()> {
        let text = operand.pg_type();
        let is_text = catalog().type_entry(text.oid).is_some_and(|entry| entry.category == 'S');
        if !is_text && !operand.is_unknown() {
            let message = format!("collations are not supported by type {}", title(text));
            let start = name.first().map_or(NOWHERE, |name| name.span.start);
            return Err(Error::of("42804", message)).at_operator("collate", start);
        }
        let (start, name) = match name {
            [name] => (name.span.start, fold(name)),
            [schema, name] if fold(schema) == "pg_catalog" => (schema.span.start, fold(name)),
            _ => return Err(Error::unsupported("a collation of another schema").into()),
        };
        if COLLATIONS.contains(&name.as_str()) {
            return Ok(());
        }
        let error = match name.contains(['_', '-']) {
            true => Error::unsupported(format_args!("the collation \"{name}\"")),
            false => {
                let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
                Error::of("42704", message)
            }
        };
        Err(error).at_operator("collate", start)
    }
}

fn no_cast(source: PgType, target: PgType) -> Error {
    let types = format_args!("{} to {}", title(source), title(target));
    Error::of("42846", format_args!("cannot cast type {types}"))
}

/// Returns the number of `::` after an expression's own tokens.
fn count_casts(expr: &Expr) -> usize {
    match without_brackets(expr) {
        Expr::Cast { kind: CastKind::DoubleColon, expr, .. } => 1 + count_casts(expr),
        _ => 0,
    }
}

/// Returns the place of a type's name, if the parser tells it.
fn type_start(data_type: &SqlType) -> Location {
    match data_type {
        SqlType::Custom(name, _) => name.span().start,
        _ => NOWHERE,
    }
}

/// Returns the name of a type in messages, without its modifier.
pub(in crate::binder) fn title(pg_type: PgType) -> String {
    format_type(PgType::of(pg_type.oid))
}

/// Returns true if an interval's modifier limits the digits of its seconds.
const fn has_precision(interval: PgType) -> bool {
    interval.modifier >= 0 && interval.modifier & INTERVAL_FULL_PRECISION != INTERVAL_FULL_PRECISION
}

impl Scalar {
    /// Turns the cast of a constant into a constant, if the binder does so for a literal.
    pub fn widen_constant(&mut self) {
        if let ScalarKind::Cast(operand, Cast::Function(_)) = &self.kind
            && let ScalarKind::Constant(value) = &operand.kind
            && let Some(value) = widened(value, self.pg_type)
        {
            self.kind = ScalarKind::Constant(value);
        }
    }
}

/// Converts a number in the statement to a larger type at once, so that the planner sees a constant.
fn widened(value: &ScalarValue, target: PgType) -> Option<ScalarValue> {
    let integer = match value {
        ScalarValue::Int32(Some(value)) => i64::from(*value),
        ScalarValue::Int64(Some(value)) => *value,
        ScalarValue::LargeBinary(Some(wire)) if target == PgType::FLOAT8 => {
            let value = Numeric::from_wire(wire).and_then(|value| value.to_f64()).ok()?;
            return Some(ScalarValue::Float64(Some(value)));
        }
        _ => return None,
    };
    match target {
        PgType::INT8 => Some(ScalarValue::Int64(Some(integer))),
        PgType::FLOAT8 => Some(ScalarValue::Float64(Some(integer as f64))),
        PgType::NUMERIC => Some(ScalarValue::LargeBinary(Some(Numeric::from(integer).to_wire()))),
        _ => None,
    }
}

fn external(function: SessionFunction, operand: Operand) -> Operand {
    let SessionFunction { udf, arguments: _, result } = function;
    Operand::new(ScalarKind::External(udf, vec![operand.scalar]), result, operand.start)
}

/// Gives a value another type. Its Arrow form may change.
fn relabel(scalar: Scalar, pg_type: PgType) -> Scalar {
    let inner = match scalar.kind {
        ScalarKind::Cast(inner, Cast::Relabel) => inner,
        kind => Box::new(Scalar { kind, ..scalar }),
    };
    Scalar { kind: ScalarKind::Cast(inner, Cast::Relabel), pg_type }
}

/// Converts a value to another type, without a modifier.
fn apply(operand: Operand, target: PgType, method: CastMethod, context: CastContext) -> Operand {
    let (source, plain) = (operand.pg_type(), PgType::of(target.oid));
    let cast = |inner: Scalar, cast, pg_type| Scalar {
        kind: ScalarKind::Cast(Box::new(inner), cast),
        pg_type,
    };
    let by_text = |scalar: Scalar| {
        let is_text = |pg_type: PgType| catalog().arrow_type(pg_type) == DataType::Utf8;
        let category = |pg_type: PgType| catalog().type_entry(pg_type.oid).map(|e| e.category);
        let text = match category(source) == Some('S') && is_text(source) {
            true => scalar,
            false => cast(scalar, Cast::ToText, PgType::TEXT),
        };
        match category(plain) == Some('S') && is_text(plain) {
            true => relabel(text, plain),
            false => cast(text, Cast::FromText, plain),
        }
    };
    let scalar = match method {
        CastMethod::Relabel => relabel(operand.scalar, plain),
        CastMethod::Function(procedure) => {
            cast(operand.scalar, Cast::Function(ProcedureRef(procedure)), plain)
        }
        CastMethod::Text => by_text(operand.scalar),
        CastMethod::Elements => {
            let (from, to) = (catalog().element_of(source), catalog().element_of(plain));
            let element = from.zip(to).and_then(|(from, to)| cast_method(from, to, context));
            match element {
                Some(CastMethod::Relabel) => cast(operand.scalar, Cast::Elements(None), plain),
                Some(CastMethod::Function(procedure)) => {
                    let function = Cast::Elements(Some(ProcedureRef(procedure)));
                    cast(operand.scalar, function, plain)
                }
                _ if source.is_vector() => {
                    by_text(relabel(operand.scalar, plain_array_type(source)))
                }
                _ => by_text(operand.scalar),
            }
        }
    };
    Operand { scalar, ..operand }
}

/// Adjusts a value to the modifier of the target type, if it has another one.
fn fit(operand: Operand, target: PgType, context: CastContext) -> Operand {
    let modifier = operand.pg_type().modifier;
    if modifier == target.modifier || target.modifier < 0 && context == CastContext::Implicit {
        return operand;
    }
    let element = catalog().element_of(target).unwrap_or(target);
    let explicit = context == CastContext::Explicit;
    let scalar = match length_cast(element) {
        Some(_) if target.modifier >= 0 => Scalar {
            kind: ScalarKind::Cast(Box::new(operand.scalar), Cast::Fit { explicit }),
            pg_type: target,
        },
        _ => relabel(operand.scalar, target),
    };
    Operand { scalar, ..operand }
}
