//! Calls of the aggregates that users define.
//!
//! The plan collects the arguments of a group's rows, and the session runs the aggregate's functions over them:
//!
//! ```text
//! own(a, b ORDER BY c)  ─▶  own(array_agg(composite_value(a, b) ORDER BY c), initial state, NULL of a, NULL of b)
//! ```
//!
//! In place of a table's row stands a number that is NULL if the row is. Its columns follow all arguments.

use std::sync::Arc;

use hypertide_proto::routine::RoutineType;

use super::{RoutineCall, RoutineInstance, value_type};
use crate::{
    Error,
    binder::{
        Binder,
        expression::{CallSyntax, title},
        is_volatile,
        operand::{Bound, NOWHERE, Operand},
        tree::{ProcedureRef, Scalar, ScalarKind},
    },
    functions::io::composite::COMPOSITE_VALUE,
    pg_types::{
        catalog::{CastContext, overload::polymorphic_types},
        composite::anonymous_composite,
        pg_type::PgType,
    },
};

impl Binder<'_> {
    /// Binds a call, and forgets the uses of columns after the first `uses`.
    pub(in crate::binder) fn call_aggregate(
        &mut self,
        call: RoutineCall,
        syntax: &CallSyntax<'_>,
        uses: usize,
    ) -> Bound<Operand> {
        let RoutineCall { mut instance, arguments, start } = call;
        let values = self.spread_rows(&instance, &arguments)?;
        let mut attributes = Vec::with_capacity(values.len());
        for argument in &values {
            if PgType::of(argument.pg_type.oid).to_column().is_none() {
                let what = format!(
                    "type {} as an argument of a user's aggregate",
                    title(argument.pg_type)
                );
                return Err(Error::unsupported(what).into());
            }
            attributes.push(self.label_in_place(argument.clone())?);
        }
        let row = Operand::new(
            ScalarKind::Call(ProcedureRef(&COMPOSITE_VALUE), attributes),
            anonymous_composite(false),
            start,
        );
        let rows = self.collect_rows(syntax, row, &arguments, uses)?.scalar;
        let none = Scalar { kind: ScalarKind::Array(Vec::new()), pg_type: rows.pg_type };
        let rows = Scalar { pg_type: rows.pg_type, kind: ScalarKind::Coalesce(vec![rows, none]) };
        let mut inputs = vec![rows, self.initial_state(&instance)?];
        for argument in values.iter().take(arguments.len()) {
            inputs.push(
                self.cast(
                    Operand::null(NOWHERE),
                    PgType::of(argument.pg_type.oid),
                    CastContext::Implicit,
                )?
                .scalar,
            );
        }
        instance.parameters = inputs.iter().map(|own| own.pg_type).collect();
        let pg_type = self.base_type(instance.result);
        let udf = self.schema.routine_function(&instance)?;
        self.routines.calls.push((Arc::clone(&udf), instance));
        let result = self.with_sort_keys(
            Scalar { kind: ScalarKind::External(udf, inputs), pg_type },
            &[pg_type],
        )?;
        Ok(Operand::new(result.kind, pg_type, start))
    }

    fn spread_rows(
        &mut self,
        instance: &RoutineInstance,
        arguments: &[Scalar],
    ) -> Bound<Vec<Scalar>> {
        let mut values = arguments.to_vec();
        let mut columns = Vec::new();
        for (value, declared) in values.iter_mut().zip(instance.routine.definition.input_types()) {
            if let RoutineType::Row(_) = declared {
                if is_volatile(value) {
                    return Err(Error::unsupported(
                        "a volatile row as an argument of a user's aggregate",
                    )
                    .with_hint("Compute it in a subquery.")
                    .into());
                }
                let row = Operand::new(value.kind.clone(), value.pg_type, NOWHERE);
                columns.extend(self.all_fields(row.clone())?.into_iter().map(|own| own.1.scalar));
                *value = self
                    .unless_null(row, Operand::integer(0, NOWHERE).scalar, Default::default())?
                    .scalar;
            }
        }
        Ok([values, columns].concat())
    }

    fn initial_state(&mut self, instance: &RoutineInstance) -> Bound<Scalar> {
        let definition = &instance.routine.definition;
        let aggregate = definition.aggregate.as_ref().expect("it is an aggregate");
        let given: Vec<_> = instance.parameters.iter().map(|own| own.oid).collect();
        let declared: Vec<_> = definition.input_types().map(|own| value_type(own).oid).collect();
        let resolve = polymorphic_types(&given, &declared).expect("the call has been resolved");
        let pg_type = self.base_type(PgType::of(resolve(value_type(aggregate.state).oid)?));
        let literal = aggregate
            .initial_state
            .as_ref()
            .map_or(Operand::null(NOWHERE), |text| Operand::text(text, NOWHERE));
        // The literal has no place in the statement.
        let was_stored = std::mem::replace(&mut self.is_in_stored_text, true);
        let state = self.cast(literal, pg_type, CastContext::Assignment);
        self.is_in_stored_text = was_stored;
        self.label_in_place(state?.scalar)
    }

    /// Returns a value with the labels of enums, under its own type.
    fn label_in_place(&self, Scalar { kind, pg_type }: Scalar) -> Bound<Scalar> {
        Ok(Scalar {
            kind: self.write_labels(Operand::new(kind, pg_type, NOWHERE))?.scalar.kind,
            pg_type,
        })
    }
}
