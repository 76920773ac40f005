//! Values of the row types of tables and views: casts such as `NULL::readings`, and `jsonb_populate_record`.
//!
//! Such a value is a record whose fields the binder knows. A stored definition cannot name a row type, since nothing would
//! keep its relation from being dropped or altered.

use std::cell::RefCell;

use sqlparser::{
    ast::{DataType as SqlType, Expr},
    tokenizer::Location,
};

use super::{CallValue, SetValue, shared_operands::SharedOperands};
use crate::{
    Error,
    binder::{
        Binder, is_volatile,
        operand::{Bound, Operand, null_of},
        routine::{ROUTINE_ROWS, RowFields, record_type},
        tree::{ProcedureRef, Scalar, ScalarKind},
    },
    functions::populates_record,
    pg_types::{
        catalog::{CastContext, Procedure, catalog},
        pg_type::PgType,
        type_names::{innermost_type, named_type_or},
    },
};

impl Binder<'_> {
    /// Returns the columns of the relation that a type names; `None` for arrays of its rows, and in a stored definition.
    pub(super) fn find_row_type(&self, sql_type: &SqlType) -> Option<RowFields> {
        if self.keeps_dependencies() || innermost_type(sql_type) != sql_type {
            return None;
        }
        let found = RefCell::new(None);
        let find = |schema: Option<&str>, name: &str| {
            found.replace(self.schema.row_fields(schema, name));
            Some(PgType::RECORD)
        };
        named_type_or(sql_type, &find).ok().and(found.into_inner())
    }

    /// Binds a cast of NULL or of a record to a row type.
    pub(super) fn bind_row_cast(
        &mut self,
        expr: &Expr,
        fields: &[(String, PgType)],
    ) -> Bound<Operand> {
        let value = self.bind(expr)?;
        let is_null = value.is_unknown() && is_null_constant(&value.scalar);
        if !is_null && value.pg_type() != PgType::RECORD {
            let error = Error::unsupported("a cast of a text or a parameter to a row type");
            return Err(error.with_hint("Cast a row constructor: ROW(…)::name.").into());
        }
        let start = value.start;
        let row = self.convert_row(value, fields, CastContext::Explicit)?;
        Ok(Operand::new(row.kind, PgType::RECORD, start))
    }

    /// Converts NULL or a record to a row with these fields.
    pub(in crate::binder) fn convert_row(
        &mut self,
        mut value: Operand,
        fields: &[(String, PgType)],
        context: CastContext,
    ) -> Bound<Scalar> {
        if value.pg_type().is_composite() {
            value = self.cast(value, PgType::RECORD, context)?;
        }
        let plain = self.base_fields(fields);
        if is_null_constant(&value.scalar) {
            let kind = ScalarKind::Constant(null_of(&record_type(&plain))?);
            return Ok(Scalar { kind, pg_type: PgType::RECORD });
        }
        let given = self.fields_of(&value.scalar);
        if given == plain {
            return Ok(value.scalar);
        }
        let may_be_null = !matches!(value.scalar.kind, ScalarKind::Row(_));
        let mut shared = SharedOperands::default();
        let mut values = match value.field_starts {
            Some(_) => value.clone().into_fields(),
            None if is_volatile(&value.scalar) => {
                shared = SharedOperands::take([&mut value]);
                let field = |at| ScalarKind::Field(Box::new(value.scalar.clone()), at);
                given
                    .iter()
                    .enumerate()
                    .map(|(at, (_, pg_type))| Operand::new(field(at), *pg_type, value.start))
                    .collect()
            }
            None => self.all_fields(value.clone())?.into_iter().map(|(_, field)| field).collect(),
        };
        // A backup has such a view if its table has gained a column. Only reading the view may fail, not the restore.
        if self.schema.is_for_definition()
            && (1..plain.len()).contains(&given.len())
            && plain.starts_with(&given)
        {
            self.schema.warn("this definition passes a row without the last columns of its table, and fails when it is used".to_owned());
            values.resize(fields.len(), Operand::null(value.start));
        }
        if values.len() != fields.len() {
            let amount = if values.len() < fields.len() { "few" } else { "many" };
            let error = Error::of("42846", "cannot cast type record to this row type");
            return Err(error.with_detail(format_args!("Input has too {amount} columns.")).into());
        }
        let converted = values.into_iter().zip(fields).map(|(value, (name, pg_type))| {
            Ok((name.clone(), self.cast(value, *pg_type, context)?.scalar))
        });
        let kind = ScalarKind::Row(converted.collect::<Bound<_>>()?);
        let row = Scalar { kind, pg_type: PgType::RECORD };
        if !may_be_null {
            return Ok(shared.pass_to(row));
        }
        value.scalar = self.copy_scalar(&value.scalar);
        Ok(self.unless_null(value, row, shared)?.scalar)
    }

    /// Calls a function such as `jsonb_populate_record`, whose first argument has these fields. It sees enums as labels.
    pub(super) fn populate_rows(
        &mut self,
        procedure: &'static Procedure,
        mut arguments: Vec<Scalar>,
        fields: &[(String, PgType)],
        start: Location,
    ) -> Bound<CallValue> {
        if self.schema.has_domain_rules(fields) {
            self.schema.warn(format!("{} does not check the domains of fields", procedure.name));
        }
        let types: Vec<PgType> = fields.iter().map(|(_, own)| *own).collect();
        let base = arguments.remove(0);
        if self.schema.attribute_rules(base.pg_type)?.is_some() {
            return Err(Error::unsupported(format_args!(
                "{} for a type that has a domain as an attribute",
                procedure.name
            ))
            .into());
        }
        let base = self.cast(
            Operand::new(base.kind, base.pg_type, start),
            PgType::RECORD,
            CastContext::Implicit,
        )?;
        arguments.insert(0, self.write_labels(base)?.scalar);
        let kind = ScalarKind::Call(ProcedureRef(procedure), arguments);
        let list = catalog().array_of(PgType::RECORD).filter(|_| procedure.returns_set);
        let value =
            self.with_sort_keys(Scalar { kind, pg_type: list.unwrap_or(PgType::RECORD) }, &types)?;
        if !procedure.returns_set {
            return Ok(CallValue::One(Operand::new(value.kind, PgType::RECORD, start)));
        }
        let kind = ScalarKind::Call(ProcedureRef(&ROUTINE_ROWS), vec![value]);
        let call = Scalar { kind, pg_type: PgType::RECORD };
        Ok(CallValue::Set(SetValue { procedure: &ROUTINE_ROWS, call, start }))
    }

    /// Returns the fields of a result of [`Self::populate_rows`]; `None` for other expressions.
    pub(in crate::binder) fn populated_fields(&self, record: &Scalar) -> Option<RowFields> {
        let ScalarKind::Call(function, arguments) = &record.kind else { return None };
        let first = arguments.first()?;
        if ["enum_in", ROUTINE_ROWS.name].contains(&function.name) {
            return self.populated_fields(first);
        }
        let base = match &first.kind {
            ScalarKind::Call(inner, labelled) if inner.name == "enum_out" => labelled.first()?,
            _ => first,
        };
        populates_record(function).then(|| self.fields_of(base)).filter(|fields| !fields.is_empty())
    }
}

pub(super) fn is_null_constant(value: &Scalar) -> bool {
    matches!(&value.kind, ScalarKind::Constant(constant) if constant.is_null())
}
