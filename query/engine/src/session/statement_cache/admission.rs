//! Decides when a shape is compiled, and compiles it. Many texts run only once, so most shapes wait for their second execution.

use std::{
    borrow::Cow,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::{Arc, Mutex},
};

use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use hypertide_planner::{
    query_plan::QueryPlan, query_task::on_query_threads, reusable_query::ReusableQuery,
    row_program::RowProgram,
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{
        statement::is_literal_insert,
        tree::{BoundQuery, Scalar},
    },
    parser::{LiteralReach, ShapeLiterals},
    pg_types::{catalog::catalog, pg_type::PgType},
};
use sqlparser::ast::Statement as Ast;

use super::{
    CachedStatement, StatementForm, StatementHit,
    arguments::selected_in,
    bound_queries::{KeptQuery, is_worth_keeping},
    changes::{PartCompiler, compile_change},
    shapes::{StatementKey, StatementShape, StatementShapes, TextKind},
};
use crate::session::{
    Frame,
    bound_caggs::{bucketed_tables, use_caggs},
    frame::CatalogUse,
    plan_query::{
        bind_arguments, bind_change, bind_timeless, describe_query, describe_result,
        lowering_environment, routine_texts::bind_timeless_call,
    },
    routine_code::RoutineCode,
};

/// The kind of a statement, with what its compiler needs.
#[derive(Clone, Copy)]
pub(crate) enum StatementKind<'a> {
    /// The values of the parameters in one execution.
    Query(&'a [ScalarValue]),
    Call,
    /// The arguments of EXECUTE.
    Arguments,
    Change(PartCompiler),
}

/// A form, the types of its parameters, and the bound form of a query; `None` if each execution must bind the shape.
type CompiledShape = Result<Option<(StatementForm, Vec<PgType>, Option<KeptQuery>)>, Error>;

impl StatementShapes<'_> {
    /// Returns the entry that is valid in a frame, which it compiles if that is due.
    pub(crate) async fn find_or_admit(
        &self,
        frame: &Frame,
        kind: StatementKind<'_>,
    ) -> Option<(&StatementShape, StatementHit)> {
        let catalog = &frame.snapshot.image.catalog;
        if !frame.has_latest_definitions() {
            return None;
        }
        if let Some(found) = self.find_runnable(catalog, CachedStatement::is_compiled) {
            return Some(found);
        }
        self.admit(frame, kind).await;
        self.find_runnable(catalog, CachedStatement::is_compiled)
    }

    /// Like [`Self::find_or_admit`], for the entry of a query that has its bound form.
    pub(crate) async fn admit_query(
        &self,
        frame: &Frame,
        values: &[ScalarValue],
    ) -> Option<StatementHit> {
        frame.has_latest_definitions().then_some(())?;
        self.admit(frame, StatementKind::Query(values)).await;
        Some(self.find_runnable(&frame.snapshot.image.catalog, |own| own.bound.is_some())?.1)
    }

    /// Notes an execution without the cache, and compiles the first shape that is due.
    fn admit<'s>(&'s self, frame: &'s Frame, kind: StatementKind<'s>) -> BoxFuture<'s, ()> {
        Box::pin(async move {
            let is_valid =
                |entry: &Arc<CachedStatement>| entry.is_valid_in(&frame.snapshot.image.catalog);
            let filters = self.without(LiteralReach::Filters);
            let mut variant = &filters.unwrap_or(&self.whole).key;
            for reach in [LiteralReach::AllValues, LiteralReach::Arguments] {
                let Some(shape) = self.without(reach) else { continue };
                if shape.key.is_short()
                    && shape.key != *variant
                    && !self.cache.entries.get(&shape.key).as_ref().is_some_and(is_valid)
                    && self.note_sighting(&shape.key, variant) == Some(false)
                    && (ShapeCompiler { shapes: self, shape, has_all_values: true })
                        .keep(frame, kind)
                        .await
                {
                    return;
                }
                variant = &shape.key;
            }
            for shape in [filters, Some(&self.whole)] {
                let Some(shape) = shape.filter(|own| own.key.is_short()) else { continue };
                // A change that is not compiled takes more rounds.
                let is_urgent =
                    matches!(kind, StatementKind::Change(_)) && !shape.key.parameters.is_empty();
                let is_compiled = match self.cache.entries.get(&shape.key) {
                    Some(entry) if is_valid(&entry) => entry.is_compiled(),
                    None if !is_urgent && self.note_sighting(&shape.key, &shape.key).is_none() => {
                        false
                    }
                    _ => {
                        ShapeCompiler { shapes: self, shape, has_all_values: false }
                            .keep(frame, kind)
                            .await
                    }
                };
                if is_compiled {
                    return;
                }
            }
        })
    }

    /// Notes that a shape runs. Returns true if it last ran in the same variant; `None` if it has not run before.
    fn note_sighting(&self, shape: &StatementKey, variant: &StatementKey) -> Option<bool> {
        let [shape, variant] =
            [shape, variant].map(|key| BuildHasherDefault::<DefaultHasher>::new().hash_one(key));
        let earlier = self.cache.sightings.get(&shape);
        self.cache.sightings.insert(shape, variant);
        earlier.map(|own| own == variant)
    }

    /// Returns the syntax tree of a shape; `None` if parameters would give it another meaning.
    pub(super) fn tree_of(&self, shape: &StatementShape) -> Option<Cow<'_, Ast>> {
        match &shape.literals {
            Some(literals) => {
                literals.parameterize(self.ast, self.whole.key.parameters.len()).map(Cow::Owned)
            }
            None => Some(Cow::Borrowed(self.ast)),
        }
    }
}

struct ShapeCompiler<'a> {
    shapes: &'a StatementShapes<'a>,
    shape: &'a StatementShape,
    /// True if the shape leaves out literals on which the columns of the result may depend.
    has_all_values: bool,
}

impl ShapeCompiler<'_> {
    /// Creates the entry of the shape. Returns true if it is compiled.
    async fn keep(&self, frame: &Frame, kind: StatementKind<'_>) -> bool {
        let frame = &frame.for_cache();
        let mut built_ins = self.shape.literals.iter().flat_map(ShapeLiterals::assumed_built_ins);
        let has_overload = built_ins
            .any(|name| frame.snapshot.image.catalog.routines_named(name).next().is_some());
        let tree = self.shapes.tree_of(self.shape).filter(|_| !has_overload);
        let compiled = match (tree.as_deref(), kind) {
            (None, _) => Ok(None),
            (Some(ast), StatementKind::Query(values)) => {
                self.compile_query(frame, ast, values).await
            }
            (Some(ast), StatementKind::Call) => self.compile_call(frame, ast).await,
            (Some(ast), StatementKind::Arguments) => self.compile_arguments(frame, ast).await,
            (Some(ast), StatementKind::Change(parts)) => {
                self.compile_change(frame, ast, parts).await
            }
        };
        let compiled = match compiled {
            // An invalid literal or a lack of resources says nothing about the shape.
            Err(error) if error.state.0.starts_with("22") || error.state.0.starts_with('5') => {
                return false;
            }
            compiled => compiled.ok().flatten(),
        };
        let mut entry = CachedStatement::new(
            &frame.engine,
            &frame.snapshot.image.catalog,
            StatementForm::Planned,
        );
        entry.take_slots_of(frame);
        // The functions of a constraint run with the rights of another role than its statement.
        let may_call = entry.functions.is_empty() || self.shape.key.kind != TextKind::Constraint;
        // The binder may warn of a format only because it is a parameter.
        let may_warn = self.shape.literals.as_ref().is_none_or(|own| !own.has_texts());
        let is_fit = may_call && (may_warn || !entry.has_warnings());
        if let Some(compiled) =
            compiled.filter(|_| is_fit && frame.catalog_use() < CatalogUse::Content)
        {
            (entry.form, entry.parameters, entry.bound) = compiled;
            entry.uses_catalog = matches!(kind, StatementKind::Call | StatementKind::Change(_))
                || entry.has_warnings()
                || frame.catalog_use() != CatalogUse::None;
        }
        let is_compiled = entry.is_compiled();
        self.shapes.cache.entries.insert(self.shape.key.clone(), Arc::new(entry));
        is_compiled
    }

    async fn compile_query(
        &self,
        frame: &Frame,
        ast: &Ast,
        values: &[ScalarValue],
    ) -> CompiledShape {
        let bound = bind_timeless(frame, ast, self.shape.key.parameters.clone(), false).await?;
        let Some(bound) = bound.filter(|bound| {
            frame.catalog_use() < CatalogUse::Content
                && !self.needs_literals(&bound.parameters, bound)
        }) else {
            return Ok(None);
        };
        let parameters = bound.parameters.clone();
        let literals = self.shapes.read_literals(self.shape, &parameters);
        let literals = literals.ok_or_else(|| Error::of("22P02", "a literal is invalid"))?;
        let example = lowering_environment(frame, &[values, &literals].concat());
        let owned = frame.clone();
        let has_all_values = self.has_all_values;
        let kept = self.keep_bound(frame, ast, &bound).await?;
        // The literals of each execution decide whether a continuous aggregate answers.
        let is_undecided = !literals.is_empty() && !bucketed_tables(frame, &bound).is_empty();
        let compiling = async move {
            let (mut answered, mut query) = (bound.clone(), None);
            if !is_undecided {
                // A query that a continuous aggregate answers is not reusable.
                use_caggs(&owned, &mut answered, &example.parameters).await?;
                query = ReusableQuery::new(&answered, &example, &owned.ctx);
            }
            let columns = match &query {
                _ if !has_all_values => None,
                Some(query) => Some(Arc::clone(query.columns())),
                None => Some(QueryPlan::new(answered, example)?.columns()),
            };
            Ok((query, columns))
        };
        let (query, columns) = on_query_threads(&frame.ctx, Box::pin(compiling)).await?;
        let declared = &self.shapes.whole.key.parameters;
        if let Some(columns) = columns
            && describe_query(&frame.for_cache(), self.shapes.ast, declared).await?.columns()
                != columns
        {
            return Ok(None);
        }
        let form = query.map_or(StatementForm::Planned, |own| StatementForm::Query(Box::new(own)));
        Ok(Some((form, parameters, kept)))
    }

    /// Returns the form from which the executions of a query get their plans.
    async fn keep_bound(
        &self,
        frame: &Frame,
        ast: &Ast,
        bound: &BoundQuery,
    ) -> Result<Option<KeptQuery>, Error> {
        let mut literals = bound.parameters.iter().skip(self.shapes.whole.key.parameters.len());
        // With its literals, a condition may be leakproof and exclude chunks.
        let keeps_barriers = literals.len() > 0 && bound.relation.has_barrier();
        let query = match keeps_barriers {
            false => Some(bound.clone()),
            // Labels remain parameters.
            true if literals.any(|own| own.enum_id().is_some()) => None,
            true => bind_timeless(frame, ast, self.shape.key.parameters.clone(), true).await?,
        };
        Ok(query.filter(is_worth_keeping).map(|query| KeptQuery { query, keeps_barriers }))
    }

    async fn compile_call(&self, frame: &Frame, ast: &Ast) -> CompiledShape {
        let bound = bind_timeless_call(frame, ast, self.shape.key.parameters.clone()).await?;
        let Some((instance, inputs)) =
            bound.filter(|(_, own)| !self.needs_literals(&own.parameters, own))
        else {
            return Ok(None);
        };
        let code = Arc::new(RoutineCode::of_instance(
            frame,
            frame.bound_routine(&instance.routine),
            &instance,
        )?);
        if inputs.output.is_empty() {
            return Ok(Some((StatementForm::Call(code, None), inputs.parameters, None)));
        }
        let owned = frame.clone();
        let compiling = async move {
            let program =
                RowProgram::new(&inputs, &inputs.parameters, owned.text_style(), &owned.ctx);
            Ok(program.map(|own| {
                (StatementForm::Call(code, Some(Box::new(own))), inputs.parameters, None)
            }))
        };
        on_query_threads(&frame.ctx, Box::pin(compiling)).await
    }

    async fn compile_arguments(&self, frame: &Frame, ast: &Ast) -> CompiledShape {
        let StatementKey { parameters, targets, .. } = &self.shape.key;
        let (bound, is_timeless) =
            bind_arguments(frame, selected_in(ast), targets, parameters.clone()).await?;
        if !is_timeless || self.needs_literals(&bound.parameters, &bound) {
            return Ok(None);
        }
        let owned = frame.clone();
        let compiling = async move {
            let program =
                RowProgram::new(&bound, &bound.parameters, owned.text_style(), &owned.ctx);
            let query = program.map(|own| ReusableQuery { program: Some(own), scan: None });
            Ok(query.map(|own| (StatementForm::Query(Box::new(own)), bound.parameters, None)))
        };
        on_query_threads(&frame.ctx, Box::pin(compiling)).await
    }

    async fn compile_change(&self, frame: &Frame, ast: &Ast, parts: PartCompiler) -> CompiledShape {
        let Some(mut change) =
            compile_change(frame, ast, &self.shape.key.parameters, parts).await?
        else {
            return Ok(None);
        };
        let parameters = change.bound.parameters.clone();
        // Rows of literals need no plan.
        let needs_programs = is_literal_insert(ast);
        if change
            .bound
            .parts_mut()
            .flat_map(|part| part.queries_mut())
            .any(|own| self.needs_literals(&parameters, own))
            || (needs_programs && change.programs.iter().any(|part| part.source.is_none()))
        {
            return Ok(None);
        }
        if self.has_all_values
            && describe_result(frame, &change.bound).await? != self.columns_of_change(frame).await?
        {
            return Ok(None);
        }
        Ok(Some((StatementForm::Change(Mutex::new(vec![change])), parameters, None)))
    }

    /// Returns the columns that a change has with its literals.
    async fn columns_of_change(&self, frame: &Frame) -> Result<Option<SchemaRef>, Error> {
        let frame = &frame.for_cache();
        let bound =
            bind_change(frame, self.shapes.ast, self.shapes.whole.key.parameters.clone()).await?;
        describe_result(frame, &bound).await
    }

    /// Returns true if a literal may name an object, or be read with the fields of an `interval hour` that it is assigned to.
    fn needs_literals(&self, parameters: &[PgType], query: &BoundQuery) -> bool {
        let element = |own: PgType| catalog().element_of(own).unwrap_or(own);
        let is_interval = |own: PgType| element(own).oid == PgType::INTERVAL.oid;
        let mut has_fields =
            |part: &Scalar| is_interval(part.pg_type) && part.pg_type.modifier >= 0;
        parameters.iter().skip(self.shapes.whole.key.parameters.len()).any(|own| {
            catalog().arrow_type(element(*own)) == DataType::UInt32
                || (is_interval(*own) && query.relation.any(&mut has_fields))
        })
    }
}
