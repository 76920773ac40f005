//! Common Arrow type of records that meet in one column. Their numerics may have different forms, and their fields different
//! names and modifiers.

use arrow::datatypes::{DataType, FieldRef};
use datafusion::{common::ScalarValue, logical_expr::Expr, prelude::lit};

use super::{Lowering, rows::Rows};
use crate::{
    Error,
    functions::call::TypedExpr,
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl Lowering<'_> {
    /// Gives records, or arrays of them, one Arrow type.
    pub(super) fn unify_records(&self, rows: &Rows, values: Vec<Expr>) -> Result<Vec<Expr>, Error> {
        // A NULL does not know its fields.
        let is_null = |value: &Expr| value.as_literal().is_some_and(ScalarValue::is_null);
        let types =
            values.iter().filter(|value| !is_null(value)).map(|value| rows.data_type(value));
        let mut types = types.collect::<Result<Vec<_>, _>>()?.into_iter();
        let Some(first) = types.next() else { return Ok(values) };
        let target = types.try_fold(first, |common, next| common_type(&common, &next));
        let target = target.ok_or_else(differing_records)?;
        let convert = |value: Expr| match rows.data_type(&value)? == target {
            true => Ok(value),
            false if is_null(&value) => Ok(lit(ScalarValue::try_from(&target)?)),
            false => self.convert_record(value, &target),
        };
        values.into_iter().map(convert).collect()
    }

    /// Gives the fields of a record the Arrow types in which input functions return them. Returns the type of the record.
    pub(super) fn in_declared_form(
        &self,
        rows: &Rows,
        record: &mut Expr,
    ) -> Result<DataType, Error> {
        let found = rows.data_type(record)?;
        let DataType::Struct(fields) = &found else {
            return Ok(catalog().arrow_type(PgType::RECORD));
        };
        let declared = fields.iter().map(|field| {
            let pg_type = PgType::of_field(field);
            pg_type.field(field.name(), catalog().arrow_type(pg_type))
        });
        let declared = DataType::Struct(declared.collect());
        if declared != found {
            *record = self.convert_record(std::mem::take(record), &declared)?;
        }
        Ok(declared)
    }

    /// Gives records, or arrays of them, the type that [`common_type`] has found.
    pub(super) fn convert_record(&self, expr: Expr, target: &DataType) -> Result<Expr, Error> {
        self.calls.call(
            "relabel",
            vec![TypedExpr { expr, pg_type: PgType::RECORD }],
            target.clone(),
        )
    }
}

/// Returns a type that holds the values of two others, with the field names of the first; `None` if their PostgreSQL types
/// differ.
pub(super) fn common_type(one: &DataType, other: &DataType) -> Option<DataType> {
    use DataType::{Decimal128, LargeBinary, List, Struct};
    Some(match (one, other) {
        _ if one == other => one.clone(),
        (Decimal128(..) | LargeBinary, Decimal128(..) | LargeBinary) => LargeBinary,
        (List(one), List(other)) => {
            DataType::new_list(common_type(one.data_type(), other.data_type())?, true)
        }
        (Struct(one), Struct(other)) if one.len() == other.len() => {
            Struct(one.iter().zip(other).map(|(a, b)| common_field(a, b)).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn common_field(one: &FieldRef, other: &FieldRef) -> Option<FieldRef> {
    let data_type = common_type(one.data_type(), other.data_type())?;
    let pg_type = match PgType::of_field(one).oid {
        oid if oid == PgType::of_field(other).oid => PgType::of(oid),
        _ if data_type == DataType::Utf8 => PgType::TEXT,
        _ => return None,
    };
    Some(pg_type.field(one.name(), data_type).into())
}

/// Returns true for records and arrays of them.
pub(super) fn holds_records(pg_type: PgType) -> bool {
    catalog().element_of(pg_type).unwrap_or(pg_type).oid == PgType::RECORD.oid
}

/// Error for records that have no common type.
pub(super) fn differing_records() -> Error {
    Error::unsupported("combining records whose fields differ or are not known")
}
