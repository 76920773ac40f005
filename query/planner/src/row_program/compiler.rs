//! Compiles a bound query into the steps of a row program. Each function returns `None` for a form that needs a plan.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{compute::SortOptions, datatypes::DataType};
use datafusion::{
    catalog::Session as _, common::ScalarValue, datasource::source_as_provider, logical_expr::Expr,
};
use hypertide_distributed::{ScanIndex, ScanOrder, ScanSpec};
use hypertide_sql::{
    binder::{
        RowsTable,
        tree::{
            BoundQuery, ColumnId, Limit, Relation, Scalar, ScalarKind, SortKey, SubqueryKind,
            TableScan,
        },
    },
    lower::OpenExpression,
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

use super::{
    join_tree::{JoinInput, JoinTree, is_volatile},
    key_tests::{FoundTest, KeyTest, TestValues, TestedTable},
    steps::{JoinSource, JoinStep, Pipeline, ProgramStep, RowCounts, TypedValue},
};
use crate::{
    compiled_expression::CompiledExpression, context::QueryContext, rules::gives_order,
    stored_table::StoredTable, table_lookup::TableLookup,
};

/// Number of relations and of choices of a next input after which the compiler gives up.
const ATTEMPTS_MAX: u32 = 128;
/// The volatile functions that are quick and have no effects, so that a plan can compute them again.
const HARMLESS_FUNCTIONS: [&str; 3] = ["clock_timestamp", "gen_random_uuid", "random"];

/// The columns of some rows, in order.
pub(super) type ColumnLayout = [(ColumnId, DataType)];

pub(super) struct ProgramCompiler<'a> {
    ctx: &'a QueryContext,
    style: TextStyle,
    parameter_count: usize,
    attempts_left: u32,
    pub(super) subqueries: Vec<Pipeline>,
    pub(super) constants: Vec<CompiledExpression>,
    pub(super) has_lookups: bool,
}

/// Steps, and the columns of their rows.
#[derive(Default)]
struct OpenPipeline {
    steps: Vec<ProgramStep>,
    columns: Vec<(ColumnId, DataType)>,
}

/// A way to read the next input of a join.
struct JoinChoice {
    step: JoinStep,
    columns: Vec<(ColumnId, DataType)>,
    /// The conditions that the step does not settle.
    remaining: Vec<Scalar>,
    size: ExpectedRows,
}

/// Estimates of the rows of an input, from few to many.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExpectedRows {
    WithoutLookup,
    ListedKeys,
    RangeOfKeys,
    Unknown,
}

impl<'a> ProgramCompiler<'a> {
    pub(super) const fn new(
        parameter_count: usize,
        style: TextStyle,
        ctx: &'a QueryContext,
    ) -> Self {
        Self {
            ctx,
            style,
            parameter_count,
            attempts_left: ATTEMPTS_MAX,
            subqueries: Vec::new(),
            constants: Vec::new(),
            has_lookups: false,
        }
    }

    /// Returns the main pipeline of a query, and the types of its result.
    pub(super) fn compile_query(
        &mut self,
        query: &BoundQuery,
    ) -> Option<(Pipeline, Vec<DataType>)> {
        let mut may_have_effects = |part: &Scalar| match &part.kind {
            ScalarKind::Call(call, _) => {
                call.volatility == 'v' && !HARMLESS_FUNCTIONS.contains(&call.name)
            }
            kind => matches!(kind, ScalarKind::External(..)),
        };
        if query.relation.any(&mut may_have_effects) || !has_fit_sources(&query.relation) {
            return None;
        }
        let mut relation = query.relation.clone();
        self.lift_subqueries(&mut relation)?;
        self.compile(&relation, None)?.close(query.output.iter().map(|column| column.id))
    }

    /// Returns a pipeline whose only column is a value of each row of a relation.
    pub(super) fn compile_values(
        &mut self,
        relation: &Relation,
        value: &Scalar,
    ) -> Option<Pipeline> {
        let OpenPipeline { mut steps, columns } = self.compile(relation, None)?;
        steps.push(ProgramStep::Compute(self.expression(value, &columns)?));
        Some(Pipeline { steps, outputs: vec![columns.len()] })
    }

    /// Replaces the subqueries that give one value by parameters, and notes the expressions without columns.
    fn lift_subqueries(&mut self, relation: &mut Relation) -> Option<()> {
        let mut lifted = Some(());
        relation.each_scalar_mut(&mut |scalar| {
            lifted = lifted.and_then(|()| self.lift_from(scalar));
            self.note_constants(scalar);
        });
        relation.each_input_mut(&mut |input| {
            lifted = lifted.and_then(|()| self.lift_subqueries(input))
        });
        lifted
    }

    fn lift_from(&mut self, scalar: &mut Scalar) -> Option<()> {
        let mut lifted = Some(());
        scalar.each_operand_mut(&mut |operand| {
            lifted = lifted.and_then(|()| self.lift_from(operand))
        });
        let ScalarKind::Subquery(subquery) = &mut scalar.kind else { return lifted };
        lifted.filter(|()| subquery.relation.outer_columns().is_empty())?;
        self.lift_subqueries(&mut subquery.relation)?;
        let (column, rows) = match subquery.kind {
            SubqueryKind::Value(column) => (Some(column), 2),
            SubqueryKind::Exists => (None, 1),
            SubqueryKind::Quantified { .. } => return Some(()),
            SubqueryKind::Array(_) => return None,
        };
        let fetch = Scalar {
            kind: ScalarKind::Constant(ScalarValue::Int64(Some(rows))),
            pg_type: PgType::INT8,
        };
        let input = std::mem::replace(&mut subquery.relation, Relation::OneRow);
        let first =
            Limit { input, order: Vec::new(), skip: None, fetch: Some(fetch), with_ties: false };
        let (pipeline, types) = self.compile_limit(&first)?.close(column)?;
        let as_parameter = catalog().arrow_type(PgType::of(scalar.pg_type.oid));
        scalar.kind = ScalarKind::Parameter(self.parameter_count + self.subqueries.len());
        self.subqueries.push(pipeline);
        types.iter().all(|own| *own == as_parameter).then_some(())
    }

    fn note_constants(&mut self, scalar: &Scalar) {
        if matches!(
            scalar.kind,
            ScalarKind::Constant(_) | ScalarKind::Parameter(_) | ScalarKind::Session(_)
        ) {
            return;
        }
        match self.expression(scalar, &[]).filter(|_| !is_volatile(scalar)) {
            Some(constant) => self.constants.push(constant),
            None => scalar.each_operand(&mut |operand| self.note_constants(operand)),
        }
    }

    /// Compiles a relation, of which perhaps only the rows of a `limit` are needed.
    fn compile(&mut self, relation: &Relation, limit: Option<&Limit>) -> Option<OpenPipeline> {
        self.attempts_left = self.attempts_left.checked_sub(1)?;
        match relation {
            Relation::Limit(limit) => self.compile_limit(limit),
            Relation::Map { input, add } => {
                let mut pipeline = self.compile(input, limit)?;
                add.iter()
                    .try_for_each(|(id, value)| self.add_column(&mut pipeline, *id, value))?;
                Some(pipeline)
            }
            _ => self.compile_joins(JoinTree::of(relation)?, limit),
        }
    }

    fn compile_limit(&mut self, limit: &Limit) -> Option<OpenPipeline> {
        let mut pipeline = self.compile(&limit.input, Some(limit)).filter(|_| !limit.with_ties)?;
        let key = |SortKey { expression, descending, nulls_first }: &SortKey| {
            let options = SortOptions { descending: *descending, nulls_first: *nulls_first };
            Some((self.typed_value(expression, &pipeline.columns)?, options))
        };
        let order = limit.order.iter().map(key).collect::<Option<_>>()?;
        pipeline.steps.push(ProgramStep::Limit(order, self.counts_of(limit)?));
        Some(pipeline)
    }

    fn counts_of(&self, limit: &Limit) -> Option<Box<RowCounts>> {
        let count = |own: &Option<Scalar>| match own {
            Some(count) => self.expression(count, &[]).filter(|_| !is_volatile(count)).map(Some),
            None => Some(None),
        };
        Some(Box::new(RowCounts { skip: count(&limit.skip)?, fetch: count(&limit.fetch)? }))
    }

    /// Joins the inputs one by one, always the one that promises the fewest rows, and those of left joins last.
    fn compile_joins(
        &mut self,
        mut tree: JoinTree<'_>,
        limit: Option<&Limit>,
    ) -> Option<OpenPipeline> {
        let limit = limit.filter(|_| tree.inputs.len() == 1);
        let mut pipeline = OpenPipeline::default();
        loop {
            self.apply_ready(&mut pipeline, &mut tree)?;
            if tree.inputs.is_empty() {
                return (tree.conditions.is_empty() && tree.computed.is_empty())
                    .then_some(pipeline);
            }
            let choices = tree.inputs.iter().enumerate().filter_map(|(at, input)| {
                Some((at, self.choose(input, &tree.conditions, &pipeline.columns, limit)?))
            });
            let (at, best) =
                choices.min_by_key(|(_, own)| (own.step.left_conditions.is_some(), own.size))?;
            if tree.inputs.remove(at).left_conditions.is_none() {
                tree.conditions = best.remaining;
            }
            pipeline.columns.extend(best.columns);
            pipeline.steps.push(ProgramStep::Join(Box::new(best.step)));
        }
    }

    /// Adds the conditions and the computed columns whose columns are there, each condition as early as possible.
    fn apply_ready(&self, pipeline: &mut OpenPipeline, tree: &mut JoinTree<'_>) -> Option<()> {
        loop {
            let known: BTreeSet<ColumnId> = pipeline.columns.iter().map(|(id, _)| *id).collect();
            let is_ready = |scalar: &Scalar| scalar.outer_columns().is_subset(&known);
            for condition in tree.conditions.extract_if(.., |own| is_ready(own)) {
                pipeline
                    .steps
                    .push(ProgramStep::Filter(self.expression(&condition, &pipeline.columns)?));
            }
            let ready: Vec<_> =
                tree.computed.extract_if(.., |(_, value)| is_ready(value)).collect();
            if ready.is_empty() {
                return Some(());
            }
            ready.iter().try_for_each(|(id, value)| self.add_column(pipeline, *id, value))?;
        }
    }

    /// Returns the step that joins an input to rows with the `earlier` columns.
    fn choose(
        &mut self,
        input: &JoinInput<'_>,
        conditions: &[Scalar],
        earlier: &ColumnLayout,
        limit: Option<&Limit>,
    ) -> Option<JoinChoice> {
        self.attempts_left = self.attempts_left.checked_sub(1)?;
        let conditions = input.left_conditions.as_deref().unwrap_or(conditions);
        let mut choice = match input.relation {
            Relation::Table(scan) => match StoredTable::of_source(&scan.table.source) {
                Some(table) => {
                    let limit = limit.filter(|_| input.left_conditions.is_none());
                    self.choose_lookup(scan, &table, conditions, earlier, limit)?
                }
                None => {
                    let source = JoinSource::Given(source_as_provider(&scan.table.source).ok()?);
                    let positions = scan.columns.iter().map(|(_, at)| *at).collect();
                    JoinChoice::new(source, positions, layout_of(scan), conditions)
                }
            },
            nested => {
                let OpenPipeline { steps, columns } = self.compile(nested, None)?;
                let all = Vec::from_iter(0..columns.len());
                let source = JoinSource::Nested(Pipeline { steps, outputs: all.clone() });
                JoinChoice::new(source, all, columns, conditions)
            }
        };
        for (id, value) in input.computed {
            let value = self.expression(value, &choice.columns)?;
            choice.columns.push((*id, value.data_type().ok()?));
            choice.step.computed.push(value);
        }
        if input.left_conditions.is_some() {
            let joined = [earlier, choice.columns.as_slice()].concat();
            let conditions = choice.remaining.iter().map(|own| self.expression(own, &joined));
            choice.step.left_conditions = Some(conditions.collect::<Option<_>>()?);
        }
        Some(choice)
    }

    fn choose_lookup(
        &mut self,
        scan: &TableScan,
        table: &StoredTable,
        conditions: &[Scalar],
        earlier: &ColumnLayout,
        limit: Option<&Limit>,
    ) -> Option<JoinChoice> {
        let columns = layout_of(scan);
        let name = |(_, at): &(ColumnId, usize)| {
            Some(table.table().columns.columns.get(*at)?.name.as_str())
        };
        let names = scan.columns.iter().map(name).collect::<Option<_>>()?;
        let tested = TestedTable { table, columns: &columns, names, earlier };
        let (mut keys, mut tests) = (Vec::<Expr>::new(), Vec::new());
        let (mut remaining, mut paired_by) = (Vec::new(), None);
        for condition in conditions {
            let is_own = columns.iter().any(|(id, _)| condition.outer_columns().contains(id));
            let found = is_own.then(|| self.find_test(condition, &tested)).flatten();
            if found.as_ref().is_none_or(|own| matches!(own.values, TestValues::Joined(_))) {
                remaining.push(condition.clone());
            }
            let Some(FoundTest { operand, key, values }) = found else { continue };
            if let (TestValues::Joined(value), None) = (&values, &paired_by) {
                paired_by = Some([value.clone(), self.typed_value(operand, &columns)?]);
            }
            tests.push(KeyTest { key: keys.len(), values });
            keys.push(key);
        }
        // A scan reads at least one column, and each only once.
        let mut read: BTreeSet<usize> = scan.columns.iter().map(|(_, at)| *at).collect();
        read.extend(read.is_empty().then_some(0).filter(|_| !scan.table.columns.is_empty()));
        let limit = limit.filter(|limit| remaining.is_empty() && limit.fetch.is_some());
        let order = limit.and_then(|limit| scan_order(scan, table, limit.order.first()?, self.ctx));
        let counts = limit.filter(|limit| limit.order.is_empty() || order.is_some());
        let counts = counts.and_then(|limit| self.counts_of(limit));
        let lookup =
            TableLookup::new(table.clone(), &Vec::from_iter(read.clone()), &keys, order, self.ctx)?;
        let indexed = tests.iter().filter(|test| lookup.is_indexed(test.key));
        let sizes = indexed.map(|test| match test.values.is_list() {
            true => ExpectedRows::ListedKeys,
            false => ExpectedRows::RangeOfKeys,
        });
        let size = sizes.min().unwrap_or(ExpectedRows::Unknown);
        self.has_lookups = true;
        let positions = scan.columns.iter().map(|(_, at)| read.range(..*at).count()).collect();
        let source = JoinSource::Stored(Box::new(lookup), tests, counts);
        let mut choice = JoinChoice::new(source, positions, columns, &remaining);
        choice.step.paired_by = paired_by;
        Some(JoinChoice { size, ..choice })
    }

    fn add_column(&self, pipeline: &mut OpenPipeline, id: ColumnId, value: &Scalar) -> Option<()> {
        let value = self.expression(value, &pipeline.columns)?;
        pipeline.columns.push((id, value.data_type().ok()?));
        pipeline.steps.push(ProgramStep::Compute(value));
        Some(())
    }

    pub(super) fn open(&self, scalar: &Scalar, columns: &ColumnLayout) -> Option<OpenExpression> {
        OpenExpression::over(scalar, columns, self.style, Arc::clone(self.ctx.config().options()))
            .ok()?
    }

    pub(super) fn expression(
        &self,
        scalar: &Scalar,
        columns: &ColumnLayout,
    ) -> Option<CompiledExpression> {
        CompiledExpression::of_open(self.open(scalar, columns)?, self.ctx).ok()
    }

    pub(super) fn typed_value(
        &self,
        scalar: &Scalar,
        columns: &ColumnLayout,
    ) -> Option<TypedValue> {
        Some(TypedValue { expression: self.expression(scalar, columns)?, pg_type: scalar.pg_type })
    }
}

impl OpenPipeline {
    /// Returns the pipeline with these result columns, and their types.
    fn close(self, ids: impl IntoIterator<Item = ColumnId>) -> Option<(Pipeline, Vec<DataType>)> {
        let find = |id| self.columns.iter().enumerate().find(|(_, (known, _))| *known == id);
        let found = ids.into_iter().map(|id| find(id).map(|(at, (_, own))| (at, own.clone())));
        let (outputs, types) = found.collect::<Option<(Vec<_>, Vec<_>)>>()?;
        Some((Pipeline { steps: self.steps, outputs }, types))
    }
}

impl JoinChoice {
    fn new(
        source: JoinSource,
        positions: Vec<usize>,
        columns: Vec<(ColumnId, DataType)>,
        remaining: &[Scalar],
    ) -> Self {
        let step = JoinStep {
            source,
            columns: positions,
            computed: Vec::new(),
            paired_by: None,
            left_conditions: None,
        };
        Self { step, columns, remaining: remaining.to_vec(), size: ExpectedRows::WithoutLookup }
    }
}

/// Returns true if a relation and its subqueries consist of steps over ordinary tables and [`RowsTable`]s.
fn has_fit_sources(relation: &Relation) -> bool {
    let mut is_fit = match relation {
        Relation::Table(scan) => match StoredTable::of_source(&scan.table.source) {
            Some(table) => table.table().hypertable().is_none(),
            None => source_as_provider(&scan.table.source).is_ok_and(|own| own.is::<RowsTable>()),
        },
        Relation::OneRow | Relation::Map { .. } | Relation::Filter { .. } => true,
        Relation::Join(_) | Relation::Limit(_) => true,
        _ => false,
    };
    relation.each_scalar(&mut |scalar| {
        scalar
            .each_subquery(&mut |subquery| is_fit = is_fit && has_fit_sources(&subquery.relation));
    });
    relation.each_input(&mut |input| is_fit = is_fit && has_fit_sources(input));
    is_fit
}

fn layout_of(scan: &TableScan) -> Vec<(ColumnId, DataType)> {
    let schema = scan.table.source.schema();
    scan.columns.iter().map(|(id, at)| (*id, schema.field(*at).data_type().clone())).collect()
}

/// Returns the order in which a scan finds the first rows by a sort key.
fn scan_order(
    scan: &TableScan,
    table: &StoredTable,
    key: &SortKey,
    ctx: &QueryContext,
) -> Option<ScanOrder> {
    let (_, at) =
        scan.columns.iter().find(|(id, _)| key.expression.kind == ScalarKind::Column(*id))?;
    let column = table.table().columns.columns.get(*at)?;
    let indexes = ScanIndex::all_of(&ctx.statement().snapshot.defining().catalog, table.table());
    let spec = ScanSpec { indexes, ..ScanSpec::of(table.table(), Some(&[*at])) };
    // A scan reads rows with values first.
    let is_fit = gives_order(column.column_type, spec.index_on(&column.name).is_some())
        && !(column.nullable && key.nulls_first);
    is_fit.then(|| ScanOrder {
        column: column.name.clone(),
        descending: key.descending,
        rows: None,
    })
}
