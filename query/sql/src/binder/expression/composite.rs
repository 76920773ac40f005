//! Values of composite types: their attributes, and casts between them, records and texts.

use super::{row_types::is_null_constant, shared_operands::SharedOperands, title};
use crate::{
    Error,
    binder::{
        Binder,
        operand::{Bound, Operand, null_of},
        routine::RowFields,
        tree::{Cast, Comparison, ProcedureRef, Scalar, ScalarKind},
    },
    functions::io::composite::{COMPOSITE_FIELD, COMPOSITE_VALUE},
    pg_types::{
        catalog::{CastContext, cast_method, catalog},
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Returns the attributes of a composite type; none for other types.
    pub(in crate::binder) fn attributes_of(&self, pg_type: PgType) -> RowFields {
        let definition =
            pg_type.is_composite().then(|| self.schema.enum_definition(pg_type)).flatten();
        definition
            .into_iter()
            .flat_map(|own| own.attributes)
            .map(|own| (own.name, own.pg_type))
            .collect()
    }

    /// Converts from or to a composite type or an array of one.
    pub(super) fn convert_composite(
        &mut self,
        value: Operand,
        target: PgType,
        context: CastContext,
    ) -> Bound<Option<Operand>> {
        let source = value.pg_type();
        if cast_method(source, target, context).is_none() {
            return Ok(None);
        }
        if source == PgType::RECORD
            && (is_null_constant(&value.scalar) || !self.fields_of(&value.scalar).is_empty())
        {
            return self
                .record_to_composite(value, target, &self.attributes_of(target), context)
                .map(Some);
        }
        if target == PgType::RECORD {
            return self.composite_to_record(value).map(Some);
        }
        let Operand { scalar, start, .. } = self.write_labels(value)?;
        let text =
            Operand::new(ScalarKind::Cast(Box::new(scalar), Cast::ToText), PgType::TEXT, start);
        if !target.holds_composites() {
            let plain = self.cast(text, PgType::of(target.oid), CastContext::Explicit)?;
            return self.convert(plain, target, context);
        }
        let input = ScalarKind::Cast(Box::new(text.scalar), Cast::FromText);
        self.read_labels(Operand::new(input, target, start), target).map(Some)
    }

    /// Converts a row for a comparison with a composite value. The modifiers of the attributes must not round or cut its fields.
    pub(super) fn convert_compared_row(&mut self, row: Operand, target: PgType) -> Bound<Operand> {
        let mut attributes = self.attributes_of(target);
        attributes.iter_mut().for_each(|(_, own)| *own = PgType::of(own.oid));
        self.record_to_composite(row, target, &attributes, CastContext::Implicit)
    }

    fn record_to_composite(
        &mut self,
        mut record: Operand,
        target: PgType,
        attributes: &[(String, PgType)],
        context: CastContext,
    ) -> Bound<Operand> {
        let start = record.start;
        if is_null_constant(&record.scalar) {
            return Ok(Operand::new(
                ScalarKind::Constant(null_of(&catalog().arrow_type(target))?),
                target,
                start,
            ));
        }
        let own = self.fields_of(&record.scalar);
        if own.len() != attributes.len() {
            let amount = if own.len() < attributes.len() { "few" } else { "many" };
            let error =
                Error::of("42846", format_args!("cannot cast type record to {}", title(target)));
            return Err(error.with_detail(format_args!("Input has too {amount} columns.")).into());
        }
        if let ScalarKind::Row(fields) = record.scalar.kind {
            let fields = fields.into_iter().zip(attributes).map(|((_, field), (_, wanted))| {
                Ok(self
                    .cast(Operand::new(field.kind, field.pg_type, start), *wanted, context)?
                    .scalar)
            });
            let kind =
                ScalarKind::Call(ProcedureRef(&COMPOSITE_VALUE), fields.collect::<Bound<_>>()?);
            return Ok(Operand::new(kind, target, start));
        }
        let shared = SharedOperands::take([&mut record]);
        let fields = own.into_iter().enumerate().map(|(at, (name, pg_type))| {
            (
                name,
                Scalar {
                    kind: ScalarKind::Field(Box::new(self.copy_scalar(&record.scalar)), at),
                    pg_type,
                },
            )
        });
        let row = Operand::new(ScalarKind::Row(fields.collect()), PgType::RECORD, start);
        let value = self.record_to_composite(row, target, attributes, context)?;
        self.unless_null(record, value.scalar, shared)
    }

    fn composite_to_record(&mut self, mut value: Operand) -> Bound<Operand> {
        let shared = SharedOperands::take([&mut value]);
        let fields =
            self.all_fields(value.clone())?.into_iter().map(|(name, own)| (name, own.scalar));
        self.unless_null(
            value,
            Scalar { kind: ScalarKind::Row(fields.collect()), pg_type: PgType::RECORD },
            shared,
        )
    }

    /// Returns `result`, or NULL where a row itself is NULL. IS NULL would test its fields.
    pub(in crate::binder) fn unless_null(
        &mut self,
        row: Operand,
        result: Scalar,
        shared: SharedOperands,
    ) -> Bound<Operand> {
        let start = row.start;
        let pg_type = result.pg_type;
        let nulls = self.call_named("num_nulls", vec![row], start)?.scalar;
        let is_present = ScalarKind::Compare(
            Comparison::Equal,
            nulls.into(),
            Operand::integer(0, start).scalar.into(),
        );
        let kind =
            ScalarKind::Case(vec![(Operand::boolean(is_present, start).scalar, result)], None);
        Ok(Operand::new(shared.pass_to(Scalar { kind, pg_type }).kind, pg_type, start))
    }
}

/// Returns the attribute at a position, which has this type.
pub(super) fn attribute_at(value: Scalar, at: usize, pg_type: PgType) -> ScalarKind {
    match value.kind {
        ScalarKind::Call(function, mut attributes)
            if function.oid == COMPOSITE_VALUE.oid
                && attributes.get(at).is_some_and(|own| own.pg_type == pg_type) =>
        {
            attributes.swap_remove(at).kind
        }
        _ => {
            let [at, oid] = [at as u32, pg_type.oid].map(|number| Scalar {
                kind: ScalarKind::Constant(number.into()),
                pg_type: PgType::OID,
            });
            ScalarKind::Call(ProcedureRef(&COMPOSITE_FIELD), vec![value, at, oid])
        }
    }
}
