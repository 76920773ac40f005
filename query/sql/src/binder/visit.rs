//! Walkers over the bound query: operands, inputs, and the columns that a part of it defines and uses.

use std::collections::{BTreeSet, HashMap};

use super::tree::{
    Aggregate, AggregateCall, ColumnId, Expand, Frame, FrameBound, Join, Limit, Recursive,
    Relation, Scalar, ScalarKind, SetOperation, SortKey, Subquery, SubqueryKind, WindowCall,
};

/// Defines a walker over the direct operands of an expression, for shared or exclusive references.
macro_rules! operand_walker {
    ($(#[$doc:meta])* $name:ident $(, $mutable:ident)?) => {
        $(#[$doc])*
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Scalar)) {
            match &$($mutable)? self.kind {
                ScalarKind::Column(_)
                | ScalarKind::Constant(_)
                | ScalarKind::Parameter(_)
                | ScalarKind::RowSerial
                | ScalarKind::Session(_) => {}
                ScalarKind::Call(_, operands)
                | ScalarKind::External(_, operands)
                | ScalarKind::And(operands)
                | ScalarKind::Or(operands)
                | ScalarKind::Coalesce(operands)
                | ScalarKind::Greatest(operands)
                | ScalarKind::Least(operands)
                | ScalarKind::Array(operands) => operands.into_iter().for_each(visit),
                ScalarKind::Compare(_, left, right)
                | ScalarKind::NullIf(left, right)
                | ScalarKind::Element(left, right)
                | ScalarKind::AnyElement { value: left, array: right, .. } => {
                    visit(left);
                    visit(right);
                }
                ScalarKind::Not(operand)
                | ScalarKind::IsNull(operand)
                | ScalarKind::IsNotNull(operand)
                | ScalarKind::Cast(operand, _)
                | ScalarKind::Field(operand, _) => visit(operand),
                ScalarKind::InList(value, list) => {
                    visit(value);
                    list.into_iter().for_each(visit);
                }
                ScalarKind::Case(branches, otherwise) => {
                    for (condition, result) in branches {
                        visit(condition);
                        visit(result);
                    }
                    otherwise.into_iter().for_each(|result| visit(result));
                }
                ScalarKind::Switch { value, branches, otherwise } => {
                    visit(value);
                    for (compared, result) in branches {
                        visit(compared);
                        visit(result);
                    }
                    otherwise.into_iter().for_each(|result| visit(result));
                }
                ScalarKind::Slice(array, lower, upper) => {
                    visit(array);
                    lower.into_iter().chain(upper).for_each(|bound| visit(bound));
                }
                ScalarKind::Row(fields) => fields.into_iter().for_each(|(_, field)| visit(field)),
                ScalarKind::Subquery(subquery) => {
                    if let SubqueryKind::Quantified { condition, .. } = &$($mutable)? subquery.kind {
                        visit(condition);
                    }
                }
            }
        }
    };
}

/// Defines a walker over the expressions of one relation, without its inputs, for shared or exclusive references.
macro_rules! scalar_walker {
    ($(#[$doc:meta])* $name:ident $(, $mutable:ident)?) => {
        $(#[$doc])*
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Scalar)) {
            match self {
                Self::OneRow
                | Self::Table(_)
                | Self::SetOperation(_)
                | Self::Shared { .. }
                | Self::Recursive(_)
                | Self::LastStep { .. } => {}
                Self::Values { rows, .. } => rows.into_iter().flatten().for_each(visit),
                Self::Map { add, .. } => add.into_iter().for_each(|(_, value)| visit(value)),
                Self::Filter { conditions, .. } => conditions.into_iter().for_each(visit),
                Self::Join(join) => {
                    let Join { conditions, .. } = &$($mutable)? **join;
                    conditions.into_iter().for_each(visit);
                }
                Self::Aggregate(aggregate) => {
                    let Aggregate { keys, aggregates, .. } = &$($mutable)? **aggregate;
                    keys.into_iter().for_each(|(_, key)| visit(key));
                    aggregates.into_iter().for_each(|(_, call)| call.$name(visit));
                }
                Self::GapFill(gaps) => gaps.$name(visit),
                Self::Window { calls, .. } => {
                    calls.into_iter().for_each(|(_, call)| call.$name(visit));
                }
                Self::Expand(expand) => {
                    let Expand { calls, .. } = &$($mutable)? **expand;
                    calls.into_iter().for_each(|(_, call)| visit(call));
                }
                Self::FirstOfEach { keys, order, .. } => {
                    keys.into_iter().for_each(&mut *visit);
                    order.into_iter().for_each(|SortKey { expression, .. }| visit(expression));
                }
                Self::Limit(limit) => {
                    let Limit { order, skip, fetch, .. } = &$($mutable)? **limit;
                    order.into_iter().for_each(|SortKey { expression, .. }| visit(expression));
                    skip.into_iter().chain(fetch).for_each(visit);
                }
            }
        }
    };
}

/// Defines a walker over the inputs of a relation, for shared or exclusive references.
macro_rules! input_walker {
    ($(#[$doc:meta])* $name:ident $(, $mutable:ident)?) => {
        $(#[$doc])*
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Relation)) {
            match self {
                Self::OneRow
                | Self::Table(_)
                | Self::Values { .. }
                | Self::Shared { .. }
                | Self::LastStep { .. } => {}
                Self::Map { input, .. }
                | Self::Filter { input, .. }
                | Self::Window { input, .. }
                | Self::FirstOfEach { input, .. } => visit(input),
                Self::Join(join) => {
                    let Join { left, right, .. } = &$($mutable)? **join;
                    visit(left);
                    visit(right);
                }
                Self::Aggregate(aggregate) => visit(&$($mutable)? aggregate.input),
                Self::GapFill(gaps) => visit(&$($mutable)? gaps.input),
                Self::Expand(expand) => visit(&$($mutable)? expand.input),
                Self::Limit(limit) => visit(&$($mutable)? limit.input),
                Self::SetOperation(operation) => {
                    let SetOperation { left, right, .. } = &$($mutable)? **operation;
                    visit(left);
                    visit(right);
                }
                Self::Recursive(recursive) => {
                    let Recursive { start, step, .. } = &$($mutable)? **recursive;
                    visit(start);
                    visit(step);
                }
            }
        }
    };
}

/// Defines a walker over the expressions of an aggregate call.
macro_rules! call_walker {
    ($name:ident $(, $mutable:ident)?) => {
        /// Calls `visit` for arguments, sort keys and filter.
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Scalar)) {
            let Self { arguments, order, filter, .. } = self;
            arguments.into_iter().for_each(&mut *visit);
            order.into_iter().for_each(|SortKey { expression, .. }| visit(expression));
            filter.into_iter().for_each(visit);
        }
    };
}

/// Defines a walker over the expressions of a window call.
macro_rules! window_walker {
    ($name:ident $(, $mutable:ident)?) => {
        /// Calls `visit` for the expressions of the call, its window and its frame.
        pub fn $name<'s>(&'s $($mutable)? self, visit: &mut dyn FnMut(&'s $($mutable)? Scalar)) {
            let Self { call, partition, order, frame } = self;
            call.$name(visit);
            partition.into_iter().for_each(&mut *visit);
            order.into_iter().for_each(|SortKey { expression, .. }| visit(expression));
            if let Some(Frame { start, end, .. }) = frame {
                for bound in [start, end] {
                    if let FrameBound::Preceding(distance) | FrameBound::Following(distance) = bound {
                        visit(distance);
                    }
                }
            }
        }
    };
}

impl AggregateCall {
    call_walker!(each_scalar);
    call_walker!(each_scalar_mut, mut);
}

impl WindowCall {
    window_walker!(each_scalar);
    window_walker!(each_scalar_mut, mut);
}

impl Scalar {
    operand_walker!(
        /// Calls `visit` for each direct operand. Expressions inside the relation of a subquery are not operands.
        each_operand
    );
    operand_walker!(
        /// Calls `visit` for each direct operand, to change it.
        each_operand_mut,
        mut
    );

    /// Calls `visit` for each column that the expression reads, also within subqueries.
    pub fn each_column(&self, visit: &mut dyn FnMut(ColumnId)) {
        match &self.kind {
            ScalarKind::Column(id) => visit(*id),
            ScalarKind::Subquery(subquery) => subquery.each_column(visit),
            _ => {}
        }
        self.each_operand(&mut |operand| operand.each_column(visit));
    }

    /// Returns the columns that the expression reads and that no subquery in it defines.
    #[must_use]
    pub fn outer_columns(&self) -> BTreeSet<ColumnId> {
        let mut columns = BTreeSet::new();
        self.each_column(&mut |id| _ = columns.insert(id));
        self.each_subquery(&mut |subquery| {
            subquery.relation.each_definition(&mut |id| _ = columns.remove(&id));
        });
        columns
    }

    /// Returns true if `test` holds for the expression or a part of it, also within subqueries.
    pub fn any(&self, test: &mut dyn FnMut(&Self) -> bool) -> bool {
        let mut found = test(self);
        self.each_operand(&mut |operand| found = found || operand.any(test));
        if let (ScalarKind::Subquery(subquery), false) = (&self.kind, found) {
            found = subquery.relation.any(test);
        }
        found
    }

    /// Calls `visit` for each subquery that is not inside of another one.
    pub fn each_subquery<'s>(&'s self, visit: &mut dyn FnMut(&'s Subquery)) {
        if let ScalarKind::Subquery(subquery) = &self.kind {
            visit(subquery);
        }
        self.each_operand(&mut |operand| operand.each_subquery(visit));
    }

    /// Gives new ids to the columns that are keys of `names`, also within subqueries.
    pub fn rename(&mut self, names: &HashMap<ColumnId, ColumnId>) {
        match &mut self.kind {
            ScalarKind::Column(id) => renamed(id, names),
            ScalarKind::Subquery(subquery) => {
                if let SubqueryKind::Value(id) | SubqueryKind::Array(id) = &mut subquery.kind {
                    renamed(id, names);
                }
                subquery.relation.rename(names);
            }
            _ => {}
        }
        self.each_operand_mut(&mut |operand| operand.rename(names));
    }
}

fn renamed(id: &mut ColumnId, names: &HashMap<ColumnId, ColumnId>) {
    *id = names.get(id).copied().unwrap_or(*id);
}

impl Subquery {
    /// Calls `visit` for each column that the relation reads and for the one that is the result. The condition of a
    /// quantified subquery is an operand of its expression.
    fn each_column(&self, visit: &mut dyn FnMut(ColumnId)) {
        if let SubqueryKind::Value(id) | SubqueryKind::Array(id) = &self.kind {
            visit(*id);
        }
        self.relation.each_column(visit);
    }
}

impl Relation {
    scalar_walker!(
        /// Calls `visit` for each expression of this relation; those of its inputs are not visited.
        each_scalar
    );
    scalar_walker!(
        /// Calls `visit` for each expression of this relation, to change it.
        each_scalar_mut,
        mut
    );
    input_walker!(
        /// Calls `visit` for each input. The definition of a shared relation is none.
        each_input
    );
    input_walker!(
        /// Calls `visit` for each input, to change it.
        each_input_mut,
        mut
    );

    /// Calls `visit` for each column that the relation and its inputs read, also within subqueries.
    pub fn each_column(&self, visit: &mut dyn FnMut(ColumnId)) {
        self.each_scalar(&mut |scalar| scalar.each_column(visit));
        let columns = match self {
            Self::SetOperation(operation) => operation.columns.as_slice(),
            Self::Recursive(recursive) => recursive.columns.as_slice(),
            _ => &[],
        };
        for column in columns {
            visit(column.left);
            visit(column.right);
        }
        if let Self::Shared { definition, .. } = self {
            definition.relation.outer_columns().into_iter().for_each(&mut *visit);
        }
        self.each_input(&mut |input| input.each_column(visit));
    }

    /// Calls `visit` for each column that the relation, its inputs and its subqueries define. A grouping key that is a
    /// plain column is defined twice.
    pub fn each_definition(&self, visit: &mut dyn FnMut(ColumnId)) {
        self.each_own_definition(visit);
        self.each_scalar(&mut |scalar| {
            scalar.each_subquery(&mut |subquery| subquery.relation.each_definition(visit));
        });
        self.each_input(&mut |input| input.each_definition(visit));
    }

    pub(super) fn each_own_definition(&self, visit: &mut dyn FnMut(ColumnId)) {
        match self {
            Self::OneRow | Self::Filter { .. } | Self::Join(_) => {}
            Self::FirstOfEach { .. } | Self::GapFill(_) | Self::Limit(_) => {}
            Self::Table(scan) => scan.columns.iter().for_each(|(id, _)| visit(*id)),
            Self::Values { columns, .. } | Self::LastStep { columns, .. } => {
                columns.iter().for_each(|(id, _)| visit(*id));
            }
            Self::Map { add, .. } => add.iter().for_each(|(id, _)| visit(*id)),
            Self::Aggregate(aggregate) => {
                let Aggregate { keys, grouping_calls, aggregates, .. } = &**aggregate;
                keys.iter().for_each(|(id, _)| visit(*id));
                grouping_calls.iter().for_each(|(id, _)| visit(*id));
                aggregates.iter().for_each(|(id, _)| visit(*id));
            }
            Self::Window { calls, .. } => calls.iter().for_each(|(id, _)| visit(*id)),
            Self::Expand(expand) => {
                expand.calls.iter().flat_map(|(columns, _)| columns).for_each(|out| visit(out.id));
                expand.ordinality.into_iter().for_each(visit);
            }
            Self::SetOperation(operation) => operation.columns.iter().for_each(|c| visit(c.id)),
            Self::Recursive(recursive) => recursive.columns.iter().for_each(|c| visit(c.id)),
            Self::Shared { columns, .. } => columns.iter().for_each(|(id, _)| visit(*id)),
        }
    }

    /// Returns the columns of outer queries that the relation reads: those that it does not define.
    #[must_use]
    pub fn outer_columns(&self) -> BTreeSet<ColumnId> {
        let mut columns = BTreeSet::new();
        self.each_column(&mut |id| _ = columns.insert(id));
        self.each_definition(&mut |id| _ = columns.remove(&id));
        columns
    }

    /// Returns true if `test` holds for a part of an expression of the relation, its inputs or its subqueries.
    pub fn any(&self, test: &mut dyn FnMut(&Scalar) -> bool) -> bool {
        let mut found = false;
        self.each_scalar(&mut |scalar| found = found || scalar.any(test));
        self.each_input(&mut |input| found = found || input.any(test));
        found
    }

    /// Gives new ids to the columns that are keys of `names`.
    pub fn rename(&mut self, names: &HashMap<ColumnId, ColumnId>) {
        self.each_own_id_mut(&mut |id| renamed(id, names));
        self.each_scalar_mut(&mut |scalar| scalar.rename(names));
        self.each_input_mut(&mut |input| input.rename(names));
    }

    /// Calls `visit` for each id that this relation holds outside of expressions.
    fn each_own_id_mut(&mut self, visit: &mut dyn FnMut(&mut ColumnId)) {
        match self {
            Self::OneRow | Self::Filter { .. } | Self::Join(_) => {}
            Self::FirstOfEach { .. } | Self::GapFill(_) | Self::Limit(_) => {}
            Self::Table(scan) => scan.columns.iter_mut().for_each(|(id, _)| visit(id)),
            Self::Values { columns, .. } | Self::LastStep { columns, .. } => {
                columns.iter_mut().for_each(|(id, _)| visit(id));
            }
            Self::Map { add, .. } => add.iter_mut().for_each(|(id, _)| visit(id)),
            Self::Aggregate(aggregate) => {
                let Aggregate { keys, grouping_calls, aggregates, .. } = &mut **aggregate;
                keys.iter_mut().for_each(|(id, _)| visit(id));
                grouping_calls.iter_mut().for_each(|(id, _)| visit(id));
                aggregates.iter_mut().for_each(|(id, _)| visit(id));
            }
            Self::Window { calls, .. } => calls.iter_mut().for_each(|(id, _)| visit(id)),
            Self::Expand(expand) => {
                let calls = expand.calls.iter_mut().flat_map(|(columns, _)| columns);
                calls.for_each(|column| visit(&mut column.id));
                expand.ordinality.iter_mut().for_each(visit);
            }
            Self::SetOperation(operation) => {
                for column in &mut operation.columns {
                    for id in [&mut column.id, &mut column.left, &mut column.right] {
                        visit(id);
                    }
                }
            }
            Self::Recursive(recursive) => {
                for column in &mut recursive.columns {
                    for id in [&mut column.id, &mut column.left, &mut column.right] {
                        visit(id);
                    }
                }
            }
            // The ids of the definition stay.
            Self::Shared { columns, .. } => columns.iter_mut().for_each(|(id, _)| visit(id)),
        }
    }
}
