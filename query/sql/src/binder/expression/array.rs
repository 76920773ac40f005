//! Arrays, subscripts and row constructors.

pub(super) mod vector;

use sqlparser::ast::{Array, Expr, Subscript};

use super::cast::title;
use crate::{
    Error,
    binder::{
        Binder,
        names::refuse,
        operand::{BindError, Bound, Operand, PointTo as _, first_start},
        tree::{Scalar, ScalarKind},
    },
    pg_types::{
        catalog::{CastContext, cast_method, catalog},
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Binds `ARRAY[...]`. A cast around it gives the type of the elements.
    pub(super) fn bind_array(
        &mut self,
        array: &Array,
        element_type: Option<PgType>,
    ) -> Bound<Operand> {
        let Array { elem: elements, named } = array;
        refuse(!named, "[")?;
        if elements.iter().any(|element| matches!(element, Expr::Array(Array { named: false, .. })))
        {
            return Err(Error::unsupported("an array of several dimensions").into());
        }
        let elements = elements.iter().map(|element| self.bind(element));
        let elements = elements.collect::<Bound<Vec<_>>>()?;
        let start = first_start(&elements);
        if elements.iter().any(|own| catalog().element_of(own.pg_type()).is_some()) {
            return Err(Error::unsupported("an array of several dimensions")).at(start);
        }
        let (elements, element) = match element_type {
            Some(element) => {
                let cast = |operand| self.cast(operand, element, CastContext::Explicit);
                (elements.into_iter().map(cast).collect::<Bound<_>>()?, element)
            }
            None if elements.is_empty() => {
                let error = Error::of("42P18", "cannot determine type of empty array");
                let hint = "Explicitly cast to the desired type, for example ARRAY[]::integer[].";
                return Err(error.with_hint(hint).into());
            }
            None => self.unify(elements, "ARRAY")?,
        };
        let Some(array_type) = catalog().array_of(element) else {
            let message = format!("could not find array type for data type {}", title(element));
            return Err(Error::of("42704", message)).at(start);
        };
        let elements = elements.into_iter().map(|element| element.scalar).collect();
        Ok(Operand::new(ScalarKind::Array(elements), array_type, start))
    }

    /// Binds a list of values, in which `table.*` stands for several.
    pub(in crate::binder) fn bind_list(&mut self, values: &[Expr]) -> Bound<Vec<Operand>> {
        let mut bound = Vec::with_capacity(values.len());
        for field in values {
            match field {
                Expr::QualifiedWildcard(table, _) => {
                    bound.extend(self.table_columns(table)?.into_iter().map(|(_, value)| value));
                }
                _ => bound.push(self.bind(field)?),
            }
        }
        Ok(bound)
    }

    /// Binds subscripts of an array or of jsonb.
    pub(super) fn bind_subscripts(
        &mut self,
        value: Operand,
        subscripts: &[&Subscript],
    ) -> Bound<Operand> {
        let (start, pg_type) = (value.start, value.pg_type());
        if pg_type == PgType::JSONB {
            return self.bind_json_subscripts(value, subscripts);
        }
        if let (PgType::NAME, [Subscript::Index { index }]) = (pg_type, subscripts) {
            let index = self.bind_index(&value.scalar, index)?;
            return Ok(vector::name_element(value, *index));
        }
        let Some(element) = catalog().element_of(pg_type) else {
            let message = format_args!(
                "cannot subscript type {} because it does not support subscripting",
                title(pg_type)
            );
            return Err(BindError::new(start, Error::of("42804", message)));
        };
        let [subscript] = subscripts else {
            return Err(Error::unsupported("an array of several dimensions")).at(start);
        };
        let array = Box::new(value.scalar);
        match subscript {
            Subscript::Index { index } => {
                let index = self.bind_index(&array, index)?;
                Ok(Operand::new(ScalarKind::Element(array, index), element, start))
            }
            Subscript::Slice { lower_bound, upper_bound, stride } => {
                refuse(stride.is_some(), ":")?;
                let mut bound = |bound: &Option<Expr>| {
                    bound.as_ref().map(|bound| self.bind_index(&array, bound)).transpose()
                };
                let (lower, upper) = (bound(lower_bound)?, bound(upper_bound)?);
                Ok(Operand::new(
                    ScalarKind::Slice(array, lower, upper),
                    vector::plain_array_type(pg_type),
                    start,
                ))
            }
        }
    }

    fn bind_index(&mut self, array: &Scalar, index: &Expr) -> Bound<Box<Scalar>> {
        let index = self.bind(index)?;
        let start = index.start;
        let converted = self.convert(index, PgType::INT4, CastContext::Assignment)?;
        let error = || Error::of("42804", "array subscript must have type integer");
        self.position_in(array, converted.ok_or_else(error).at(start)?.scalar).map(Box::new)
    }

    /// Binds `j['a'][0]`, which is `j #> ARRAY['a', '0']`.
    fn bind_json_subscripts(
        &mut self,
        value: Operand,
        subscripts: &[&Subscript],
    ) -> Bound<Operand> {
        let mut path = Vec::new();
        for subscript in subscripts {
            let Subscript::Index { index } = subscript else {
                let error = Error::of("0A000", "jsonb subscript does not support slices");
                return Err(BindError::new(value.start, error));
            };
            let index = self.bind(index)?;
            let index = self.known(index)?;
            let (start, pg_type) = (index.start, index.pg_type());
            let wanted = [PgType::INT4, PgType::TEXT]
                .into_iter()
                .find(|wanted| cast_method(pg_type, *wanted, CastContext::Implicit).is_some());
            let Some(wanted) = wanted else {
                let message = format!("subscript type {} is not supported", title(pg_type));
                let hint = "jsonb subscript must be coercible to either integer or text.";
                let error = Error::of("42804", message).with_hint(hint);
                return Err(BindError::new(start, error));
            };
            let index = self.cast(index, wanted, CastContext::Implicit)?;
            path.push(self.cast(index, PgType::TEXT, CastContext::Explicit)?.scalar);
        }
        let path = Operand::new(ScalarKind::Array(path), PgType::TEXT_ARRAY, value.start);
        self.operate("#>", value, path)
    }
}

/// Makes a row constructor.
pub(in crate::binder) fn row(fields: Vec<Operand>) -> Operand {
    let starts = fields.iter().map(|field| field.start).collect();
    let start = first_start(&fields);
    let name = |(at, field): (usize, Operand)| (format!("f{}", at + 1), field.scalar);
    let fields = fields.into_iter().enumerate().map(name).collect();
    let row = Operand::new(ScalarKind::Row(fields), PgType::RECORD, start);
    Operand { field_starts: Some(starts), ..row }
}
