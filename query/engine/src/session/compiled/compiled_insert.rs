//! Binds the template of an INSERT, and compiles its cells, the defaults, DO UPDATE and RETURNING.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::SchemaRef;
use hypertide_meta::catalog::Table;
use hypertide_planner::compiled_expression::{CompiledExpression, CompiledQuery};
use hypertide_proto::{ids::TableId, schema::Column, trigger::TriggerEvent};
use hypertide_runtime::{
    Error,
    access::{ChangeRights, Rights},
};
use hypertide_sql::{
    binder::{
        label_results,
        statement::{
            Action, BoundChange, BoundStatement, Conflict, Insertion, Part, bind_reusable_statement,
        },
        tree::{BoundQuery, Relation, Scalar, ScalarKind},
    },
    parser::{
        Statement,
        limits::check_expressions,
        value_list::{CellKind, ValueList},
    },
    pg_types::{catalog::enums::EnumDefinition, pg_type::PgType, text_output::TextStyle},
};

use super::{ListedInsert, RuleKind};
use crate::session::{
    Frame,
    frame::CatalogUse,
    plan_query::{bind, name_objects},
    resolve_table::{called_sequence, default_of, find_named, for_writers},
    statement_cache::changes::UpdateForm,
};

/// An INSERT that needs no plan. It is valid for the definitions, role, search path and style that it was bound with.
#[derive(Debug)]
pub(crate) struct CompiledInsert {
    /// The table, with all constraints that new rows must satisfy.
    pub(crate) table: Arc<Table>,
    pub(crate) conflict: Option<Conflict>,
    /// True if AFTER triggers may fire. A statement with others is planned.
    pub(crate) fires_triggers: bool,
    /// The query of DO UPDATE.
    pub(crate) update: Option<UpdateForm>,
    pub(crate) returning: Option<CompiledQuery>,
    /// The rules of the table, in order.
    pub(crate) rules: Vec<(RuleKind, Arc<CompiledQuery>)>,
    /// One for each column of the table.
    pub(super) columns: Vec<CompiledColumn>,
    pub(super) schema: SchemaRef,
    pub(crate) style: TextStyle,
    /// Types of the template's parameters.
    parameters: Vec<PgType>,
    needed: ChangeRights,
}

/// The sources of a column's values.
#[derive(Debug)]
pub(super) struct CompiledColumn {
    /// Its number in the list; `None` if the statement omits the column.
    pub(super) listed: Option<usize>,
    /// One for each row of the template, or the default of an omitted column.
    pub(super) cells: Vec<CompiledCell>,
    /// The labels of a column of enums.
    pub(super) labels: Option<EnumDefinition>,
}

/// A cell of a template.
#[derive(Debug)]
pub(super) enum CompiledCell {
    Expression(CompiledExpression),
    /// A default that takes the next value of this sequence.
    Sequence(TableId),
    /// A value that needs a plan, unless it only fills up a row of the template.
    Planned,
}

impl CompiledInsert {
    /// Compiles the template of a statement; `None` if it needs a plan.
    pub(super) async fn new(
        mut frame: Frame,
        listed: &Arc<ListedInsert>,
    ) -> Result<Option<Self>, Error> {
        let Statement::Change(change) = listed.template().as_ref() else {
            unreachable!("a template is an INSERT")
        };
        check_expressions(&change.tree)?;
        frame.statement.text = Arc::clone(&listed.template.text);
        let declared = listed.list.template.parameters.clone();
        let owned = frame.clone();
        let listed = Arc::clone(listed);
        let tree = change.tree.as_ref().clone();
        let binding = bind(&frame, tree, declared, move |tree, schema, environment| {
            let BoundStatement { steps, body, parameters, is_timeless } =
                bind_reusable_statement(tree, schema, environment)?;
            let (Part::Change(mut bound), true) = (body, is_timeless && steps.is_empty()) else {
                return Ok(None);
            };
            if let Some(returning) = &mut bound.returning {
                label_results(&mut returning.query, schema)?;
                name_objects(&mut returning.query, schema);
            }
            Self::of_bound(&owned, &listed.list, *bound, parameters)
        });
        let Some(mut insert) = binding.await? else { return Ok(None) };
        for kind in RuleKind::all_of(&insert.table) {
            let own = frame.clone().with_own_catalog_use();
            let query = kind.compile(&own, &insert.table).await?.value.direct.clone();
            let Some(query) = query.filter(|_| own.catalog_use() < CatalogUse::Content) else {
                return Ok(None);
            };
            insert.rules.push((kind, query));
        }
        Ok(Some(insert))
    }

    fn of_bound(
        frame: &Frame,
        list: &ValueList,
        bound: BoundChange,
        parameters: Vec<PgType>,
    ) -> Result<Option<Self>, Error> {
        let needed = ChangeRights::of(&bound);
        let BoundChange { table, action, returning, .. } = bound;
        let Action::Insert(Insertion { rows: Some(rows), conflict, .. }) = action else {
            unreachable!("the binder returns a query for the rows of a template")
        };
        let table =
            find_named(&frame.snapshot.image, Some(&table.schema), &table.name, &frame.path);
        let table = for_writers(table?);
        if frame.rights.row_security(&table).is_some() {
            return Ok(None);
        }
        let is_upsert = conflict.as_ref().is_some_and(|conflict| conflict.update.is_some());
        let mut triggers = table.triggers.iter().map(|one| &one.rule).filter(|rule| {
            rule.clauses.events.contains(&TriggerEvent::Insert)
                || (is_upsert && rule.clauses.events.contains(&TriggerEvent::Update))
        });
        let fires_triggers = triggers.clone().next().is_some();
        // These could observe that the cells of all rows are computed at once.
        if triggers.any(|rule| rule.clauses.is_before || rule.condition.is_some()) {
            return Ok(None);
        }
        let style = frame.text_style();
        let compile = |query: Option<&BoundQuery>| match query {
            None => Ok(Some(None)),
            Some(query) => CompiledQuery::new(query, style, &frame.ctx).map(|new| new.map(Some)),
        };
        let update = conflict.as_ref().and_then(|conflict| conflict.update.as_ref());
        let (Some(columns), Some(update), Some(returning)) = (
            compile_columns(frame, &table, list, &rows)?,
            compile(update.map(|update| &update.query))?,
            compile(returning.as_ref().map(|returning| &returning.query))?,
        ) else {
            return Ok(None);
        };
        Ok(Some(Self {
            schema: table.columns.to_arrow(),
            table,
            conflict,
            fires_triggers,
            update: update.map(|own| UpdateForm::Direct(Arc::new(own))),
            returning,
            rules: Vec::new(),
            columns,
            style,
            parameters,
            needed,
        }))
    }

    /// Checks the rights to change the table, and to read it if the statement uses its values.
    pub(crate) fn check_rights(&self, rights: &Rights) -> Result<(), Error> {
        rights.check_change(&self.needed, &self.table)
    }

    /// Returns true if a default takes values of a sequence.
    pub(crate) fn has_sequence(&self) -> bool {
        let mut cells = self.columns.iter().flat_map(|column| &column.cells);
        cells.any(|cell| matches!(cell, CompiledCell::Sequence(_)))
    }

    /// Returns the labels of the column at a position, if it holds enums.
    pub(crate) fn labels_at(&self, position: usize) -> Option<&EnumDefinition> {
        self.columns.get(position)?.labels.as_ref()
    }

    /// Returns the type of a parameter of the template.
    pub(super) fn parameter_type(&self, at: usize) -> PgType {
        *self.parameters.get(at).expect("the binder has a type for each declared parameter")
    }
}

/// Compiles the query for the rows of a template: VALUES, and the defaults of the other columns.
fn compile_columns(
    frame: &Frame,
    table: &Table,
    list: &ValueList,
    query: &BoundQuery,
) -> Result<Option<Vec<CompiledColumn>>, Error> {
    let (source, defaults) = match &query.relation {
        Relation::Map { input, add } => (input.as_ref(), add.as_slice()),
        other => (other, [].as_slice()),
    };
    let Relation::Values { rows, columns: given } = source else { return Ok(None) };
    let mut columns = Vec::with_capacity(query.output.len());
    for (output, column) in query.output.iter().zip(&table.columns.columns) {
        let listed = given.iter().position(|(id, _)| *id == output.id);
        let values = rows.iter().filter_map(|row| row.get(listed?));
        let default = defaults.iter().filter(|(id, _)| *id == output.id).map(|(_, value)| value);
        let mut cells = Vec::new();
        for (row, value) in values.chain(default).enumerate() {
            let group = listed.and_then(|number| list.columns.get(number)?.get(row));
            let is_default = group.is_none_or(|group| group.kind() == CellKind::Default);
            cells.push(
                match CompiledExpression::new(value, None, frame.text_style(), &frame.ctx)? {
                    _ if needs_literals(value, &list.template.parameters) => return Ok(None),
                    _ if reads_running_clock(value) => CompiledCell::Planned,
                    Some(expression) => CompiledCell::Expression(expression),
                    None if is_default => sequence_cell(frame, column)?,
                    None => return Ok(None),
                },
            );
        }
        columns.push(CompiledColumn { listed, cells, labels: frame.user_types().enum_of(column)? });
    }
    // Two columns take the values of one sequence in turns.
    let mut first_columns = BTreeMap::new();
    let shares_sequence = columns.iter().enumerate().any(|(at, column)| {
        column.cells.iter().any(|cell| {
matches!(cell, CompiledCell::Sequence(id) if *first_columns.entry(*id).or_insert(at) != at)
})
    });
    Ok((!shares_sequence).then_some(columns))
}

/// Returns true for `clock_timestamp()`. Computed for a whole group at once, its rows would share a microsecond.
pub(crate) fn reads_running_clock(value: &Scalar) -> bool {
    value.any(&mut |part| {
        matches!(&part.kind, ScalarKind::Call(procedure, _) if procedure.name == "clock_timestamp")
    })
}

fn sequence_cell(frame: &Frame, column: &Column) -> Result<CompiledCell, Error> {
    let sequence = default_of(column)?.and_then(|default| called_sequence(frame, &default));
    Ok(sequence.map_or(CompiledCell::Planned, |sequence| CompiledCell::Sequence(sequence.id)))
}

/// Returns true if a parameter without a declared type may differ from the quoted literal that it stands for. The binder reads a
/// literal once for each use, as in BETWEEN, and with the fields of an interval, as in `'1'::interval hour`.
fn needs_literals(value: &Scalar, declared: &[Option<PgType>]) -> bool {
    let (mut used, mut has_fields) = (BTreeSet::new(), false);
    let is_repeated = value.any(&mut |part| {
        has_fields |= part.pg_type.oid == PgType::INTERVAL.oid && part.pg_type.modifier >= 0;
        matches!(part.kind, ScalarKind::Parameter(at) if declared.get(at) == Some(&None) && !used.insert(at))
    });
    is_repeated || (has_fields && !used.is_empty())
}
