//! The variables of a running routine. They reach its statements as parameters, a record as one for each field.

use datafusion::common::ScalarValue;
use sqlparser::{
    ast::{AccessExpr, Expr, Ident, ObjectName, Values},
    tokenizer::{Location, Span},
};

use crate::{
    Error,
    binder::{
        Binder,
        names::name_parts,
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _, null_of},
        query_level::QueryLevel,
        tree::{Scalar, ScalarKind},
    },
    parser::{
        fold,
        plpgsql::tree::{Sql, VariableConflict},
    },
    pg_types::{
        catalog::{CastContext, cast_method, catalog},
        pg_type::PgType,
    },
};

/// The variables that one statement of a routine may read.
#[derive(Debug)]
pub struct StatementVariables {
    /// The statement, with the places of their names.
    pub sql: Sql,
    /// The form of each of its inputs.
    pub shapes: Vec<VariableShape>,
    /// Meaning of a name that a column has, too.
    pub conflict: VariableConflict,
}

/// The parameters that hold the value of a variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableShape {
    /// One parameter, counted from 0.
    Parameter(usize),
    /// The column with this name, if one execution stands for several.
    Column(String),
    /// A record.
    Record {
        /// Its fields with their names.
        fields: Vec<(String, VariableShape)>,
        /// True if the record itself is NULL.
        is_null: bool,
    },
    /// A field that the record lacks. That is an error only if the name means no column.
    Missing(Box<Error>),
}

impl<'a> Binder<'a> {
    /// Binds the conversion of the first parameter for a variable of type `target`: by a cast for assignments, or else through
    /// its text. An enum arrives and leaves as a label.
    pub fn bind_conversion(mut self, target: PgType) -> Result<Scalar, Error> {
        self.levels.push(QueryLevel::default());
        self.convert_parameter(target).map_err(|error| error.into_error(""))
    }

    fn convert_parameter(&mut self, target: PgType) -> Bound<Scalar> {
        let mut value = self.variable_value(&VariableShape::Parameter(0), NOWHERE)?;
        let plain = PgType::of(self.base_type(target).oid);
        if cast_method(value.pg_type(), plain, CastContext::Assignment).is_none() {
            let text = self.cast(value, PgType::TEXT, CastContext::Explicit)?;
            value = self.cast(text, plain, CastContext::Explicit)?;
        }
        let value = self.cast(value, target, CastContext::Assignment)?;
        Ok(self.write_labels(value)?.scalar)
    }

    /// Binds a name, of which `bind_column` finds the meaning among the tables.
    pub(super) fn bind_column_or_variable(
        &mut self,
        names: &[Ident],
        bind_column: impl FnOnce(&mut Self) -> Bound<Operand>,
    ) -> Bound<Operand> {
        let Some((shape, conflict, start)) = self.find_variable(names) else {
            return bind_column(self);
        };
        let is_missing = matches!(shape, VariableShape::Missing(_));
        if conflict == VariableConflict::UseVariable && !is_missing {
            return self.variable_value(shape, start);
        }
        match bind_column(self) {
            Err(error) if error.is_unknown_name() => self.variable_value(shape, start),
            Ok(_) if conflict == VariableConflict::Refuse && !is_missing => {
                let name = names.iter().map(fold).collect::<Vec<_>>().join(".");
                let error =
                    Error::of("42702", format_args!("column reference \"{name}\" is ambiguous"));
                Err(error
                    .with_detail("It could refer to either a PL/pgSQL variable or a table column."))
                .at(start)
            }
            column => column,
        }
    }

    /// Returns the record of `name.*`, or else the error of the search for a table.
    pub(super) fn record_variable(
        &mut self,
        name: &ObjectName,
        no_table: BindError,
    ) -> Bound<Operand> {
        let names: Vec<Ident> = name_parts(name)?.into_iter().cloned().collect();
        if let Some(argument) = self.named_argument(&names) {
            return argument;
        }
        match self.find_variable(&names) {
            Some((shape @ VariableShape::Record { .. }, _, start)) => {
                self.variable_value(shape, start)
            }
            Some((shape, _, start)) if !self.variable_fields(shape).is_empty() => {
                self.variable_value(shape, start)
            }
            _ => Err(no_table),
        }
    }

    /// Returns the rows of a routine's INSERT with a value for each field in the place of `record.*`.
    pub(in crate::binder) fn expand_record_variables(&self, values: &Values) -> Option<Values> {
        self.schema.variables()?;
        let mut values = values.clone();
        for row in &mut values.rows {
            let written = std::mem::take(&mut row.content).into_iter();
            row.content = written
                .flat_map(|value| self.field_references(&value).unwrap_or_else(|| vec![value]))
                .collect();
        }
        Some(values)
    }

    fn field_references(&self, value: &Expr) -> Option<Vec<Expr>> {
        let Expr::QualifiedWildcard(name, _) = value else { return None };
        let names: Vec<Ident> = name_parts(name).ok()?.into_iter().cloned().collect();
        let fields = self.variable_fields(self.find_variable(&names)?.0);
        let references = fields.iter().map(|field| Expr::CompoundFieldAccess {
            root: Box::new(value.clone()),
            access_chain: vec![AccessExpr::Dot(Expr::Identifier(Ident::with_quote(
                '"',
                field.clone(),
            )))],
        });
        (!fields.is_empty()).then(|| references.collect())
    }

    /// Returns the names of the fields of a record or of a composite value.
    fn variable_fields(&self, shape: &VariableShape) -> Vec<String> {
        match shape {
            VariableShape::Record { fields, .. } => {
                fields.iter().map(|(name, _)| name.clone()).collect()
            }
            VariableShape::Parameter(at) => {
                let types = self.parameters.get(*at).into_iter().flatten();
                types.flat_map(|own| self.attributes_of(*own)).map(|(name, _)| name).collect()
            }
            VariableShape::Column(_) | VariableShape::Missing(_) => Vec::new(),
        }
    }

    fn find_variable(
        &self,
        names: &[Ident],
    ) -> Option<(&'a VariableShape, VariableConflict, Location)> {
        let StatementVariables { sql, shapes, conflict } =
            self.schema.variables().filter(|_| !self.is_in_stored_text && !self.is_in_routine())?;
        let start = names.first()?.span.start;
        let found =
            sql.uses.get(sql.uses.binary_search_by_key(&start, |found| found.start).ok()?)?;
        let shape = shapes.get(found.input).expect("each input has a shape");
        names
            .iter()
            .map(fold)
            .eq(found.names.iter().map(String::as_str))
            .then_some((shape, *conflict, start))
    }

    fn variable_value(&mut self, shape: &VariableShape, start: Location) -> Bound<Operand> {
        let (fields, is_null) = match shape {
            VariableShape::Missing(error) => return Err(Error::clone(error)).at(start),
            VariableShape::Parameter(at) => {
                let pg_type = self.parameters.get(*at).copied().flatten();
                let pg_type =
                    pg_type.ok_or_else(|| Error::unsupported("a variable in this place"))?;
                return self.parameter_value(*at, pg_type, start);
            }
            VariableShape::Column(name) => {
                let span = Span::new(start, start);
                return self.bind_scope_name(&[Ident::with_quote_and_span('"', span, name)]);
            }
            VariableShape::Record { fields, is_null } => (fields, *is_null),
        };
        let values = fields
            .iter()
            .map(|(name, field)| Ok((name.clone(), self.variable_value(field, start)?.scalar)));
        let mut kind = ScalarKind::Row(values.collect::<Bound<_>>()?);
        if is_null && fields.is_empty() {
            kind = ScalarKind::Constant(null_of(&catalog().arrow_type(PgType::RECORD))?);
        } else if is_null {
            // This NULL knows its fields.
            let never = Scalar {
                kind: ScalarKind::Constant(ScalarValue::from(false)),
                pg_type: PgType::BOOL,
            };
            kind = ScalarKind::Case(vec![(never, Scalar { kind, pg_type: PgType::RECORD })], None);
        }
        Ok(Operand::new(kind, PgType::RECORD, start))
    }
}
