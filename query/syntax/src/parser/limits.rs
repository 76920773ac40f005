//! Limits on the size of a statement, checked before it can take much memory or time.
//!
//! Parser and planner recurse as deep as an expression, some rules of the planner take time quadratic in the number of
//! columns, and a planned expression takes a thousand times the memory of its text.

use std::ops::ControlFlow;

use sqlparser::{
    ast::{
        Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName, ObjectNamePart, Query,
        Select, Statement as Ast,
    },
    keywords::Keyword,
    tokenizer::{Token, TokenWithSpan},
};

use super::{
    names::fold,
    tokens::is_word,
    tree_walk::{WalkStep, walk},
};
use crate::Error;

/// Greatest number of columns of a result, as in PostgreSQL.
const COLUMNS_MAX: usize = 1664;
/// Greatest number of expressions in a statement that is planned. The rows of INSERT ... VALUES are not.
pub const EXPRESSIONS_MAX: usize = 200_000;
/// Functions that become a CASE, which names every argument but the last one twice.
const COPYING: [&str; 4] = ["coalesce", "nullif", "nvl", "ifnull"];
/// Memory that the copies of an expression take in the syntax trees, the logical plans and the physical plan of a
/// statement: up to three copies of a tree node of some 300 bytes, two of a logical expression, and a physical one.
pub const EXPRESSION_BYTES: usize = 2 << 10;
/// Greatest depth of an expression, where `a + b + c` counts as two levels. The threads that parse and plan statements have
/// stacks for it.
pub const DEPTH_MAX: usize = 2_000;
/// Greatest number of subqueries within each other.
const SUBQUERY_DEPTH_MAX: usize = 200;
/// Levels that a join counts for: the planner needs more of its stack for it than for an expression.
const JOIN_LEVELS: usize = 4;
/// Further words with which the parser wraps an operand or a table in another level.
const OPERATOR_WORDS: [Keyword; 9] = [
    Keyword::AT,
    Keyword::COLLATE,
    Keyword::NOT,
    Keyword::NOTNULL,
    Keyword::OPERATOR,
    Keyword::OVERLAPS,
    Keyword::PIVOT,
    Keyword::SIMILAR,
    Keyword::UNPIVOT,
];
/// Stack that a thread needs to parse and plan the deepest statement. Only touched pages take memory.
pub const STACK_BYTES: usize = 256 << 20;

/// Refuses a statement that is too large to plan; returns the number of its expressions.
pub fn check_expressions(ast: &Ast) -> Result<usize, Error> {
    let mut size = Size::new();
    match walk(ast, |step| size.count_step(step)) {
        ControlFlow::Continue(()) => Ok(size.expressions),
        ControlFlow::Break(TooLarge::Columns) => Err(too_many_columns()),
        ControlFlow::Break(TooLarge::Expressions) => Err(too_many_expressions()),
        ControlFlow::Break(TooLarge::Subqueries) => {
            let message =
                format_args!("subqueries are nested more than {SUBQUERY_DEPTH_MAX} levels deep");
            Err(Error::of("54001", message))
        }
    }
}

/// Refuses a result with too many columns.
pub fn check_columns(count: usize) -> Result<(), Error> {
    if count > COLUMNS_MAX { Err(too_many_columns()) } else { Ok(()) }
}

/// The error for a statement with more than [`EXPRESSIONS_MAX`] expressions.
pub fn too_many_expressions() -> Error {
    let message = format_args!("statement has more than {EXPRESSIONS_MAX} expressions");
    let detail = "Views, common table expressions and operands of compared rows count each time that they are used.";
    Error::of("54001", message).with_detail(detail)
}

/// The error for a statement with more than [`DEPTH_MAX`] levels.
pub fn too_deep() -> Error {
    let detail = format_args!("An expression is nested more than {DEPTH_MAX} levels deep.");
    Error::of("54001", "stack depth limit exceeded").with_detail(detail)
}

fn too_many_columns() -> Error {
    Error::of("54011", format_args!("target lists can have at most {COLUMNS_MAX} entries"))
}

/// The limit that a statement exceeds.
enum TooLarge {
    Columns,
    Expressions,
    Subqueries,
}

/// Counts the expressions and table references that the planner gets to see.
///
/// It puts a copy of each common table expression wherever its name is used. When each of 30 uses the one before it
/// twice, that is a billion copies. It also copies operands: `coalesce(a, b)` becomes
/// `CASE WHEN a IS NOT NULL THEN a ELSE b END`.
struct Size {
    expressions: usize,
    /// Copies of the current expression.
    copies: usize,
    /// Operands that are not copied, of the copying expressions around the current one.
    single: Vec<*const Expr>,
    /// Common table expressions that are visible here with their sizes; the last of a name counts.
    tables: Vec<(String, usize)>,
    /// Queries around the current position.
    around: Vec<OpenQuery>,
}

/// A query whose end has not been visited yet.
struct OpenQuery {
    /// Number of expressions before it.
    expressions: usize,
    /// Number of visible tables before it.
    tables: usize,
    /// Names of its common table expressions that were not visited yet, the next one last. They are its first
    /// subqueries.
    names: Vec<String>,
}

impl Size {
    fn new() -> Self {
        let (tables, around, single) = (Vec::new(), Vec::new(), Vec::new());
        Self { expressions: 0, copies: 1, single, tables, around }
    }

    fn add(&mut self, expressions: usize) -> ControlFlow<TooLarge> {
        let expressions = expressions.saturating_mul(self.copies);
        self.expressions = self.expressions.saturating_add(expressions);
        match self.expressions > EXPRESSIONS_MAX {
            true => ControlFlow::Break(TooLarge::Expressions),
            false => ControlFlow::Continue(()),
        }
    }

    fn count_step(&mut self, step: WalkStep<'_>) -> ControlFlow<TooLarge> {
        match step {
            WalkStep::Query(query) => self.begin_query(query),
            WalkStep::QueryEnd => self.end_query(),
            WalkStep::Select(select) => Self::check_select(select),
            WalkStep::TableFactor(_) => ControlFlow::Continue(()),
            WalkStep::Relation(name) => self.add_relation(name),
            WalkStep::Expr(expr) => self.begin_expression(expr),
            WalkStep::ExprEnd(expr) => self.end_expression(expr),
        }
    }

    fn begin_query(&mut self, query: &Query) -> ControlFlow<TooLarge> {
        if self.around.len() > SUBQUERY_DEPTH_MAX {
            return ControlFlow::Break(TooLarge::Subqueries);
        }
        let with = query.with.iter().flat_map(|with| &with.cte_tables);
        let names = with.rev().map(|table| fold(&table.alias.name)).collect();
        let (expressions, tables) = (self.expressions, self.tables.len());
        self.around.push(OpenQuery { expressions, tables, names });
        ControlFlow::Continue(())
    }

    fn end_query(&mut self) -> ControlFlow<TooLarge> {
        let query = self.around.pop().expect("its beginning was visited");
        self.tables.truncate(query.tables);
        if let Some(name) = self.around.last_mut().and_then(|outer| outer.names.pop()) {
            self.tables.push((name, self.expressions - query.expressions));
        }
        ControlFlow::Continue(())
    }

    fn check_select(select: &Select) -> ControlFlow<TooLarge> {
        match select.projection.len() > COLUMNS_MAX {
            true => ControlFlow::Break(TooLarge::Columns),
            false => ControlFlow::Continue(()),
        }
    }

    fn add_relation(&mut self, relation: &ObjectName) -> ControlFlow<TooLarge> {
        let [ObjectNamePart::Identifier(name)] = relation.0.as_slice() else { return self.add(1) };
        let name = fold(name);
        let known = self.tables.iter().rev().find(|(known, _)| *known == name);
        let size = known.map_or(1, |(_, size)| size.saturating_add(1));
        self.add(size)
    }

    fn begin_expression(&mut self, expr: &Expr) -> ControlFlow<TooLarge> {
        if self.single.last().is_some_and(|single| std::ptr::eq(*single, expr)) {
            self.copies /= 2;
        }
        self.add(1)?;
        if let Some(single) = single_operand(expr) {
            self.copies *= 2;
            self.single.push(single);
        }
        ControlFlow::Continue(())
    }

    fn end_expression(&mut self, expr: &Expr) -> ControlFlow<TooLarge> {
        if single_operand(expr).is_some() {
            self.single.pop();
        }
        ControlFlow::Continue(())
    }
}

/// For an expression whose first operands the planner copies, returns the first one that it does not.
fn single_operand(expr: &Expr) -> Option<&Expr> {
    match expr {
        Expr::Between { low, .. } => Some(low.as_ref()),
        Expr::Function(function) => {
            let [ObjectNamePart::Identifier(name)] = function.name.0.as_slice() else {
                return None;
            };
            let FunctionArguments::List(list) = &function.args else { return None };
            match list.args.as_slice() {
                [_, .., FunctionArg::Unnamed(FunctionArgExpr::Expr(last))]
                    if COPYING.contains(&fold(name).as_str()) =>
                {
                    Some(last)
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Refuses a text whose syntax tree would be so deep that the stack does not suffice to parse or drop it.
///
/// The parser limits the depth of brackets, but builds `a + b + c` in a loop.
pub(super) fn check_depth(tokens: &[TokenWithSpan]) -> Result<(), Error> {
    let mut open = vec![Chain::default()];
    for token in tokens {
        match &token.token {
            Token::LParen | Token::LBracket => {
                let around = open.last().map_or(0, Chain::open_levels);
                open.push(Chain { around, ..Chain::default() });
            }
            Token::RParen | Token::RBracket => {
                let depth = open.pop().map_or(0, |chain| chain.depth() + 1);
                if let Some(outer) = open.last_mut() {
                    outer.add_operand(OperatorKind::Other, depth);
                    // `a[1][2]` and `int[][]` are chains, too.
                    if token.token == Token::RBracket {
                        outer.put(OperatorKind::Other, 1);
                    }
                }
                if open.is_empty() {
                    open.push(Chain::default());
                }
            }
            token => open.last_mut().into_iter().for_each(|chain| chain.add(token)),
        }
        if open.last().is_some_and(|chain| chain.around + chain.depth() > DEPTH_MAX) {
            return Err(too_deep());
        }
    }
    Ok(())
}

/// Kinds of operators, from those that bind least tightly.
#[derive(Clone, Copy)]
enum OperatorKind {
    SetOperation,
    Join,
    Or,
    And,
    Comparison,
    Other,
}

/// Operators between two brackets or commas, counted by how tightly they bind. Those that bind less tightly hold the
/// others as operands.
#[derive(Debug, Default)]
struct Chain {
    /// Levels of the chains around this one. They count even if its bracket is never closed.
    around: usize,
    /// The operators of each kind since the last one that binds less tightly.
    runs: [OperatorRun; OperatorKind::Other as usize + 1],
}

/// Operators of one kind that hold each other.
#[derive(Clone, Copy, Debug, Default)]
struct OperatorRun {
    levels: usize,
    /// Greatest depth of an operand that has ended.
    operand: usize,
}

impl OperatorRun {
    /// Returns the depth with a last operand that is this deep.
    fn depth_over(last: usize, run: Self) -> usize {
        run.levels + run.operand.max(last)
    }
}

impl Chain {
    /// Returns the levels above an operand that begins now.
    fn open_levels(&self) -> usize {
        self.around + self.runs.iter().map(|run| run.levels).sum::<usize>()
    }

    fn depth(&self) -> usize {
        self.runs.into_iter().rfold(0, OperatorRun::depth_over)
    }

    fn add(&mut self, token: &Token) {
        match token {
            Token::SemiColon => self.runs = Default::default(),
            Token::Comma => self.end_operands(OperatorKind::SetOperation),
            Token::Word(word) => match word.keyword {
                Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT | Keyword::MINUS => {
                    self.put(OperatorKind::SetOperation, 1);
                }
                Keyword::JOIN => self.put(OperatorKind::Join, JOIN_LEVELS),
                Keyword::OR => self.put(OperatorKind::Or, 1),
                Keyword::AND => self.put(OperatorKind::And, 1),
                Keyword::IS | Keyword::IN | Keyword::LIKE | Keyword::ILIKE | Keyword::BETWEEN => {
                    self.put(OperatorKind::Comparison, 1);
                }
                Keyword::SELECT | Keyword::WHERE | Keyword::WHEN | Keyword::THEN => {
                    self.end_operands(OperatorKind::Join);
                }
                keyword if OPERATOR_WORDS.contains(&keyword) || is_word(token, "isnull") => {
                    self.put(OperatorKind::Other, 1);
                }
                _ => {}
            },
            Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq => {
                self.put(OperatorKind::Comparison, 1);
            }
            Token::EOF
            | Token::Whitespace(_)
            | Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::Placeholder(_)
            | Token::Period => {}
            _ => self.put(OperatorKind::Other, 1),
        }
    }

    fn put(&mut self, kind: OperatorKind, levels: usize) {
        self.end_operands(kind);
        self.run_of(kind).levels += levels;
    }

    /// Ends the operands that consist of operators which bind more tightly than this.
    fn end_operands(&mut self, kind: OperatorKind) {
        let ended = self.runs.iter_mut().skip(kind as usize + 1).map(std::mem::take);
        let depth = ended.rfold(0, OperatorRun::depth_over);
        self.add_operand(kind, depth);
    }

    fn add_operand(&mut self, kind: OperatorKind, depth: usize) {
        let run = self.run_of(kind);
        run.operand = run.operand.max(depth);
    }

    fn run_of(&mut self, kind: OperatorKind) -> &mut OperatorRun {
        self.runs.get_mut(kind as usize).expect("each kind has a run")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::syntax::lex;

    fn depth_state(sql: &str) -> Option<&'static str> {
        let mut tokens = Vec::new();
        lex(sql, &mut tokens).unwrap();
        check_depth(&tokens).err().map(|error| error.state.0)
    }

    fn size_state(sql: &str) -> Option<&'static str> {
        let ast = crate::parser::one_statement(sql).unwrap();
        check_expressions(&ast).err().map(|error| error.state.0)
    }

    #[test]
    fn common_table_expressions_count_where_they_are_used() {
        let doubled = |levels: usize| {
            let level = |n: usize| format!(", t{n} AS (SELECT a.x FROM t{m} a, T{m} b)", m = n - 1);
            let levels: String = (1..=levels).map(level).collect();
            format!("WITH t0 AS (SELECT 1 AS x){levels} SELECT x FROM t1")
        };
        assert_eq!(size_state(&doubled(10)), None);
        assert_eq!(size_state(&doubled(30)), Some("54001"));
        // A name is known only in its own query, and not in its own definition.
        let inner = "WITH t AS (SELECT 1) SELECT * FROM t";
        let many = format!("SELECT * FROM ({inner}) a{}", ", t".repeat(1_000));
        assert_eq!(size_state(&many), None);
        assert_eq!(
            size_state("WITH RECURSIVE t AS (SELECT 1 UNION SELECT 2 FROM t) TABLE t"),
            None
        );
    }

    #[test]
    fn copied_operands_count_twice() {
        let nested = |begin: &str, end: &str, levels: usize| {
            format!("SELECT {}x{}", begin.repeat(levels), end.repeat(levels))
        };
        assert_eq!(size_state(&nested("coalesce(", ", 1)", 10)), None);
        assert_eq!(size_state(&nested("coalesce(", ", 1)", 40)), Some("54001"));
        assert_eq!(size_state(&nested("nullif(", ", 1)", 40)), Some("54001"));
        assert_eq!(size_state(&nested("coalesce(1, ", ")", 40)), None, "the last is not copied");
        assert_eq!(size_state(&nested("(", " BETWEEN false AND true)", 40)), Some("54001"));
        assert_eq!(size_state(&format!("SELECT 1{}", ", coalesce(a, b, c)".repeat(1_000))), None);
    }

    #[test]
    fn only_operators_that_hold_each_other_are_deep() {
        let many = |part: &str| part.repeat(DEPTH_MAX + 1);
        for deep in [
            format!("SELECT 1{}", many("+1")),
            format!("SELECT 1 WHERE true{}", many(" OR a = 1 AND b < 2")),
            format!("SELECT a{}", many("::int")),
            format!("SELECT {} 1", many("NOT ")),
            format!("SELECT 1{}", many(" NOTNULL")),
            format!("SELECT 1{}", many(" ISNULL")),
            format!("SELECT 1, 2{}", many(" UNION SELECT 1, 2")),
            format!("SELECT a{}", many("[1]")),
            format!("SELECT NULL::int{}", many("[]")),
            format!("SELECT 1{}", many(" UNION SELECT 1")),
            format!("SELECT ((1{half})+1{half})", half = "+1".repeat(DEPTH_MAX / 2 + 1)),
        ] {
            assert_eq!(depth_state(&deep), Some("54001"), "{}", deep.get(..60).unwrap());
        }
        for flat in [
            format!("SELECT value{}", " + value".repeat(DEPTH_MAX)),
            format!("SELECT 1 WHERE a IN (1{})", many(", -1")),
            format!("INSERT INTO t VALUES (1, -2){}", many(", (1 + 1, -2)")),
            format!("SELECT 1{}", many(", a = 1 AND b = 2 OR c = 3")),
            format!("SELECT 1{}", many(", a[1] AS b")),
            format!("SELECT CASE{} END", many(" WHEN a = 1 THEN b + 1")),
        ] {
            assert_eq!(depth_state(&flat), None, "{}", flat.get(..60).unwrap());
        }
    }
}
