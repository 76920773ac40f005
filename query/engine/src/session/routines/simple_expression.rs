//! Expressions of a routine that run without a plan: those without tables, subqueries, aggregates and sets.
//!
//! Calls of other routines are taken out of an expression, so that they run in the session's own task. The constructs that
//! may skip such a call are taken out with it.

use std::{ops::ControlFlow, sync::Arc};

use hypertide_planner::{
    catalog_function::{
        lock_calls::is_lock_function,
        slot::is_slot_call,
        state_use::{CallCensus, StateUse},
    },
    compiled_expression::CompiledExpression,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        Binder, is_volatile_call, label_results,
        tree::{ColumnId, Relation, Scalar, ScalarKind},
    },
    functions::io::domain_check::DOMAIN_EACH,
    parser::tree_walk::{WalkStep, walk},
    pg_types::pg_type::PgType,
};
use sqlparser::ast::{Expr, Query};

use super::value::is_record_array;
use crate::session::{
    Frame, plan_query::bind, routine_code::RoutineCode,
    statement_cache::function_slots::FunctionSlots,
};

/// An expression that is ready to run.
#[derive(Debug)]
pub(crate) struct SimpleExpression {
    pub(crate) root: ValueNode,
    pub(crate) pg_type: PgType,
    pub(crate) functions: FunctionSlots,
    /// False if it holds the state of the session, or a literal such as `'now'`.
    pub(crate) is_reusable: bool,
    /// True if nobody can tell how often and when it is computed.
    pub(crate) is_pure: bool,
}

/// A part of a [`SimpleExpression`].
#[derive(Debug)]
pub(crate) enum ValueNode {
    /// An expression without calls of routines. The values of the other nodes follow the statement's parameters.
    Computed(CompiledExpression, Vec<(PgType, ValueNode)>),
    Call(Arc<RoutineCode>, Vec<ValueNode>),
    /// CASE.
    Choice(Vec<[ValueNode; 2]>, Option<Box<ValueNode>>),
    /// AND or OR, with the value of an operand that decides it.
    Connective(bool, Vec<ValueNode>),
    Coalesce(Vec<ValueNode>),
}

impl SimpleExpression {
    /// Compiles a query with one column; `None` if it needs a plan.
    pub(crate) async fn of_query(frame: &Frame, query: &Query) -> Result<Option<Self>, Error> {
        let reads_rows = walk(query, |step| match step {
            WalkStep::TableFactor(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        });
        if reads_rows.is_break() || frame.statement.parameters.iter().copied().any(is_record_array)
        {
            return Ok(None);
        }
        let frame = &frame.with_slots();
        let owned = frame.clone();
        bind(
            frame,
            query.clone(),
            frame.declared_parameters(),
            move |query, schema, environment| {
                let mut binder = Binder::new(schema, environment);
                let mut bound = binder.bind_query(query)?;
                label_results(&mut bound, schema)?;
                let [column] = bound.output.as_slice() else { return Ok(None) };
                let Some(scalar) = only_value(bound.relation, column.id) else { return Ok(None) };
                let compiler =
                    NodeCompiler { frame: &owned, parameters: owned.statement.parameters.len() };
                if scalar.any(&mut |part| compiler.needs_plan(part))
                    || compiler.reorders_calls(&scalar)
                {
                    return Ok(None);
                }
                let is_reusable = !binder.reads_clock()
                    && !scalar.any(&mut |part| is_external(part) && !is_slot_call(part));
                Ok(Some(Self {
                    root: compiler.compile(&scalar)?,
                    pg_type: column.pg_type,
                    functions: owned.take_slots(),
                    is_reusable,
                    is_pure: is_pure(&scalar),
                }))
            },
        )
        .await
    }

    /// Compiles the conversion of a parameter for a variable.
    pub(crate) async fn of_conversion(
        frame: &Frame,
        [source, target]: [PgType; 2],
    ) -> Result<Self, Error> {
        let owned = frame.clone();
        bind(frame, Vec::<Expr>::new(), vec![Some(source)], move |_, schema, environment| {
            let scalar = Binder::new(schema, environment).bind_conversion(target)?;
            // The functions in the checks of a domain must see the writes of the session.
            let compiler = NodeCompiler { frame: &owned, parameters: 1 };
            let root = match scalar.any(&mut |part| compiler.needs_plan(part)) {
                true => ValueNode::Computed(compiler.compile_whole(&scalar)?, Vec::new()),
                false => compiler.compile(&scalar)?,
            };
            Ok(Self {
                root,
                pg_type: owned.user_types().base_type(target),
                functions: FunctionSlots::default(),
                is_reusable: !scalar.any(&mut is_external),
                is_pure: is_pure(&scalar),
            })
        })
        .await
    }
}

fn is_pure(scalar: &Scalar) -> bool {
    !scalar.any(&mut |part| is_external(part) || is_volatile_call(part))
}

struct NodeCompiler<'a> {
    frame: &'a Frame,
    /// Number of parameters that the expression has.
    parameters: usize,
}

impl NodeCompiler<'_> {
    fn code_of(&self, part: &Scalar) -> Option<Arc<RoutineCode>> {
        let ScalarKind::External(udf, _) = &part.kind else { return None };
        match &self.frame.slots {
            Some(slots) => slots.code_of(udf),
            None => self.frame.link.code_of(udf),
        }
    }

    fn has_calls(&self, scalar: &Scalar) -> bool {
        scalar.any(&mut |part| self.code_of(part).is_some())
    }

    /// Returns true for a part that becomes a node of its own.
    fn is_node(&self, part: &Scalar) -> bool {
        match part.kind {
            ScalarKind::Case(..)
            | ScalarKind::And(_)
            | ScalarKind::Or(_)
            | ScalarKind::Coalesce(_) => self.has_calls(part),
            _ => self.code_of(part).is_some(),
        }
    }

    /// Returns true if a built-in function could tell that the routines of an expression run before it.
    fn reorders_calls(&self, scalar: &Scalar) -> bool {
        self.has_calls(scalar) && {
            let census = CallCensus::of_scalar(scalar);
            scalar.any(&mut |part| {
                self.code_of(part).is_none() && census.has_conflict(&StateUse::of_call(part))
            })
        }
    }

    fn needs_plan(&self, part: &Scalar) -> bool {
        // The Arrow type of a parameter follows from its type in SQL, which does not tell the fields of a record.
        let mut takes_record = false;
        part.each_operand(&mut |operand| {
            takes_record |=
                matches!(operand.pg_type, PgType::RECORD | PgType::VOID) && self.is_node(operand);
        });
        (takes_record && !self.is_node(part))
            || match &part.kind {
                ScalarKind::Subquery(_) | ScalarKind::RowSerial | ScalarKind::Column(_) => true,
                ScalarKind::External(udf, _) => {
                    is_lock_function(udf.name()) || matches!(udf.name(), "set_config" | "pg_notify")
                }
                ScalarKind::Call(procedure, _) => {
                    procedure.returns_set
                        || (procedure.oid == DOMAIN_EACH.oid && self.has_calls(part))
                }
                ScalarKind::Switch { .. } => self.has_calls(part),
                _ => false,
            }
    }

    fn compile_whole(&self, scalar: &Scalar) -> Result<CompiledExpression, Error> {
        CompiledExpression::for_routine(scalar, self.frame.text_style(), &self.frame.ctx)
    }

    fn compile(&self, scalar: &Scalar) -> Result<ValueNode, Error> {
        if !self.is_node(scalar) {
            let mut rest = scalar.clone();
            let mut taken = Vec::new();
            self.take_nodes(&mut rest, &mut taken);
            let nodes = taken.iter().map(|part| Ok((part.pg_type, self.compile(part)?)));
            return Ok(ValueNode::Computed(
                self.compile_whole(&rest)?,
                nodes.collect::<Result<_, Error>>()?,
            ));
        }
        let all = |parts: &[Scalar]| {
            parts.iter().map(|part| self.compile(part)).collect::<Result<Vec<_>, _>>()
        };
        Ok(match &scalar.kind {
            ScalarKind::And(parts) => ValueNode::Connective(false, all(parts)?),
            ScalarKind::Or(parts) => ValueNode::Connective(true, all(parts)?),
            ScalarKind::Coalesce(parts) => ValueNode::Coalesce(all(parts)?),
            ScalarKind::Case(branches, otherwise) => {
                let branches = branches
                    .iter()
                    .map(|(condition, value)| Ok([self.compile(condition)?, self.compile(value)?]));
                let otherwise = otherwise.as_ref().map(|value| self.compile(value).map(Box::new));
                ValueNode::Choice(branches.collect::<Result<_, Error>>()?, otherwise.transpose()?)
            }
            ScalarKind::External(_, arguments) => {
                ValueNode::Call(self.code_of(scalar).expect("it is a node"), all(arguments)?)
            }
            _ => unreachable!("nothing else is a node"),
        })
    }

    /// Replaces the outermost nodes in an expression by further parameters.
    fn take_nodes(&self, scalar: &mut Scalar, taken: &mut Vec<Scalar>) {
        if !self.is_node(scalar) {
            return scalar.each_operand_mut(&mut |operand| self.take_nodes(operand, taken));
        }
        let kind = ScalarKind::Parameter(self.parameters + taken.len());
        let parameter = Scalar { kind, pg_type: PgType::of(scalar.pg_type.oid) };
        taken.push(std::mem::replace(scalar, parameter));
    }
}

fn is_external(part: &Scalar) -> bool {
    matches!(part.kind, ScalarKind::External(..))
}

/// Returns the expression of a column, if the relation computes nothing else from one empty row.
fn only_value(relation: Relation, wanted: ColumnId) -> Option<Scalar> {
    let Relation::Map { input, add } = relation else { return None };
    let (_, mut value) = add.into_iter().find(|(id, _)| *id == wanted)?;
    if matches!(*input, Relation::OneRow) {
        return Some(value);
    }
    // The labels of enums are a second step.
    let ScalarKind::Call(_, arguments) = &mut value.kind else { return None };
    let first = arguments.first_mut()?;
    let ScalarKind::Column(inner) = first.kind else { return None };
    *first = only_value(*input, inner)?;
    Some(value)
}
