//! GROUP BY: grouping sets, and the check that grouped queries use only keys and aggregates.

use std::collections::BTreeSet;

use sqlparser::{
    ast::{
        Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr,
        ObjectNamePart, Spanned as _,
    },
    tokenizer::Location,
};

use super::target::{Target, Targets};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::{refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, PointTo as _},
        query_level::{Clause, QueryLevel},
        tree::{Aggregate, ColumnId, Relation, Scalar, ScalarKind},
    },
    parser::fold,
    pg_types::pg_type::PgType,
};

/// Greatest number of keys of CUBE, which makes a set of each combination.
const CUBE_KEYS_MAX: usize = 12;
/// Greatest number of grouping sets.
const SETS_MAX: usize = 4_096;

/// Bound GROUP BY.
#[derive(Debug, Default)]
pub(super) struct Grouping {
    /// True if the query has GROUP BY, even without a key.
    pub(super) is_given: bool,
    /// Positions of the keys among the values of the query.
    keys: Vec<usize>,
    /// Positions of the keys in each grouping set; `None` for plain GROUP BY.
    sets: Option<Vec<Vec<usize>>>,
}

/// Keys of a grouped query, and the columns that can be used above them.
struct GroupedColumns {
    /// Keys that are no columns, with the columns that hold them.
    computed: Vec<(ColumnId, Scalar)>,
    /// Columns that are keys.
    columns: BTreeSet<ColumnId>,
    /// Columns that are keys in all grouping sets.
    in_all_sets: BTreeSet<ColumnId>,
    /// Columns that depend on a grouped primary key.
    dependent: BTreeSet<ColumnId>,
}

impl Binder<'_> {
    /// Binds GROUP BY.
    pub(super) fn bind_group_by(
        &mut self,
        group_by: &GroupByExpr,
        targets: &mut Targets,
    ) -> Bound<Grouping> {
        let GroupByExpr::Expressions(items, modifiers) = group_by else {
            return Err(syntax_error("all"));
        };
        refuse(!modifiers.is_empty(), "with")?;
        let mut grouping = Grouping { is_given: !items.is_empty(), ..Grouping::default() };
        let mut sets: Vec<Vec<usize>> = vec![Vec::new()];
        let mut has_sets = false;
        for item in items {
            let alternatives = self.bind_group_item(item, targets, &mut grouping.keys)?;
            has_sets |= !matches!(alternatives.as_slice(), [_]);
            if sets.len() * alternatives.len() > SETS_MAX {
                let message = format_args!("too many grouping sets present (maximum {SETS_MAX})");
                return Err(Error::of("54001", message).into());
            }
            let joined = |set: &Vec<usize>| {
                let set = set.clone();
                alternatives.iter().map(move |more| {
                    let mut set = set.clone();
                    let new = more.iter().filter(|key| !set.contains(key)).copied();
                    let new: Vec<usize> = new.collect();
                    set.extend(new);
                    set
                })
            };
            sets = sets.iter().flat_map(joined).collect();
        }
        grouping.sets = has_sets.then_some(sets);
        Ok(grouping)
    }

    /// Binds an item of GROUP BY; returns its grouping sets as positions among `keys`.
    fn bind_group_item(
        &mut self,
        item: &Expr,
        targets: &mut Targets,
        keys: &mut Vec<usize>,
    ) -> Bound<Vec<Vec<usize>>> {
        match item {
            Expr::GroupingSets(sets) => {
                let mut all = Vec::new();
                for set in sets {
                    match set.as_slice() {
                        // A set can be a ROLLUP, CUBE or GROUPING SETS itself.
                        [nested] => all.extend(self.bind_group_item(nested, targets, keys)?),
                        _ => all.push(self.bind_keys(set, targets, keys)?),
                    }
                }
                Ok(all)
            }
            Expr::Rollup(parts) => {
                let parts = self.bind_parts(parts, targets, keys)?;
                let prefixes = (0..=parts.len()).rev().filter_map(|length| parts.get(..length));
                Ok(prefixes.map(<[Vec<usize>]>::concat).collect())
            }
            Expr::Cube(parts) => {
                if parts.len() > CUBE_KEYS_MAX {
                    let message = format_args!("CUBE is limited to {CUBE_KEYS_MAX} elements");
                    return Err(Error::of("54011", message).into());
                }
                let parts = self.bind_parts(parts, targets, keys)?;
                let chosen = |bits: usize| {
                    let of_set = parts.iter().enumerate();
                    let of_set = of_set.filter(move |(at, _)| bits >> at & 1 == 1);
                    of_set.flat_map(|(_, part)| part.iter().copied()).collect()
                };
                Ok((0..1_usize << parts.len()).rev().map(chosen).collect())
            }
            Expr::Tuple(fields) => Ok(vec![self.bind_keys(fields, targets, keys)?]),
            Expr::Function(function) => match nested_sets(function)? {
                Some(sets) => self.bind_group_item(&sets, targets, keys),
                None => Ok(vec![self.bind_keys(std::slice::from_ref(item), targets, keys)?]),
            },
            _ => Ok(vec![self.bind_keys(std::slice::from_ref(item), targets, keys)?]),
        }
    }

    fn bind_parts(
        &mut self,
        parts: &[Vec<Expr>],
        targets: &mut Targets,
        keys: &mut Vec<usize>,
    ) -> Bound<Vec<Vec<usize>>> {
        parts.iter().map(|part| self.bind_keys(part, targets, keys)).collect()
    }

    fn bind_keys(
        &mut self,
        exprs: &[Expr],
        targets: &mut Targets,
        keys: &mut Vec<usize>,
    ) -> Bound<Vec<usize>> {
        let mut set = Vec::with_capacity(exprs.len());
        for expr in exprs {
            let target = self.find_target(expr, Clause::GroupBy, targets)?;
            self.know_target(targets, target)?;
            if let Some(target) = targets.get(target) {
                self.check_equality(target.value.pg_type()).at(expr.span().start)?;
            }
            let at = keys.iter().position(|key| *key == target).unwrap_or_else(|| {
                keys.push(target);
                keys.len() - 1
            });
            if !set.contains(&at) {
                set.push(at);
            }
        }
        Ok(set)
    }

    /// Groups the rows of the current query, if it asks for that, and lets all values above refer to the groups.
    pub(super) fn group(
        &mut self,
        relation: Relation,
        grouping: Grouping,
        targets: &mut Targets,
        having: &mut Option<Scalar>,
    ) -> Bound<Relation> {
        let level = self.level();
        let is_grouped = grouping.is_given
            || having.is_some()
            || !level.aggregates.is_empty()
            || !level.groupings.is_empty();
        if !is_grouped {
            return Ok(relation);
        }
        if level.is_recursive_step && !level.aggregates.is_empty() {
            let message =
                "aggregate functions are not allowed in a recursive query's recursive term";
            return Err(Error::of("42P19", message).into());
        }
        let (mut keys, relation) = self.compute_keys(relation, &grouping, targets);
        for (at, (id, _)) in grouping.keys.iter().zip(&keys) {
            if let Some(target) = targets.get_mut(*at) {
                target.value.scalar.kind = ScalarKind::Column(*id);
            }
        }
        let mut grouped = grouped_columns(&keys, &grouping);
        if grouping.sets.is_some() {
            check_grouping_sets(self.level(), &keys)?;
        }
        let mut level = std::mem::take(self.level_mut());
        let regrouped = self.regroup_all(&mut level, targets, having, &mut grouped);
        let grouping_calls = find_grouping_calls(&level, &keys);
        let aggregates = std::mem::take(&mut level.aggregates);
        *self.level_mut() = level;
        regrouped?;
        // A column that depends on a key has one value in each group, so that it can be a key as well.
        let mut grouping_sets = grouping.sets;
        for id in &grouped.dependent {
            let column = self.level().scope.name_of(*id);
            let pg_type = column.map_or(PgType::TEXT, |(_, column)| column.pg_type);
            for set in grouping_sets.iter_mut().flatten() {
                set.push(keys.len());
            }
            keys.push((*id, Scalar { kind: ScalarKind::Column(*id), pg_type }));
        }
        let grouping_calls = grouping_calls?;
        // Groups have no order.
        self.level_mut().source_order.clear();
        Ok(Relation::Aggregate(Box::new(Aggregate {
            input: relation,
            keys,
            grouping_sets,
            grouping_calls,
            aggregates,
        })))
    }

    /// Returns the keys with their columns, and the relation to group: functions that return rows come first if a key uses
    /// them.
    fn compute_keys(
        &mut self,
        relation: Relation,
        grouping: &Grouping,
        targets: &Targets,
    ) -> (Vec<(ColumnId, Scalar)>, Relation) {
        let level = self.levels.len() - 1;
        let mut keys = Vec::with_capacity(grouping.keys.len());
        let mut used = BTreeSet::new();
        for target in grouping.keys.iter().filter_map(|at| targets.get(*at)) {
            let scalar = target.value.scalar.clone();
            scalar.each_column(&mut |id| _ = used.insert(id));
            let id = match &scalar.kind {
                // A column of an outer query gets an id in this one.
                ScalarKind::Column(id) if self.facts(*id).level == level => *id,
                _ => {
                    let id = self.add_column(Origin::Input, None);
                    self.facts_mut(id).lineage = self.merged_lineage([&scalar]);
                    id
                }
            };
            self.facts_mut(id).bucket_alignment = self.bucket_alignment_of(&scalar);
            keys.push((id, scalar));
        }
        (keys, self.expand_used_sets(relation, used))
    }

    /// Lets all values above the groups refer to them.
    fn regroup_all(
        &mut self,
        level: &mut QueryLevel,
        targets: &mut Targets,
        having: &mut Option<Scalar>,
        grouped: &mut GroupedColumns,
    ) -> Bound<()> {
        for Target { value, .. } in targets.iter_mut() {
            self.regroup(level, &mut value.scalar, grouped, false)?;
        }
        if let Some(having) = having {
            self.regroup(level, having, grouped, false)?;
        }
        let mut window_calls = std::mem::take(&mut level.window_calls);
        let mut result = Ok(());
        for (_, call) in &mut window_calls {
            call.each_scalar_mut(&mut |scalar| {
                if result.is_ok() {
                    result = self.regroup(level, scalar, grouped, false);
                }
            });
        }
        level.window_calls = window_calls;
        let mut set_calls = std::mem::take(&mut level.set_calls);
        for set in &mut set_calls {
            if result.is_ok() {
                result = self.regroup(level, &mut set.call, grouped, false);
            }
        }
        level.set_calls = set_calls;
        result?;
        for argument in std::mem::take(&mut level.direct_arguments) {
            let mut argument = argument;
            self.regroup(level, &mut argument, grouped, false).map_err(|error| {
                error.with_detail(
                    "Direct arguments of an ordered-set aggregate must use only grouped columns.",
                )
            })?;
        }
        Ok(())
    }

    /// Replaces keys within an expression by their columns, and refuses other columns of the grouped rows.
    fn regroup(
        &self,
        level: &QueryLevel,
        scalar: &mut Scalar,
        grouped: &mut GroupedColumns,
        is_subquery: bool,
    ) -> Bound<()> {
        if matches!(scalar.kind, ScalarKind::Constant(_) | ScalarKind::Parameter(_)) {
            return Ok(());
        }
        let key = grouped.computed.iter().find(|(_, key)| key == scalar).map(|(id, _)| *id);
        if let Some(id) = key.filter(|_| !is_subquery) {
            scalar.kind = ScalarKind::Column(id);
            return Ok(());
        }
        if let ScalarKind::Column(id) = scalar.kind {
            return self.check_grouped(level, id, grouped, is_subquery);
        }
        let mut result = Ok(());
        if let ScalarKind::Subquery(subquery) = &scalar.kind {
            let mut columns = BTreeSet::new();
            subquery.relation.each_column(&mut |id| _ = columns.insert(id));
            for id in columns {
                self.check_grouped(level, id, grouped, true)?;
            }
        }
        scalar.each_operand_mut(&mut |operand| {
            if result.is_ok() {
                result = self.regroup(level, operand, grouped, is_subquery);
            }
        });
        result
    }

    /// Refuses a column of the grouped rows that is neither a key nor depends on one.
    fn check_grouped(
        &self,
        level: &QueryLevel,
        id: ColumnId,
        grouped: &mut GroupedColumns,
        is_subquery: bool,
    ) -> Bound<()> {
        if grouped.columns.contains(&id) || grouped.dependent.contains(&id) {
            return Ok(());
        }
        // A system column of a table in an outer join reads its marker.
        if let Some(table) = level
            .scope
            .tables
            .iter()
            .find(|table| table.marker == Some(id) && table.definition.is_some())
            && let Some((_, start)) = self.uses.iter().find(|(used, _)| *used == id)
        {
            let message = format_args!(
                "a system column of \"{}\" must appear in the GROUP BY clause",
                table.name
            );
            return Err(BindError::new(*start, Error::of("42803", message)));
        }
        // Aggregates and columns of other queries are in no table of this one.
        let Some((table, column)) = level.scope.name_of(id) else { return Ok(()) };
        let key = table.primary_key();
        if !key.is_empty() && key.iter().all(|part| grouped.in_all_sets.contains(part)) {
            if !self.is_in_stored_text
                && !self.schema.is_for_stored_text()
                && table.definition.as_ref().is_some_and(|own| own.is_subquery)
            {
                self.schema.warn(format!(
                    "GROUP BY relies on a primary key within subquery \"{}\", which PostgreSQL refuses; group by all its columns",
                    table.name
                ));
            }
            grouped.dependent.insert(id);
            return Ok(());
        }
        let name = match table.is_join() {
            true => column.name.clone(),
            false => format!("{}.{}", table.name, column.name),
        };
        let message = match is_subquery {
            true => format!("subquery uses ungrouped column \"{name}\" from outer query"),
            false => format!(
                "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
            ),
        };
        let place = self.uses.iter().find(|(used, _)| *used == id);
        let start = place.map_or(NOWHERE, |(_, start)| *start);
        Err(BindError::new(start, Error::of("42803", message)))
    }
}

fn grouped_columns(keys: &[(ColumnId, Scalar)], grouping: &Grouping) -> GroupedColumns {
    let is_column = |(id, key): &&(ColumnId, Scalar)| key.kind == ScalarKind::Column(*id);
    let computed = keys.iter().filter(|key| !is_column(key)).cloned().collect();
    let columns: BTreeSet<ColumnId> = keys.iter().map(|(id, _)| *id).collect();
    let in_all_sets = match &grouping.sets {
        None => columns.clone(),
        Some(sets) => {
            let in_all = |at: &usize| sets.iter().all(|set| set.contains(at));
            let keys = keys.iter().enumerate().filter(|(at, _)| in_all(at));
            keys.map(|(_, (id, _))| *id).collect()
        }
    };
    GroupedColumns { computed, columns, in_all_sets, dependent: BTreeSet::new() }
}

/// Refuses grouping sets in which one column would have to be NULL in one place and keep its value in another.
fn check_grouping_sets(level: &QueryLevel, keys: &[(ColumnId, Scalar)]) -> Result<(), Error> {
    let mut ids = BTreeSet::new();
    if !keys.iter().all(|(id, _)| ids.insert(*id)) {
        return Err(Error::unsupported("one column under two names in GROUPING SETS"));
    }
    let mut reads_column = false;
    for argument in &level.direct_arguments {
        argument.each_column(&mut |id| reads_column |= level.scope.name_of(id).is_some());
    }
    match reads_column {
        true => {
            Err(Error::unsupported("a column as direct argument of an aggregate in GROUPING SETS"))
        }
        false => Ok(()),
    }
}

/// Finds the keys that the arguments of `grouping` mean.
fn find_grouping_calls(
    level: &QueryLevel,
    keys: &[(ColumnId, Scalar)],
) -> Bound<Vec<(ColumnId, Vec<usize>)>> {
    let find = |(argument, start): &(Scalar, Location)| {
        keys.iter().position(|(_, key)| key == argument).ok_or_else(|| {
            let message =
                "arguments to GROUPING must be grouping expressions of the associated query level";
            BindError::new(*start, Error::of("42803", message))
        })
    };
    let calls = level.groupings.iter().map(|call| {
        let keys = call.arguments.iter().map(find).collect::<Bound<_>>()?;
        Ok((call.id, keys))
    });
    calls.collect()
}

/// Returns ROLLUP or CUBE within GROUPING SETS, which the parser takes for a function.
fn nested_sets(function: &Function) -> Bound<Option<Expr>> {
    let [ObjectNamePart::Identifier(name)] = function.name.0.as_slice() else { return Ok(None) };
    let make: fn(Vec<Vec<Expr>>) -> Expr = match fold(name).as_str() {
        "rollup" => Expr::Rollup,
        "cube" => Expr::Cube,
        _ => return Ok(None),
    };
    let FunctionArguments::List(list) = &function.args else { return Ok(None) };
    let part = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Tuple(fields))) => Ok(fields.clone()),
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(vec![expr.clone()]),
        other => Err(syntax_error(other)),
    };
    Ok(Some(make(list.args.iter().map(part).collect::<Bound<_>>()?)))
}
