//! Walks over sqlparser's syntax tree.
//!
//! sqlparser's walk is generic over the visitor, so each visitor compiles it again for every type of node. Here it is
//! compiled twice, to read and to change, and calls a closure through a pointer. Use these functions instead of sqlparser's.

use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, Function, ObjectName, OrderBy, Query, Select, SelectItem, SetExpr, Statement,
    TableFactor, Visit, VisitMut, Visitor, VisitorMut,
};

/// A step of [`walk`]. A node comes before its parts, and its end after them.
#[derive(Clone, Copy, Debug)]
pub enum WalkStep<'a> {
    /// A query or subquery.
    Query(&'a Query),
    /// The end of the innermost open query.
    QueryEnd,
    /// One SELECT of a query.
    Select(&'a Select),
    /// An item of FROM.
    TableFactor(&'a TableFactor),
    /// The name of a relation.
    Relation(&'a ObjectName),
    /// An expression.
    Expr(&'a Expr),
    /// The end of an expression.
    ExprEnd(&'a Expr),
}

/// A step of [`walk_mut`], in the order of [`WalkStep`].
#[derive(Debug)]
pub enum WalkStepMut<'a> {
    /// A query or subquery.
    Query(&'a mut Query),
    /// An item of FROM.
    TableFactor(&'a mut TableFactor),
    /// The end of an expression. The walk does not enter an expression that replaces it.
    ExprEnd(&'a mut Expr),
}

type Reader<'a> = &'a mut dyn FnMut(WalkStep<'_>) -> ControlFlow<()>;
type Changer<'a> = &'a mut dyn FnMut(WalkStepMut<'_>) -> ControlFlow<()>;

/// A node at which a walk can start.
pub trait SyntaxTree {
    /// Runs the walk of [`walk`].
    fn read_nodes(&self, reader: Reader<'_>) -> ControlFlow<()>;

    /// Runs the walk of [`walk_mut`].
    fn change_nodes(&mut self, changer: Changer<'_>) -> ControlFlow<()>;
}

/// Implements the trait type by type. A generic or inlined method would compile the walk again in each calling crate.
macro_rules! syntax_trees {
    ($($root:ty),*) => {$(
        impl SyntaxTree for $root {
            #[inline(never)]
            fn read_nodes(&self, reader: Reader<'_>) -> ControlFlow<()> {
                Visit::visit(self, &mut ReadingVisitor(reader))
            }

            #[inline(never)]
            fn change_nodes(&mut self, changer: Changer<'_>) -> ControlFlow<()> {
                VisitMut::visit(self, &mut ChangingVisitor(changer))
            }
        }
    )*};
}

syntax_trees!(Statement, Query, SetExpr, SelectItem, OrderBy, Expr);

impl<T: SyntaxTree> SyntaxTree for Box<T> {
    fn read_nodes(&self, reader: Reader<'_>) -> ControlFlow<()> {
        T::read_nodes(self, reader)
    }

    fn change_nodes(&mut self, changer: Changer<'_>) -> ControlFlow<()> {
        T::change_nodes(self, changer)
    }
}

impl<T: SyntaxTree> SyntaxTree for Option<T> {
    fn read_nodes(&self, reader: Reader<'_>) -> ControlFlow<()> {
        self.iter().try_for_each(|tree| tree.read_nodes(reader))
    }

    fn change_nodes(&mut self, changer: Changer<'_>) -> ControlFlow<()> {
        self.iter_mut().try_for_each(|tree| tree.change_nodes(changer))
    }
}

impl<T: SyntaxTree> SyntaxTree for Vec<T> {
    fn read_nodes(&self, reader: Reader<'_>) -> ControlFlow<()> {
        self.iter().try_for_each(|tree| tree.read_nodes(reader))
    }

    fn change_nodes(&mut self, changer: Changer<'_>) -> ControlFlow<()> {
        self.iter_mut().try_for_each(|tree| tree.change_nodes(changer))
    }
}

/// Calls `read` at each step through a tree, until it breaks.
pub fn walk<B>(
    tree: &dyn SyntaxTree,
    mut read: impl FnMut(WalkStep<'_>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut result = None;
    let flow = tree.read_nodes(&mut |step| read(step).map_break(|value| result = Some(value)));
    flow.map_break(|()| result.expect("only the closure breaks"))
}

/// Calls `change` at each step through a tree, until it breaks.
pub fn walk_mut<B>(
    tree: &mut dyn SyntaxTree,
    mut change: impl FnMut(WalkStepMut<'_>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut result = None;
    let flow = tree.change_nodes(&mut |step| change(step).map_break(|value| result = Some(value)));
    flow.map_break(|()| result.expect("only the closure breaks"))
}

/// Returns the names of the functions that a tree calls, in expressions and in FROM.
pub fn called_names(tree: &dyn SyntaxTree) -> Vec<ObjectName> {
    let mut names = Vec::new();
    let _ = walk(tree, |step| {
        if let WalkStep::Expr(Expr::Function(Function { name, .. }))
        | WalkStep::TableFactor(
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. },
        ) = step
        {
            names.push(name.clone());
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Calls `read` for the name of each relation.
pub fn walk_relations<B>(
    tree: &dyn SyntaxTree,
    mut read: impl FnMut(&ObjectName) -> ControlFlow<B>,
) -> ControlFlow<B> {
    walk(tree, |step| match step {
        WalkStep::Relation(name) => read(name),
        _ => ControlFlow::Continue(()),
    })
}

/// Calls `read` for each expression, before its parts.
pub fn walk_expressions<B>(
    tree: &dyn SyntaxTree,
    mut read: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    walk(tree, |step| match step {
        WalkStep::Expr(expr) => read(expr),
        _ => ControlFlow::Continue(()),
    })
}

/// Calls `change` for each expression, after its parts.
pub fn walk_expressions_mut<B>(
    tree: &mut dyn SyntaxTree,
    mut change: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    walk_mut(tree, |step| match step {
        WalkStepMut::ExprEnd(expr) => change(expr),
        _ => ControlFlow::Continue(()),
    })
}

struct ReadingVisitor<'a>(Reader<'a>);

impl Visitor for ReadingVisitor<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        self.0(WalkStep::Query(query))
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.0(WalkStep::QueryEnd)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        self.0(WalkStep::Select(select))
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        self.0(WalkStep::TableFactor(factor))
    }

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        self.0(WalkStep::Relation(name))
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0(WalkStep::Expr(expr))
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.0(WalkStep::ExprEnd(expr))
    }
}

struct ChangingVisitor<'a>(Changer<'a>);

impl VisitorMut for ChangingVisitor<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        self.0(WalkStepMut::Query(query))
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        self.0(WalkStepMut::TableFactor(factor))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.0(WalkStepMut::ExprEnd(expr))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::parse_expression;

    #[test]
    fn readers_begin_outside_and_changers_inside_and_both_stop_at_a_break() {
        let mut tree = parse_expression("a + b + c").unwrap();
        let mut seen = Vec::new();
        let mut until_b = |expr: &Expr| {
            seen.push(expr.to_string());
            match expr.to_string().as_str() {
                "b" => ControlFlow::Break(std::mem::take(&mut seen)),
                _ => ControlFlow::Continue(()),
            }
        };
        let read = walk_expressions(&tree, &mut until_b);
        assert_eq!(read.break_value().unwrap(), ["a + b + c", "a + b", "a", "b"]);
        let changed = walk_expressions_mut(&mut tree, |expr| until_b(expr));
        assert_eq!(changed.break_value().unwrap(), ["a", "b"]);
        assert!(seen.is_empty(), "{seen:?}");
    }
}
