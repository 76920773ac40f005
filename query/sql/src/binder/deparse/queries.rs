//! The normal form of queries. The binder has refused the clauses of other databases.

use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, LimitClause, OrderByExpr, OrderByKind, OrderBySort, Query, Select,
    SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetOperator, SetQuantifier,
    TableWithJoins, Value, With,
};

use super::{
    LINE_END, NameMeaning, QUERY_INDENT, TextPrinter,
    from_items::{item_name, items_of, merges_columns},
    join,
    parentheses::{ExpressionShape, ExpressionText},
    quote,
};
use crate::{
    binder::names::{NO_NAME, SubqueryNames, column_name, without_brackets},
    parser::{fold, table_name},
    pg_types::{catalog::common_type, pg_type::PgType},
};

/// The use of a query's columns.
#[derive(Clone, Copy)]
pub(super) struct OutputTargets<'t> {
    /// Names that replace those of the first columns; `None` if nothing reads the names.
    pub(super) names: Option<&'t [String]>,
    /// Types of literals in the first columns.
    pub(super) types: &'t [PgType],
}

/// The text of a query, with the names of its columns.
pub(super) struct QueryText {
    pub(super) text: String,
    pub(super) columns: Vec<String>,
    pub(super) first_type: Option<PgType>,
}

/// An item of a select list.
pub(super) struct OutputText {
    value: String,
    /// The name by which ORDER BY finds it.
    name: String,
    /// The name after AS, if it needs one.
    alias: Option<String>,
    /// `None` for a column of `*`.
    pg_type: Option<PgType>,
    /// Its text as a key; `None` for a constant, since a number would be a position.
    key: Option<String>,
}

impl TextPrinter<'_> {
    pub(super) fn write_subquery(&mut self, query: &Query) -> Option<String> {
        Some(self.write_nested(query, OutputTargets::UNNAMED)?.text)
    }

    /// Writes a query in parentheses.
    pub(super) fn write_nested(
        &mut self,
        query: &Query,
        targets: OutputTargets<'_>,
    ) -> Option<QueryText> {
        let space = if self.margin.is_some() { " " } else { "" };
        let inner = self.indented(QUERY_INDENT, |own| own.write_query(query, targets))?;
        Some(QueryText { text: format!("({space}{})", inner.text), ..inner })
    }

    pub(super) fn write_query(
        &mut self,
        query: &Query,
        targets: OutputTargets<'_>,
    ) -> Option<QueryText> {
        (query.fetch.is_none() && query.locks.is_empty()).then_some(())?;
        let outer = (self.tables.len(), self.common_tables.len());
        let mut text =
            query.with.as_ref().map_or(Some(String::new()), |own| self.write_with(own))?;
        let (body, outputs) = match query.body.as_select() {
            Some(select) => self.write_select(select, targets)?,
            None if query.order_by.is_some() => return None,
            None => self.write_union(&query.body, targets)?,
        };
        text += &body;
        if let Some(order) = &query.order_by {
            let OrderByKind::Expressions(keys) = &order.kind else { return None };
            let keys = keys.iter();
            let keys =
                keys.map(|key| Some(self.write_key(&key.expr, &outputs)? + sort_words(key)?));
            let keys = join(keys, ", ")?;
            text = format!("{text}{}ORDER BY {keys}", self.new_line(2));
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            text += &self.write_clause(
                1,
                "OFFSET",
                offset.as_ref().map(|own| &own.value),
                PgType::INT8,
            )?;
            text += &self.write_clause(1, "LIMIT", limit.as_ref(), PgType::INT8)?;
        }
        self.tables.truncate(outer.0);
        self.common_tables.truncate(outer.1);
        let first_type = outputs.first().and_then(|own| own.pg_type);
        Some(QueryText {
            text,
            first_type,
            columns: outputs.into_iter().map(|own| own.name).collect(),
        })
    }

    fn write_with(&mut self, with: &With) -> Option<String> {
        (!with.recursive && self.margin.is_some()).then_some(())?;
        let mut texts = Vec::new();
        for table in &with.cte_tables {
            (table.alias.columns.is_empty() && table.materialized.is_none()).then_some(())?;
            let QueryText { text, columns, .. } = self.indented(QUERY_INDENT, |own| {
                own.write_query(&table.query, OutputTargets::NAMED)
            })?;
            let (name, line) = (fold(&table.alias.name), self.new_line(QUERY_INDENT));
            texts.push(format!("{} AS ({line} {text}{line})", quote(&name)));
            self.common_tables.push((name, columns));
        }
        Some(format!("WITH {}{}", texts.join(", "), self.new_line(1)))
    }

    /// Writes a chain of one set operation.
    fn write_union(
        &mut self,
        body: &SetExpr,
        targets: OutputTargets<'_>,
    ) -> Option<(String, Vec<OutputText>)> {
        let SetExpr::SetOperation { left, op, set_quantifier, right } = body else {
            let outer = self.tables.len();
            let written = self.write_select(body.as_select()?, targets);
            self.tables.truncate(outer);
            return written;
        };
        let kind = |op: &SetOperator, quantifier: &SetQuantifier| {
            format!("{op}{}", if *quantifier == SetQuantifier::All { " ALL" } else { "" })
        };
        let words = kind(op, set_quantifier);
        if let SetExpr::SetOperation { op, set_quantifier, .. } = &**left {
            (kind(op, set_quantifier) == words).then_some(())?;
        }
        right.as_select().and(self.margin)?;
        let (first, mut outputs) = self.write_union(left, targets)?;
        let known: Vec<_> = outputs
            .iter()
            .map(|own| own.pg_type.filter(|own| *own != PgType::UNKNOWN).unwrap_or(PgType::TEXT))
            .collect();
        let (second, others) =
            self.write_union(right, OutputTargets { types: &known, ..targets })?;
        for (own, other) in outputs.iter_mut().zip(others) {
            own.pg_type = match (own.pg_type, other.pg_type) {
                // The first literal was written as a text.
                (Some(PgType::UNKNOWN), Some(PgType::UNKNOWN | PgType::TEXT)) => Some(PgType::TEXT),
                (Some(PgType::UNKNOWN), _) | (None, Some(PgType::UNKNOWN)) => return None,
                (Some(one), Some(other)) => common_type(&[one, other], "UNION").ok(),
                _ => None,
            };
        }
        Some((format!("{first}{}{words}{}{second}", self.new_line(0), self.new_line(1)), outputs))
    }

    fn write_select(
        &mut self,
        select: &Select,
        targets: OutputTargets<'_>,
    ) -> Option<(String, Vec<OutputText>)> {
        select.named_window.is_empty().then_some(())?;
        for item in items_of(&select.from) {
            // PostgreSQL would add a number to a name that a query around this one has.
            let name = item_name(item).filter(|name| !self.tables.contains(name))?;
            self.tables.push(name);
        }
        let outputs = self.list_outputs(&select.projection, &select.from, targets)?;
        let mut text = match &select.distinct {
            None | Some(Distinct::All) => "SELECT".to_owned(),
            Some(Distinct::Distinct) => "SELECT DISTINCT".to_owned(),
            Some(Distinct::On(keys)) => {
                format!("SELECT DISTINCT ON ({})", self.write_keys(keys, &outputs)?)
            }
        };
        text += &self.write_outputs(&outputs);
        text += &self.write_from("FROM", &select.from)?;
        text += &self.write_where(select.selection.as_ref())?;
        let GroupByExpr::Expressions(keys, _) = &select.group_by else { return None };
        if !keys.is_empty() {
            text =
                format!("{text}{}GROUP BY {}", self.new_line(2), self.write_keys(keys, &outputs)?);
        }
        text += &self.write_clause(1, "HAVING", select.having.as_ref(), PgType::BOOL)?;
        Some((text, outputs))
    }

    pub(super) fn write_where(&mut self, condition: Option<&Expr>) -> Option<String> {
        self.write_clause(2, "WHERE", condition, PgType::BOOL)
    }

    fn write_clause(
        &mut self,
        indent: isize,
        word: &str,
        value: Option<&Expr>,
        wanted: PgType,
    ) -> Option<String> {
        let Some(value) = value else { return Some(String::new()) };
        let text = self.write_assigned(value, wanted)?.text;
        let text = if word == "LIMIT" && text == "NULL::bigint" { "ALL" } else { &text };
        Some(format!("{}{word} {text}", self.new_line(indent)))
    }

    pub(super) fn list_outputs(
        &mut self,
        items: &[SelectItem],
        from: &[TableWithJoins],
        targets: OutputTargets<'_>,
    ) -> Option<Vec<OutputText>> {
        let mut outputs = Vec::new();
        for item in items {
            let (expr, name) = match item {
                SelectItem::UnnamedExpr(expr) => (expr, column_name(expr, &SubqueryNames::new())),
                SelectItem::ExprWithAlias { expr, alias } => (expr, fold(alias)),
                _ => {
                    for (table, name) in self.list_starred(item, from)? {
                        let value = format!("{}.{}", quote(&table), quote(&name));
                        let alias = targets.alias(outputs.len(), &name, Some(&quote(&name)));
                        let key = Some(value.clone());
                        outputs.push(OutputText { value, name, alias, pg_type: None, key });
                    }
                    continue;
                }
            };
            let expr = without_brackets(expr);
            // A whole row would need a cast to its type here.
            self.type_of(expr).filter(|own| *own != PgType::RECORD)?;
            let target = targets.types.get(outputs.len()).copied().unwrap_or(PgType::TEXT);
            let value = self.write_assigned(expr, target)?;
            let column = match self.meaning_of(expr) {
                Some(NameMeaning::Column(_, own)) => Some(own.as_str()),
                Some(NameMeaning::Parameter(..)) | None => None,
            };
            outputs.push(OutputText {
                key: self.key_text(expr, &value),
                alias: targets.alias(outputs.len(), &name, column),
                pg_type: self.type_of(expr),
                value: value.text,
                name,
            });
        }
        Some(outputs)
    }

    /// Returns the tables and names of the columns for which `*` or `table.*` stands.
    fn list_starred(
        &mut self,
        item: &SelectItem,
        from: &[TableWithJoins],
    ) -> Option<Vec<(String, String)>> {
        let wanted = match item {
            SelectItem::Wildcard(_) if !merges_columns(from) => None,
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                Some(table_name(name).ok()?.1)
            }
            _ => return None,
        };
        let mut columns = Vec::new();
        for item in items_of(from) {
            let table = item_name(item)?;
            if wanted.as_ref().is_none_or(|wanted| *wanted == table) {
                columns
                    .extend(self.list_columns(item)?.into_iter().map(|own| (table.clone(), own)));
            }
        }
        Some(columns).filter(|all| !all.is_empty())
    }

    pub(super) fn write_outputs(&self, outputs: &[OutputText]) -> String {
        let items = outputs.iter().enumerate().map(|(at, OutputText { value, alias, .. })| {
            let is_in_line = at == 0 || value.starts_with(LINE_END);
            let start = if is_in_line { " ".to_owned() } else { self.new_line(4) };
            match alias {
                Some(alias) => format!("{start}{value} AS {alias}"),
                None => start + value,
            }
        });
        items.collect::<Vec<_>>().join(",")
    }

    pub(super) fn write_keys(&mut self, keys: &[Expr], outputs: &[OutputText]) -> Option<String> {
        join(keys.iter().map(|key| self.write_key(key, outputs)), ", ")
    }

    /// Writes a key of ORDER BY, GROUP BY or DISTINCT ON. The binder has no note on one that names an output.
    pub(super) fn write_key(&mut self, key: &Expr, outputs: &[OutputText]) -> Option<String> {
        let key = without_brackets(key);
        let output = match key {
            _ if self.type_of(key).is_some() => {
                let value = self.write(key)?;
                return self.key_text(key, &value);
            }
            Expr::Identifier(name) => outputs.iter().find(|own| own.name == fold(name))?,
            Expr::Value(literal) => {
                let Value::Number(digits, _) = &literal.value else { return None };
                outputs.get(digits.parse::<usize>().ok()?.checked_sub(1)?)?
            }
            _ => return None,
        };
        output.key.clone()
    }

    fn key_text(&self, key: &Expr, value: &ExpressionText) -> Option<String> {
        let is_constant = value.text.parse::<f64>().is_ok() || value.text.parse::<bool>().is_ok();
        (!is_constant && !matches!(key, Expr::Value(_))).then_some(())?;
        let is_column = matches!(self.meaning_of(key), Some(NameMeaning::Column(..)));
        let is_function =
            matches!(value.shape, ExpressionShape::Call | ExpressionShape::CastByCall);
        Some(match !is_column && (self.is_pretty || is_function) {
            true => format!("({value})"),
            false => value.text.clone(),
        })
    }
}

impl OutputTargets<'_> {
    /// For a query in FROM or WITH.
    pub(super) const NAMED: Self = Self { names: Some(&[]), types: &[] };
    /// For a query in an expression or in a routine.
    pub(super) const UNNAMED: Self = Self { names: None, types: &[] };

    /// Returns the alias of the output at a position, given its name in the query and the quoted name of its column.
    fn alias(self, at: usize, name: &str, column: Option<&str>) -> Option<String> {
        let (name, implied) = match self.names {
            Some(names) => (names.get(at).map_or(name, String::as_str), None),
            None => (name, Some(quote(NO_NAME))),
        };
        Some(quote(name)).filter(|name| Some(name.as_str()) != column.or(implied.as_deref()))
    }
}

/// Returns the words after a sort key.
pub(super) const fn sort_words(key: &OrderByExpr) -> Option<&'static str> {
    Some(match (&key.options.sort, key.options.nulls_first) {
        (Some(OrderBySort::Using(_)), _) => return None,
        (Some(OrderBySort::Desc), Some(false)) => " DESC NULLS LAST",
        (Some(OrderBySort::Desc), _) => " DESC",
        (_, Some(true)) => " NULLS FIRST",
        _ => "",
    })
}
