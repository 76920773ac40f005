//! The descriptor of an administrative function. Calls, checks of rights and the row in `pg_proc` derive from it.

mod call_target;
pub(super) mod parameters;
pub(super) mod result_shape;

use arrow::{array::RecordBatch, datatypes::Field};
use futures::future::BoxFuture;
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::pg_types::{
    catalog::{Procedure, ProcedureKind},
    pg_type::{Oid, PgType},
};
use hypertide_system_catalog::{pg_catalog::routines::ListedRoutine, typed_row::TypedColumn};

use self::{
    parameters::{Arguments, FunctionParameter, ParameterType},
    result_shape::ResultShape,
};
use crate::{Session, session::Frame};

/// A function that changes or lists the catalog.
#[derive(Debug)]
pub(crate) struct AdminFunction {
    pub(crate) name: &'static str,
    /// One sentence for users, which psql's `\df+` shows.
    pub(super) summary: &'static str,
    /// The parameters in order; the required ones come first.
    pub(super) parameters: &'static [FunctionParameter],
    /// The right that a caller needs.
    pub(crate) right: Right,
    pub(super) effect: FunctionEffect,
    /// Result type and implementation, made by [`returning!`].
    pub(super) body: AdminBody,
}

/// The state that a function changes. If it changes any, the parser restricts the places of its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FunctionEffect {
    /// Nothing.
    Reads,
    /// Its own session or another one.
    Session,
    /// The cluster, so that a read-only transaction refuses it.
    Writes,
}

/// Result type and implementation of a function.
#[derive(Debug)]
pub(super) struct AdminBody {
    columns: fn(&'static str) -> Vec<TypedColumn>,
    returns_set: bool,
    run: RunCalls,
}

/// Runs calls of the function with this name, and returns one result for each.
type RunCalls = for<'a> fn(
    &'static str,
    &'a mut Session,
    &'a Frame,
    &'a [Arguments],
) -> BoxFuture<'a, Result<Vec<RecordBatch>, Error>>;

/// Makes an [`AdminBody`] of a [`ResultShape`] and an `async fn(&mut Session, &Frame, &Arguments)`, which does not compile if it
/// returns something else. A further value becomes its last argument.
///
/// With `all_calls =`, the function gets the arguments for all rows of a query at once, and returns a result for each.
macro_rules! returning {
    ($shape:ty, all_calls = $run:path $(, $extra:expr)?) => {
        $crate::admin::descriptor::AdminBody::new::<$shape>(|name, session, frame, calls| {
            Box::pin(async move {
                use $crate::admin::descriptor::result_shape::ResultShape;
                let results = $run(session, frame, calls $(, $extra)?).await?;
                results.into_iter().map(|result| <$shape>::batch(name, result)).collect()
            })
        })
    };
    ($shape:ty, $run:path $(, $extra:expr)?) => {
        $crate::admin::descriptor::AdminBody::new::<$shape>(|name, session, frame, calls| {
            Box::pin(async move {
                use $crate::admin::descriptor::result_shape::ResultShape;
                let mut batches = Vec::with_capacity(calls.len());
                for arguments in calls {
                    let result = $run(session, frame, arguments $(, $extra)?).await?;
                    batches.push(<$shape>::batch(name, result)?);
                }
                Ok(batches)
            })
        })
    };
}

pub(super) use returning;

impl AdminFunction {
    /// Returns the columns of the result.
    pub(super) fn columns(&self) -> Vec<Field> {
        (self.body.columns)(self.name).iter().map(TypedColumn::field).collect()
    }

    /// Returns true if a call can return any number of rows.
    pub(super) fn returns_set(&self) -> bool {
        self.body.returns_set
    }

    /// Runs calls, and returns one result for each. Refuses them if the role of the statement may not make them, or if they
    /// change the cluster in a read-only transaction.
    pub(super) async fn run(
        &self,
        session: &mut Session,
        frame: &Frame,
        calls: &[Arguments],
    ) -> Result<Vec<RecordBatch>, Error> {
        self.check_calls(session, frame, calls)?;
        match self.effect {
            FunctionEffect::Writes => session.check_writable(format_args!("{}()", self.name))?,
            FunctionEffect::Reads | FunctionEffect::Session => {}
        }
        (self.body.run)(self.name, session, frame, calls).await
    }

    /// Returns true if the last parameter takes any number of arguments.
    pub(super) fn is_variadic(&self) -> bool {
        self.parameters.last().is_some_and(|last| matches!(last.kind, ParameterType::VariadicText))
    }

    /// Returns the entry for `pg_proc`.
    pub(super) fn routine(&self, oid: Oid) -> ListedRoutine {
        let (result, columns) = match (self.body.columns)(self.name).as_slice() {
            [only] => (only.pg_type, Vec::new()),
            all => (PgType::RECORD, all.iter().map(|out| (out.name, out.pg_type.oid)).collect()),
        };
        let parameters = || self.parameters.iter();
        let optional = parameters().filter(|parameter| !parameter.is_required);
        let procedure = Procedure {
            oid,
            name: self.name,
            kernel: self.name,
            kind: ProcedureKind::Function,
            arguments: parameters().map(|parameter| parameter.kind.pg_type().oid).collect(),
            argument_names: parameters().map(|parameter| parameter.name).collect(),
            defaults: optional.map(|parameter| parameter.default).collect(),
            variadic: if self.is_variadic() { PgType::TEXT.oid } else { 0 },
            result: result.oid,
            returns_set: self.body.returns_set,
            columns,
            strict: false,
            // Even those that only read take a snapshot of their own, or ask data nodes.
            volatility: 'v',
            direct_arguments: None,
        };
        ListedRoutine { procedure, summary: self.summary }
    }
}

impl AdminBody {
    pub(super) const fn new<S: ResultShape>(run: RunCalls) -> Self {
        Self { columns: S::columns, returns_set: S::IS_SET, run }
    }
}
