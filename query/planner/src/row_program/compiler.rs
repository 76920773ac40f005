//! Compiles a bound query into the steps of a row program. Each function returns `None` for a form that needs a plan.

mod lookup_choice;
mod nested_choice;

use std::{collections::BTreeSet, sync::Arc};

use arrow::{compute::SortOptions, datatypes::DataType};
use datafusion::{catalog::Session as _, config::ConfigOptions, datasource::source_as_provider};
use hypertide_sql::{
    binder::tree::{
        ColumnId, Join, JoinKind, Limit, Relation, Scalar, ScalarKind, SortKey, SubqueryKind,
        TableScan,
    },
    lower::OpenExpression,
    pg_types::text_output::TextStyle,
};

use self::lookup_choice::limit_below;
use super::{
    fit_forms::{has_small_constants, is_constant_call, is_repeatable},
    join_tree::{JoinInput, JoinTree, is_volatile},
    limited_join::{JoinLimit, LimitedJoin},
    recursion::read_last_step,
    steps::{JoinSource, JoinStep, Pipeline, ProgramStep, RowCounts, TypedValue},
    subprogram::{RowSubprogram, first_rows, plain_type},
};
use crate::{
    catalog_function::slot::{is_slot_call, may_wait},
    compiled_expression::CompiledExpression,
    context::QueryContext,
    stored_table::StoredTable,
    table_slot::TableSlot,
};

/// Number of relations and of choices of a next input after which the compiler gives up.
const ATTEMPTS_MAX: u32 = 128;
/// Greatest number of cells of VALUES.
const CELLS_MAX: usize = 256;
/// The ids of the compiler's own columns lie between those of the binder and those of the planner.
const FIRST_COLUMN_ID: u32 = 1 << 31;

/// The columns of some rows, in order.
pub(super) type ColumnLayout = [(ColumnId, DataType)];

pub(super) struct ProgramCompiler<'a> {
    pub(super) ctx: &'a QueryContext,
    pub(super) style: TextStyle,
    pub(super) options: Arc<ConfigOptions>,
    attempts_left: u32,
    added_columns: u32,
    /// Number of lookups so far that read a table without an index or a limit.
    table_scans: u32,
    /// The same with or without a limit.
    pub(super) unindexed_lookups: u32,
    open: OpenSubprogram,
    pub(super) reads_tables: bool,
    pub(super) has_operators: bool,
}

/// The parts of the innermost [`RowSubprogram`] so far.
#[derive(Default)]
struct OpenSubprogram {
    parameter_count: usize,
    subqueries: Vec<Pipeline>,
    constants: Vec<CompiledExpression>,
}

/// Steps, and the columns of their rows.
#[derive(Default)]
pub(super) struct OpenPipeline {
    pub(super) steps: Vec<ProgramStep>,
    pub(super) columns: Vec<(ColumnId, DataType)>,
}

/// A way to read the next input of a join.
struct JoinChoice {
    step: JoinStep,
    columns: Vec<(ColumnId, DataType)>,
    /// The conditions that the step does not settle.
    remaining: Vec<Scalar>,
    size: ExpectedRows,
    /// `None` if it reads all its rows at once.
    limit: Option<JoinLimit>,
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
    pub(super) fn new(style: TextStyle, ctx: &'a QueryContext) -> Self {
        Self {
            ctx,
            style,
            options: Arc::clone(ctx.config().options()),
            attempts_left: ATTEMPTS_MAX,
            added_columns: 0,
            table_scans: 0,
            unindexed_lookups: 0,
            open: OpenSubprogram::default(),
            reads_tables: false,
            has_operators: false,
        }
    }

    /// Compiles a relation without outer columns. Returns its `outputs`, or else all its columns.
    pub(super) fn compile_subprogram(
        &mut self,
        mut relation: Relation,
        outputs: Option<&[ColumnId]>,
        parameter_count: usize,
    ) -> Option<(RowSubprogram, Vec<(ColumnId, DataType)>)> {
        is_repeatable(&relation).then_some(())?;
        let own = OpenSubprogram { parameter_count, ..OpenSubprogram::default() };
        let outer = std::mem::replace(&mut self.open, own);
        let main = self.lift_subqueries(&mut relation).and_then(|()| self.compile(&relation, None));
        let OpenSubprogram { subqueries, constants, .. } = std::mem::replace(&mut self.open, outer);
        let (main, columns) = main?.close(outputs)?;
        Some((RowSubprogram { parameter_count, subqueries, main, constants }, columns))
    }

    /// Returns the number of the parameters so far, with the values of subqueries.
    pub(super) const fn next_parameter(&self) -> usize {
        self.open.parameter_count + self.open.subqueries.len()
    }

    pub(super) const fn new_column_id(&mut self) -> ColumnId {
        self.added_columns += 1;
        ColumnId(FIRST_COLUMN_ID + self.added_columns)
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

    /// Replaces the subqueries and calls that give one value for all rows by parameters, and notes the expressions without columns.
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
        if is_constant_call(scalar) {
            let value = self.expression(scalar, &[])?;
            let has_type = value.data_type().ok()? == plain_type(scalar.pg_type);
            scalar.kind = ScalarKind::Parameter(self.next_parameter());
            self.open
                .subqueries
                .push(Pipeline { steps: vec![ProgramStep::Compute(value)], outputs: vec![0] });
            return lifted.filter(|()| has_type);
        }
        let ScalarKind::Subquery(subquery) = &mut scalar.kind else { return lifted };
        lifted?;
        if !subquery.relation.outer_columns().is_empty() {
            return Some(());
        }
        self.lift_subqueries(&mut subquery.relation)?;
        let (column, rows) = match subquery.kind {
            SubqueryKind::Value(column) => (Some(column), 2),
            SubqueryKind::Exists => (None, 1),
            SubqueryKind::Quantified { .. } | SubqueryKind::Array(_) => return Some(()),
        };
        let first = first_rows(
            std::mem::replace(&mut subquery.relation, Relation::OneRow),
            Vec::new(),
            rows,
        );
        let (pipeline, columns) = self.compile(&first, None)?.close(Some(column.as_slice()))?;
        scalar.kind = ScalarKind::Parameter(self.next_parameter());
        self.open.subqueries.push(pipeline);
        columns.iter().all(|(_, own)| *own == plain_type(scalar.pg_type)).then_some(())
    }

    fn note_constants(&mut self, scalar: &Scalar) {
        if matches!(
            scalar.kind,
            ScalarKind::Constant(_) | ScalarKind::Parameter(_) | ScalarKind::Session(_)
        ) {
            return;
        }
        match self.expression(scalar, &[]).filter(|_| !is_volatile(scalar)) {
            Some(constant) => self.open.constants.push(constant),
            None => scalar.each_operand(&mut |operand| self.note_constants(operand)),
        }
    }

    /// Compiles a relation, of which perhaps only the rows of a `limit` are needed.
    pub(super) fn compile(
        &mut self,
        relation: &Relation,
        limit: Option<&Limit>,
    ) -> Option<OpenPipeline> {
        self.attempts_left = self.attempts_left.checked_sub(1)?;
        match relation {
            Relation::Limit(limit) => self.compile_limit(limit),
            Relation::Map { input, add } => {
                let limit = limit.map(|own| limit_below(own, add));
                let mut pipeline = self.compile(input, limit.as_ref())?;
                add.iter()
                    .try_for_each(|(id, value)| self.add_column(&mut pipeline, *id, value))?;
                Some(pipeline)
            }
            Relation::Join(join) if join.kind == JoinKind::Full => self.compile_full_join(join),
            Relation::OneRow | Relation::Table(_) | Relation::Filter { .. } | Relation::Join(_) => {
                match self.join_subquery(relation) {
                    Some(joined) => self.compile(&joined, limit),
                    None => self.compile_joins(JoinTree::of(relation)?, limit),
                }
            }
            Relation::Values { rows, columns } => {
                self.compile_listed(rows, columns.iter().map(|(id, _)| *id))
            }
            Relation::Shared { definition, columns } => {
                let (own, defined): (Vec<_>, Vec<_>) = columns.iter().copied().unzip();
                let (program, columns) =
                    self.compile_per_row(definition.relation.clone(), Some(&defined), &[])?;
                let columns = own.into_iter().zip(columns).map(|(id, (_, own))| (id, own));
                Some(OpenPipeline::of(JoinSource::PerRow(program), columns.collect()))
            }
            Relation::Aggregate(_)
            | Relation::Window { .. }
            | Relation::Expand(_)
            | Relation::FirstOfEach { .. }
            | Relation::SetOperation(_) => self.compile_operator(relation),
            Relation::Recursive(recursive) => self.compile_recursion(recursive),
            Relation::LastStep { recursion, columns } => Some(read_last_step(*recursion, columns)),
            Relation::GapFill(_) => None,
        }
    }

    fn compile_listed(
        &self,
        rows: &[Vec<Scalar>],
        ids: impl Iterator<Item = ColumnId>,
    ) -> Option<OpenPipeline> {
        (rows.iter().flatten().count() <= CELLS_MAX).then_some(())?;
        let (mut cells, mut columns) = (Vec::new(), Vec::new());
        for (at, id) in ids.enumerate() {
            let column = rows.iter().map(|row| self.expression(row.get(at)?, &[]));
            let column: Vec<_> = column.collect::<Option<_>>()?;
            columns.push((id, column.first()?.data_type().ok()?));
            cells.push(column);
        }
        Some(OpenPipeline::of(JoinSource::Listed(rows.len(), cells), columns))
    }

    fn compile_limit(&mut self, limit: &Limit) -> Option<OpenPipeline> {
        let mut pipeline = self.compile(&limit.input, Some(limit))?;
        let mut order = limit.order.clone();
        for key in &mut order {
            self.attach_subqueries(&mut pipeline, &mut key.expression)?;
        }
        let key = |SortKey { expression, descending, nulls_first }: &SortKey| {
            let options = SortOptions { descending: *descending, nulls_first: *nulls_first };
            Some((self.typed_value(expression, &pipeline.columns)?, options))
        };
        let order = order.iter().map(key).collect::<Option<_>>()?;
        pipeline.steps.push(ProgramStep::Limit(order, self.counts_of(limit)?));
        Some(pipeline)
    }

    fn counts_of(&self, limit: &Limit) -> Option<Box<RowCounts>> {
        let count = |own: &Option<Scalar>| match own {
            Some(count) => self.expression(count, &[]).filter(|_| !is_volatile(count)).map(Some),
            None => Some(None),
        };
        let (skip, fetch) = (count(&limit.skip)?, count(&limit.fetch)?);
        Some(Box::new(RowCounts { skip, fetch, with_ties: limit.with_ties }))
    }

    /// Joins the inputs one by one, always the one that promises the fewest rows, and those of left joins last.
    fn compile_joins(
        &mut self,
        mut tree: JoinTree<'_>,
        limit: Option<&Limit>,
    ) -> Option<OpenPipeline> {
        let is_ordered = limit.is_some_and(|own| !own.order.is_empty());
        let limit = limit.map(|own| limit_below(own, &tree.computed));
        let (mut pipeline, mut limited) = (OpenPipeline::default(), Vec::new());
        self.apply_ready(&mut pipeline, &mut tree)?;
        while !tree.inputs.is_empty() {
            let choices = tree.inputs.iter().enumerate().filter_map(|(at, input)| {
                Some((at, self.choose(input, &tree.conditions, &pipeline.columns, limit.as_ref())?))
            });
            let (at, best) = choices.min_by_key(|(_, own)| {
                (own.step.left_conditions.is_some(), own.size, is_ordered && own.limit.is_none())
            })?;
            if tree.inputs.remove(at).left_conditions.is_none() {
                tree.conditions = best.remaining;
            }
            self.table_scans +=
                u32::from(best.size == ExpectedRows::Unknown && best.limit.is_none());
            self.unindexed_lookups += u32::from(best.size == ExpectedRows::Unknown);
            pipeline.columns.extend(best.columns);
            match best.limit {
                Some(limit) => {
                    limited.push((std::mem::take(&mut pipeline.steps), best.step, limit))
                }
                None => pipeline.steps.push(ProgramStep::Join(Box::new(best.step))),
            }
            self.apply_ready(&mut pipeline, &mut tree)?;
        }
        for (earlier, join, limit) in limited.into_iter().rev() {
            let later = std::mem::replace(&mut pipeline.steps, earlier);
            pipeline.steps.push(ProgramStep::LimitedJoin(Box::new(LimitedJoin {
                join,
                limit,
                later,
            })));
        }
        (tree.conditions.is_empty() && tree.computed.is_empty()).then_some(pipeline)
    }

    fn compile_full_join(&mut self, join: &Join) -> Option<OpenPipeline> {
        let mut pipeline = self.compile(&join.left, None)?;
        let (right, columns) = self.compile(&join.right, None)?.close(None)?;
        let all = Vec::from_iter(0..columns.len());
        let JoinChoice { step, columns, .. } =
            JoinChoice::new(JoinSource::Nested(right), all, columns, &[]);
        pipeline.columns.extend(columns);
        let condition = |own| self.expression(own, &pipeline.columns).filter(|_| !is_volatile(own));
        let left_conditions = Some(join.conditions.iter().map(condition).collect::<Option<_>>()?);
        let step = JoinStep { left_conditions, is_full: true, ..step };
        pipeline.steps.push(ProgramStep::Join(Box::new(step)));
        Some(pipeline)
    }

    /// Adds the conditions and the computed columns whose columns are there, each condition as early as possible.
    fn apply_ready(&mut self, pipeline: &mut OpenPipeline, tree: &mut JoinTree<'_>) -> Option<()> {
        loop {
            let known: BTreeSet<ColumnId> = pipeline.columns.iter().map(|(id, _)| *id).collect();
            let is_ready = |scalar: &Scalar| scalar.outer_columns().is_subset(&known);
            let mut ready: Vec<_> = tree.conditions.extract_if(.., |own| is_ready(own)).collect();
            // Subqueries and routines run for as few rows as possible.
            ready.sort_by_key(|own| {
                own.any(&mut |part| {
                    matches!(part.kind, ScalarKind::Subquery(_)) || is_slot_call(part)
                })
            });
            for mut condition in ready {
                self.attach_subqueries(pipeline, &mut condition)?;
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
                    // A further attempt would give the first rows a second draw of their volatile columns.
                    let reads_draws = |(id, _): &(ColumnId, Scalar)| {
                        conditions.iter().any(|own| own.outer_columns().contains(id))
                    };
                    let limit = limit.filter(|_| {
                        input.left_conditions.is_none() && !input.computed.iter().any(reads_draws)
                    });
                    self.choose_lookup(scan, &table, conditions, earlier, limit)?
                }
                None => {
                    let source = match TableSlot::of_scan(scan) {
                        Some(slot) => {
                            self.reads_tables = true;
                            JoinSource::Slot(slot.number)
                        }
                        None => JoinSource::Given(source_as_provider(&scan.table.source).ok()?),
                    };
                    let positions = scan.columns.iter().map(|(_, at)| *at).collect();
                    JoinChoice::new(source, positions, layout_of(scan), conditions)
                }
            },
            lateral if !lateral.outer_columns().is_empty() => {
                let (program, columns) = self.compile_per_row(lateral.clone(), None, earlier)?;
                let all = Vec::from_iter(0..columns.len());
                let choice = JoinChoice::new(JoinSource::PerRow(program), all, columns, conditions);
                JoinChoice { size: ExpectedRows::RangeOfKeys, ..choice }
            }
            nested => self.choose_nested(nested, conditions, earlier)?,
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

    pub(super) fn add_column(
        &mut self,
        pipeline: &mut OpenPipeline,
        id: ColumnId,
        value: &Scalar,
    ) -> Option<()> {
        if value.kind == ScalarKind::RowSerial {
            pipeline.columns.push((id, DataType::Int64));
            pipeline.steps.push(ProgramStep::Number);
            return Some(());
        }
        let mut value = value.clone();
        self.attach_subqueries(pipeline, &mut value)?;
        let value = self.expression(&value, &pipeline.columns)?;
        pipeline.columns.push((id, value.data_type().ok()?));
        pipeline.steps.push(ProgramStep::Compute(value));
        Some(())
    }

    pub(super) fn open(&self, scalar: &Scalar, columns: &ColumnLayout) -> Option<OpenExpression> {
        let open = OpenExpression::over(scalar, columns, self.style, Arc::clone(&self.options));
        open.ok()?.filter(has_small_constants)
    }

    pub(super) fn expression(
        &self,
        scalar: &Scalar,
        columns: &ColumnLayout,
    ) -> Option<CompiledExpression> {
        self.compile_open(self.open(scalar, columns)?, scalar)
    }

    /// Compiles the open form of an expression.
    pub(super) fn compile_open(
        &self,
        mut open: OpenExpression,
        scalar: &Scalar,
    ) -> Option<CompiledExpression> {
        open.may_take_long |= scalar.any(&mut may_wait);
        CompiledExpression::of_open(open, self.ctx).ok()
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
    /// Creates a pipeline that returns the rows of a source.
    pub(super) fn of(source: JoinSource, columns: Vec<(ColumnId, DataType)>) -> Self {
        let all = Vec::from_iter(0..columns.len());
        let JoinChoice { step, columns, .. } = JoinChoice::new(source, all, columns, &[]);
        Self { steps: vec![ProgramStep::Join(Box::new(step))], columns }
    }

    /// Returns the pipeline with these result columns, or else with all.
    pub(super) fn close(
        self,
        ids: Option<&[ColumnId]>,
    ) -> Option<(Pipeline, Vec<(ColumnId, DataType)>)> {
        let all = || self.columns.iter().cloned().enumerate();
        let find = |id: &ColumnId| all().find(|(_, (known, _))| known == id);
        let (outputs, columns) = match ids {
            Some(ids) => ids.iter().map(find).collect::<Option<_>>()?,
            None => all().collect(),
        };
        Some((Pipeline { steps: self.steps, outputs }, columns))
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
            is_full: false,
        };
        Self {
            step,
            columns,
            remaining: remaining.to_vec(),
            size: ExpectedRows::WithoutLookup,
            limit: None,
        }
    }
}

fn layout_of(scan: &TableScan) -> Vec<(ColumnId, DataType)> {
    let schema = scan.table.source.schema();
    scan.columns.iter().map(|(id, at)| (*id, schema.field(*at).data_type().clone())).collect()
}
