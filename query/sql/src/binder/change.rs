//! Expressions of statements that change rows: new values, conditions and RETURNING.
//!
//! `INSERT ... VALUES` uses [`Binder::bind_values`], `INSERT ... SELECT` [`Binder::bind_insert_query`]. UPDATE, DELETE, RETURNING
//! and ON CONFLICT use a [`ChangeScope`]:
//!
//! ```text
//! UPDATE t SET a = x.b FROM x WHERE t.id = x.id RETURNING t.a
//!
//! let mut scope = ChangeScope::open(&mut binder, &table, "t")?;
//! let from = scope.add_from(&items)?;                 // Some(x)
//! let condition = scope.bind_condition(&condition)?;  // t.id = x.id
//! let value = scope.bind_assignment(&expr, &column)?; // x.b, in the type of t.a
//! let returning = scope.bind_returning(&items)?;
//! ```

use std::{collections::BTreeMap, sync::Arc};

use sqlparser::{
    ast::{self, AssignmentTarget, Expr, ObjectName, SelectItem, Spanned as _, TableWithJoins},
    tokenizer::Location,
};

use super::{
    Binder, Origin,
    expression::title,
    names::name_parts,
    operand::{BindError, Bound, NOWHERE, Operand, PointTo as _, null_of},
    query_level::{Clause, QueryLevel},
    schema::TableDefinition,
    scope::{ItemDefinition, Reach, ScopeColumn, ScopeTable, Visible},
    statement::row_rules::check_updatable,
    tree::{
        BoundQuery, ColumnId, OutputColumn, ProcedureRef, Relation, Scalar, ScalarKind, TableScan,
    },
};
use crate::{
    Error,
    functions::io::composite::COMPOSITE_VALUE,
    parser::fold,
    pg_types::{
        catalog::{CastContext, catalog},
        pg_type::PgType,
    },
};

/// Column that gets a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// Name, for errors.
    pub column: String,
    /// Type.
    pub pg_type: PgType,
}

/// Place of expressions that no table belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValuePlace {
    /// VALUES of INSERT.
    Insert,
    /// Default value of a column.
    Default,
    /// Argument of EXECUTE.
    Execute,
}

impl Binder<'_> {
    /// Binds rows of expressions without tables, and converts them to the types of `targets`. DEFAULT gives `None`.
    pub fn bind_values(
        &mut self,
        rows: &[&[Expr]],
        targets: &[Assignment],
        place: ValuePlace,
    ) -> Result<Vec<Vec<Option<Scalar>>>, Error> {
        let clause = match place {
            ValuePlace::Insert => Clause::Values,
            ValuePlace::Default => Clause::Default,
            ValuePlace::Execute => Clause::Execute,
        };
        self.levels.push(QueryLevel { clause, ..QueryLevel::default() });
        let rows = rows.iter().map(|row| {
            if row.len() > targets.len() {
                let message = "INSERT has more expressions than target columns";
                return Err(Error::of("42601", message).into());
            }
            row.iter().zip(targets).map(|(expr, target)| self.bind_value(expr, target)).collect()
        });
        let rows = rows.collect::<Bound<_>>();
        self.levels.pop();
        rows.map_err(|error| error.into_error(self.environment.text))
    }

    /// Binds expressions without tables as a query of one row, whose columns have the types of `targets`.
    pub fn bind_row(
        &mut self,
        row: &[Expr],
        targets: &[Assignment],
        place: ValuePlace,
    ) -> Result<BoundQuery, Error> {
        let values = self.bind_values(&[row], targets, place)?.into_iter().flatten();
        let misplaced = || Error::of("42601", "DEFAULT is not allowed in this context");
        let mut add = Vec::with_capacity(row.len());
        let mut output = Vec::with_capacity(row.len());
        for (value, target) in values.zip(targets) {
            let value = value.ok_or_else(misplaced)?;
            let id = self.add_column(Origin::Input, None);
            let pg_type = value.pg_type;
            output.push(OutputColumn { id, name: target.column.clone(), pg_type });
            add.push((id, value));
        }
        let relation = Relation::Map { input: Box::new(Relation::OneRow), add };
        Ok(BoundQuery::new(relation, output))
    }

    /// Binds a value for a column. DEFAULT gives `None`.
    pub(super) fn bind_value(&mut self, expr: &Expr, target: &Assignment) -> Bound<Option<Scalar>> {
        if is_default(expr) {
            return Ok(None);
        }
        let value = self.bind(expr)?;
        Ok(Some(self.assign(value, target)?.scalar))
    }

    fn bind_row_value(
        &mut self,
        value: &Expr,
        targets: &[Assignment],
    ) -> Bound<Vec<Option<Scalar>>> {
        let start = value.span().start;
        let count = |found: usize| {
            let error = Error::of("42601", "number of columns does not match number of values");
            if found == targets.len() { Ok(()) } else { Err(error).at_operator("(", start) }
        };
        match value {
            Expr::Nested(inner) => self.bind_row_value(inner, targets),
            Expr::Tuple(values) => {
                count(values.len())?;
                let pairs = values.iter().zip(targets);
                pairs.map(|(value, target)| self.bind_value(value, target)).collect()
            }
            Expr::Subquery(query) => {
                let fields = self.bind_row_subquery(query)?;
                count(fields.len())?;
                let pairs = fields.into_iter().zip(targets);
                pairs.map(|(value, target)| Ok(Some(self.assign(value, target)?.scalar))).collect()
            }
            _ => {
                let row = self.bind(value)?;
                if row.field_starts.is_none() {
                    let message = "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
                    return Err(BindError::new(start, Error::of("0A000", message)));
                }
                let fields = row.into_fields();
                count(fields.len())?;
                let pairs = fields.into_iter().zip(targets);
                pairs.map(|(value, target)| Ok(Some(self.assign(value, target)?.scalar))).collect()
            }
        }
    }

    /// Binds the default value of a table's column. Like any other value, a volatile one is computed for each row.
    pub(super) fn bind_default(&mut self, table: &TableDefinition, at: usize) -> Bound<Scalar> {
        let target = target_of(table, at);
        let Some(default) = self.schema.default_value(table, at)? else {
            let null = null_of(&catalog().arrow_type(target.pg_type))?;
            return Ok(Scalar { kind: ScalarKind::Constant(null), pg_type: target.pg_type });
        };
        self.levels.push(QueryLevel { clause: Clause::Default, ..QueryLevel::default() });
        let was_stored = std::mem::replace(&mut self.is_in_stored_text, true);
        let value = self.bind(&default).and_then(|value| self.assign(value, &target));
        self.is_in_stored_text = was_stored;
        self.levels.pop();
        // The places belong to the text of the default.
        value.map(|value| value.scalar).map_err(BindError::without_place)
    }

    /// Converts a value to the type of the column that gets it.
    pub(super) fn assign(&mut self, value: Operand, target: &Assignment) -> Bound<Operand> {
        let (start, source) = (value.start, value.pg_type());
        self.convert(value, target.pg_type, CastContext::Assignment)?.ok_or_else(|| {
            let (name, wanted, found) = (&target.column, title(target.pg_type), title(source));
            let message = match self.levels.last().map(|level| level.clause) {
                Some(Clause::Execute) => format!(
                    "parameter {name} of type {found} cannot be coerced to the expected type {wanted}"
                ),
                _ => format!(
                    "column \"{name}\" is of type {wanted} but expression is of type {found}"
                ),
            };
            let hint = "You will need to rewrite or cast the expression.";
            BindError::new(start, Error::of("42804", message).with_hint(hint))
        })
    }
}

/// Returns the column at a position as the target of a value.
pub(super) fn target_of(table: &TableDefinition, at: usize) -> Assignment {
    let column = table.columns.get(at).expect("it is the position of a column");
    Assignment { column: column.name.clone(), pg_type: column.pg_type }
}

/// Returns the position of a column that gets a value, and the place of its name.
pub(super) fn find_target(table: &TableDefinition, name: &ObjectName) -> Bound<(usize, Location)> {
    let parts = name_parts(name)?;
    let start = parts.first().map_or(NOWHERE, |first| first.span.start);
    let column = parts.first().map(|first| fold(first)).unwrap_or_default();
    match table.columns.iter().position(|known| known.name == column) {
        None => Err(Error::no_column(&column, &table.name)).at(start),
        Some(at) if parts.len() == 1 => Ok((at, start)),
        Some(at) => {
            let field = parts.get(1).map(|field| fold(field)).unwrap_or_default();
            if target_of(table, at).pg_type.is_composite() {
                let what = format!("this assignment to field \"{field}\" of column \"{column}\"");
                return Err(Error::unsupported(what).with_hint("Assign a whole row.")).at(start);
            }
            let pg_type = title(target_of(table, at).pg_type);
            let message = format_args!(
                "cannot assign to field \"{field}\" of column \"{column}\" because its type {pg_type} is not a composite type"
            );
            Err(Error::of("42804", message)).at(start)
        }
    }
}

/// Returns true for the word DEFAULT in place of a value.
pub(super) fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name)
        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}

/// Scope of a statement that changes a table: expressions see its columns, and those of the tables in FROM or USING.
#[derive(Debug)]
pub struct ChangeScope<'b, 'a> {
    pub(super) binder: &'b mut Binder<'a>,
    table: TableScan,
}

impl<'b, 'a> ChangeScope<'b, 'a> {
    /// Opens a scope over a table. `alias` is its alias or name.
    pub fn open(binder: &'b mut Binder<'a>, table: &Arc<TableDefinition>, alias: &str) -> Self {
        binder.levels.push(QueryLevel::default());
        let table = add_table(binder, table, alias);
        Self { binder, table }
    }

    /// Returns the changed table. It has all columns, in order.
    #[must_use]
    pub const fn table(&self) -> &TableScan {
        &self.table
    }

    /// Adds a row with the columns of the table under another name, such as `excluded` in ON CONFLICT, and returns its columns
    /// in order.
    pub fn add_row(&mut self, alias: &str) -> Vec<ColumnId> {
        let table = Arc::clone(&self.table.table);
        let row = add_table(self.binder, &table, alias);
        row.columns.into_iter().map(|(id, _)| id).collect()
    }

    /// Gives the rows of the table a `ctid`, which its rules must not read, and this `xmax`.
    pub(super) fn show_system_columns(&mut self, xmax: Option<Scalar>) {
        if let Some(table) = &mut self.binder.level_mut().scope.table_mut(0).definition {
            (table.has_addresses, table.xmax) = (true, xmax);
        }
    }

    /// Makes only the first `tables` visible, of those that were opened and added.
    pub(super) fn show_tables(&mut self, tables: usize) {
        let scope = &mut self.binder.level_mut().scope;
        let reach = Reach::Everywhere;
        let visible = |table| Visible { table, by_name: true, by_column: true, reach };
        scope.visible = (0..tables).map(visible).collect();
    }

    /// Binds the tables of FROM or USING; `None` if there are none.
    pub fn add_from(&mut self, items: &[TableWithJoins]) -> Result<Option<Relation>, Error> {
        if items.is_empty() {
            return Ok(None);
        }
        // The tables in FROM cannot use the changed one.
        for entry in &mut self.binder.level_mut().scope.visible {
            entry.reach = Reach::Forbidden;
        }
        self.run(|binder| binder.bind_from(items)).map(Some)
    }

    /// Binds the condition of WHERE.
    pub fn bind_condition(&mut self, condition: &Expr) -> Result<Scalar, Error> {
        self.run(|binder| {
            binder.within(Clause::Where, |binder| binder.bind_boolean(condition, "WHERE"))
        })
    }

    /// Binds the new value of a column. DEFAULT gives `None`.
    pub fn bind_assignment(
        &mut self,
        value: &Expr,
        target: &Assignment,
    ) -> Result<Option<Scalar>, Error> {
        self.run(|binder| binder.within(Clause::Update, |binder| binder.bind_value(value, target)))
    }

    /// Binds the value of `SET (a, b) = ...`: a row or a subquery.
    pub fn bind_row_assignment(
        &mut self,
        value: &Expr,
        targets: &[Assignment],
    ) -> Result<Vec<Option<Scalar>>, Error> {
        self.run(|binder| {
            binder.within(Clause::Update, |binder| binder.bind_row_value(value, targets))
        })
    }

    /// Binds a SET clause. Returns the positions of the columns with their new values.
    pub(super) fn bind_set(
        &mut self,
        assignments: &[ast::Assignment],
    ) -> Bound<Vec<(usize, Scalar)>> {
        let table = Arc::clone(&self.table.table);
        let mut values: Vec<(usize, Scalar)> = Vec::with_capacity(assignments.len());
        let mut changed = BTreeMap::new();
        for ast::Assignment { target, value } in assignments {
            if self.bind_attribute(target, value, &mut changed)? {
                continue;
            }
            let names = match target {
                AssignmentTarget::ColumnName(name) => std::slice::from_ref(name),
                AssignmentTarget::Tuple(names) => names,
            };
            let positions = names.iter().map(|name| Ok(find_target(&table, name)?.0));
            let positions = positions.collect::<Bound<Vec<usize>>>()?;
            let targets: Vec<Assignment> =
                positions.iter().map(|at| target_of(&table, *at)).collect();
            let bound = match (target, targets.first()) {
                (AssignmentTarget::ColumnName(_), Some(target)) => {
                    vec![self.bind_assignment(value, target)?]
                }
                _ => self.bind_row_assignment(value, &targets)?,
            };
            for ((at, value), target) in positions.into_iter().zip(bound).zip(targets) {
                if values.iter().any(|(known, _)| *known == at) {
                    return Err(assigned_twice(&target.column));
                }
                if value.is_some() {
                    check_updatable(&table, at)?;
                }
                values.push((
                    at,
                    match value {
                        Some(value) => value,
                        None => self.binder.bind_default(&table, at)?,
                    },
                ));
            }
        }
        for (at, attributes) in changed {
            let Assignment { column, pg_type } = target_of(&table, at);
            if values.iter().any(|(known, _)| *known == at) {
                return Err(assigned_twice(&column));
            }
            check_updatable(&table, at)?;
            let attributes = attributes.into_iter().map(|(_, own)| own.scalar).collect();
            values.push((
                at,
                Scalar {
                    kind: ScalarKind::Call(ProcedureRef(&COMPOSITE_VALUE), attributes),
                    pg_type,
                },
            ));
        }
        Ok(values)
    }

    /// Binds `SET column.attribute = value`, and returns false for other targets. `changed` has the new attributes by column.
    fn bind_attribute(
        &mut self,
        target: &AssignmentTarget,
        value: &Expr,
        changed: &mut BTreeMap<usize, Vec<(String, Operand)>>,
    ) -> Bound<bool> {
        let AssignmentTarget::ColumnName(name) = target else { return Ok(false) };
        let [column, attribute] = *name_parts(name)?.as_slice() else { return Ok(false) };
        let mut columns = self.table.table.columns.iter().zip(&self.table.columns);
        let found = columns.find(|(own, _)| own.name == fold(column) && own.pg_type.is_composite());
        let Some((own, &(id, at))) = found else { return Ok(false) };
        let old = Operand::column(id, own.pg_type, column.span.start);
        let name = fold(attribute);
        let target =
            Assignment { pg_type: self.binder.field(old.clone(), &name)?.pg_type(), column: name };
        let new = self
            .bind_assignment(value, &target)?
            .ok_or_else(|| Error::of("0A000", "cannot set a subfield to DEFAULT"))?;
        let attributes = changed.entry(at).or_insert(self.binder.all_fields(old)?);
        attributes
            .iter_mut()
            .find(|(own, _)| *own == target.column)
            .expect("the type has it")
            .1
            .scalar = new;
        Ok(true)
    }

    /// Binds RETURNING. The columns of the table stand for the changed row.
    pub fn bind_returning(&mut self, items: &[SelectItem]) -> Result<Vec<(String, Scalar)>, Error> {
        self.run(|binder| {
            let targets =
                binder.within(Clause::Returning, |binder| binder.bind_select_list(items))?;
            let value = |target: super::query::Target| {
                let value = binder.known(target.value)?;
                Ok((target.name, value.scalar))
            };
            targets.into_iter().map(value).collect()
        })
    }

    fn run<T>(&mut self, bind: impl FnOnce(&mut Binder<'a>) -> Bound<T>) -> Result<T, Error> {
        let text = self.binder.environment.text;
        bind(self.binder).map_err(|error| error.into_error(text))
    }
}

impl Drop for ChangeScope<'_, '_> {
    fn drop(&mut self) {
        self.binder.levels.pop();
    }
}

/// Adds a table to the scope of the current statement.
fn add_table(binder: &mut Binder<'_>, definition: &Arc<TableDefinition>, alias: &str) -> TableScan {
    let columns = definition.columns.iter().map(|column| {
        let id = binder.add_column(Origin::Input, None);
        binder.facts_mut(id).lineage.has_declared_type = true;
        ScopeColumn { name: column.name.clone(), id, pg_type: column.pg_type }
    });
    let columns: Vec<ScopeColumn> = columns.collect();
    binder.note_sources(&definition.schema, &definition.name, columns.iter().map(|own| own.id));
    let scan = TableScan {
        table: Arc::clone(definition),
        columns: columns.iter().enumerate().map(|(at, column)| (column.id, at)).collect(),
    };
    let table = ScopeTable {
        name: alias.to_owned(),
        definition: Some(ItemDefinition::of(definition)),
        has_alias: alias != definition.name,
        columns,
        marker: None,
        is_value: false,
        field_names: Vec::new(),
    };
    let scope = &mut binder.level_mut().scope;
    let table = scope.add(table);
    let reach = Reach::Everywhere;
    scope.visible.push(Visible { table, by_name: true, by_column: true, reach });
    scan
}

fn assigned_twice(column: &str) -> BindError {
    Error::of("42601", format_args!("multiple assignments to same column \"{column}\"")).into()
}
