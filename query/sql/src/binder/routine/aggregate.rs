//! Calls of the aggregates that users define.
//!
//! The plan collects the arguments of a group's rows, and the session runs the aggregate's functions over them:
//!
//! ```text
//! own(a, b ORDER BY c)  ─▶  own(array_agg(composite_value(a, b) ORDER BY c), initial state, NULL of a, NULL of b)
//! ```

use std::sync::Arc;

use super::{RoutineCall, RoutineInstance, value_type};
use crate::{
    Error,
    binder::{
        Binder,
        expression::{CallSyntax, title},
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
        let mut attributes = Vec::with_capacity(arguments.len());
        for argument in &arguments {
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
        for argument in arguments {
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
