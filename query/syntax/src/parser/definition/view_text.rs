//! The text of a view's query: the relations that it names, the columns that it may read, and the replacement of names.
//!
//! A view is stored as its author wrote it, so that no printer of syntax trees has to be right.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{ControlFlow, Range},
};

use sqlparser::{
    ast::{
        Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName,
        ObjectNamePart, Select, SelectItem, TableFactor, TableWithJoins,
    },
    tokenizer::{Location, Token, TokenWithSpan},
};

use crate::{
    Error,
    parser::{
        byte_position, fold,
        syntax::lex,
        table_name,
        tokens::is_word,
        tree_walk::{SyntaxTree, WalkStep, walk},
    },
    quoting::standard_literal,
};

/// A query with its text.
#[derive(Debug)]
pub struct ViewText<'a> {
    text: &'a str,
    /// Bytes of the query in the text.
    bytes: Range<usize>,
    /// The names in FROM clauses, in the order of the text. Some may be those of common table expressions.
    pub relations: Vec<NamedRelation>,
    /// Bytes of the schemas in names such as `public.t.a`, with their periods.
    column_schemas: Vec<Range<usize>>,
    /// Bytes of literals, with the texts that replace them.
    literals: Vec<(Range<usize>, String)>,
    /// All words and quoted names.
    names: BTreeSet<String>,
    /// Names of the relations of which the query reads columns without naming them.
    read_whole: BTreeSet<String>,
    /// Names that stand alone as values: columns, or whole rows.
    pub lone_names: BTreeSet<String>,
    /// Names whose whole rows are values, as in `to_json(t.*)` and `t.*::text`.
    pub starred_rows: BTreeSet<String>,
}

/// A name in a FROM clause.
#[derive(Clone, Debug)]
pub struct NamedRelation {
    /// Place of the name.
    pub start: Location,
    /// Its schema, if it has one.
    pub schema: Option<String>,
    /// The name itself.
    pub name: String,
    /// The alias that follows.
    pub alias: Option<String>,
    /// Bytes of the name, with TABLE and ONLY before it.
    bytes: Range<usize>,
    /// True for `TABLE name`.
    is_query: bool,
}

impl<'a> ViewText<'a> {
    /// Analyses a query that was parsed from these bytes of a text.
    pub fn new(text: &'a str, bytes: Range<usize>, query: &dyn SyntaxTree) -> Result<Self, Error> {
        let mut tokens = Vec::new();
        lex(text, &mut tokens)?;
        let mut found = FromItems {
            text,
            tokens: &tokens,
            relations: Vec::new(),
            expanded: BTreeSet::new(),
            values: BTreeSet::new(),
            starred_rows: BTreeSet::new(),
            has_named_join: false,
        };
        if let ControlFlow::Break(error) = walk(query, |step| found.note_step(step)) {
            return Err(error);
        }
        let read_whole = found.read_whole();
        let mut relations = found.relations;
        relations.sort_by_key(|relation| relation.bytes.start);
        let names = tokens.iter().filter_map(name_of);
        let column_schemas = column_schemas(text, &tokens, &relations);
        Ok(Self {
            text,
            bytes,
            relations,
            column_schemas,
            literals: Vec::new(),
            names: names.collect(),
            read_whole,
            lone_names: found.values,
            starred_rows: found.starred_rows,
        })
    }

    /// Gives other values to the quoted literals at these places, and schemas to the calls there that have none.
    pub fn with_literals(mut self, values: &[(Location, String)]) -> Result<Self, Error> {
        let values: BTreeMap<_, _> = values.iter().map(|(start, value)| (start, value)).collect();
        let mut tokens = Vec::new();
        lex(self.text, &mut tokens)?;
        let mut tokens = tokens.into_iter().peekable();
        while let Some(TokenWithSpan { token, span }) = tokens.next() {
            if let Some(value) = values.get(&span.start) {
                let bytes = offset(self.text, span.start)..offset(self.text, span.end);
                match (&token, tokens.peek().map(|next| &next.token)) {
                    (Token::Word(_), Some(Token::Period)) => continue,
                    (Token::Word(_), Some(Token::LParen)) => {
                        let name = self.text.get(bytes.clone()).expect("it is a token");
                        self.literals.push((bytes, format!("{value}.{name}")));
                        continue;
                    }
                    _ => {}
                }
                if !is_quoted_literal(&token) {
                    return Err(Error::unsupported(format_args!("storing the literal at {token}")));
                }
                self.literals.push((bytes, standard_literal(value)));
            }
        }
        Ok(self)
    }

    /// Returns true if a column of a relation could change the meaning of the query. The answer errs towards true.
    #[must_use]
    pub fn may_read(&self, relation: &str, column: &str) -> bool {
        self.read_whole.contains(relation) || self.names.contains(column)
    }

    /// Returns the text of the query with other items in FROM, for the relations for which `replacement` has one.
    /// Columns lose the schemas of their relations, which an alias would make invalid.
    pub fn with_items(
        &self,
        mut replacement: impl FnMut(&NamedRelation) -> Option<String>,
    ) -> String {
        let part = |bytes: Range<usize>| self.text.get(bytes).expect("tokens do not overlap");
        let (mut text, mut copied) = (String::new(), self.bytes.start);
        let items = self.relations.iter().filter_map(|relation| {
            let select = if relation.is_query { "SELECT * FROM " } else { "" };
            Some((&relation.bytes, format!("{select}{}", replacement(relation)?)))
        });
        let mut edits: Vec<_> =
            items.chain(self.column_schemas.iter().map(|bytes| (bytes, String::new()))).collect();
        edits.extend(self.literals.iter().map(|(bytes, value)| (bytes, value.clone())));
        edits.sort_by_key(|(bytes, _)| bytes.start);
        for (bytes, item) in edits {
            text.push_str(part(copied..bytes.start));
            // `FROM"t"` has no blank before its name, and none after it.
            if text.ends_with(char::is_alphanumeric) {
                text.push(' ');
            }
            text.push_str(&item);
            copied = bytes.end;
            if !item.is_empty()
                && part(copied..self.bytes.end)
                    .starts_with(|next: char| next.is_alphanumeric() || next == '_')
            {
                text.push(' ');
            }
        }
        text + part(copied..self.bytes.end)
    }
}

/// Returns the number of bytes up to the end of a statement's last token, without semicolons and comments after it.
pub(super) fn end_of_statement(text: &str) -> Result<usize, Error> {
    let mut tokens = Vec::new();
    lex(text, &mut tokens)?;
    let last = tokens.iter().rfind(|token| token.token != Token::SemiColon);
    Ok(last.map_or(0, |token| offset(text, token.span.end)))
}

/// Adds an item at the end of the select list of a single SELECT with a FROM clause.
pub fn with_select_item(text: &str, item: &str) -> Result<String, Error> {
    let mut tokens = Vec::new();
    lex(text, &mut tokens)?;
    let mut depth = 0;
    // The whole query may stand in parentheses.
    for [last, next] in tokens.array_windows().skip_while(|[first, _]| first.token == Token::LParen)
    {
        depth += i32::from(last.token == Token::LParen) - i32::from(last.token == Token::RParen);
        let is_within_item = last.token == Token::Period
            || is_word(&last.token, "distinct")
            || is_word(&last.token, "as");
        if depth == 0 && is_word(&next.token, "from") && !is_within_item {
            let (list, rest) = text.split_at(offset(text, last.span.end));
            return Ok(format!("{list}, {item} {}", rest.trim_start_matches(' ')));
        }
    }
    Err(Error::unsupported("adding a column to a query without FROM"))
}

const fn is_quoted_literal(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::DollarQuotedString(_)
    )
}

pub(super) fn offset(text: &str, location: Location) -> usize {
    byte_position(text, location).expect("the lexer gave the location") - 1
}

/// Finds the schemas in the names of columns. It leaves out those that tell two items of FROM apart.
fn column_schemas(
    text: &str,
    tokens: &[TokenWithSpan],
    relations: &[NamedRelation],
) -> Vec<Range<usize>> {
    let schema_of = |(at, window): (usize, &[TokenWithSpan; 4])| {
        let [Token::Word(_), Token::Period, Token::Word(table), Token::Period] =
            window.each_ref().map(|token| &token.token)
        else {
            return None;
        };
        let [schema, _, name, _] = window.each_ref().map(|token| token.span);
        let follows_database = at
            .checked_sub(1)
            .and_then(|before| tokens.get(before))
            .is_some_and(|token| token.token == Token::Period);
        let table = fold(&table.to_ident(name));
        let mut named =
            relations.iter().filter(|relation| relation.alias.is_none() && relation.name == table);
        let first = named.next()?;
        let is_unique = named.all(|other| other.schema == first.schema);
        let bytes = offset(text, schema.start)..offset(text, name.start);
        let is_item = relations.iter().any(|relation| relation.bytes.contains(&bytes.start));
        (is_unique && !follows_database && !is_item).then_some(bytes)
    };
    tokens.array_windows().enumerate().filter_map(schema_of).collect()
}

pub(super) fn name_of(token: &TokenWithSpan) -> Option<String> {
    match &token.token {
        Token::Word(word) => Some(fold(&word.to_ident(token.span))),
        _ => None,
    }
}

/// Returns the relations whose whole rows a call or a cast takes as `t.*`.
fn starred_operands(expr: &Expr) -> Vec<String> {
    let last = |name: &ObjectName| name.0.last().and_then(ObjectNamePart::as_ident).map(fold);
    match expr {
        // ROW takes the columns, and `count` reads none.
        Expr::Function(Function { name, args: FunctionArguments::List(list), .. })
            if !matches!(last(name).as_deref(), Some("row" | "count")) =>
        {
            let starred = |argument: &FunctionArg| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => last(name),
                _ => None,
            };
            list.args.iter().filter_map(starred).collect()
        }
        Expr::Cast { expr, .. } | Expr::Nested(expr) => match expr.as_ref() {
            Expr::QualifiedWildcard(name, _) => Vec::from_iter(last(name)),
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// Collects the items of FROM clauses.
struct FromItems<'a> {
    text: &'a str,
    tokens: &'a [TokenWithSpan],
    relations: Vec<NamedRelation>,
    /// Names of the relations in the FROM clause of a `SELECT *`, and of those whose aliases name columns by position.
    expanded: BTreeSet<String>,
    /// Names that stand alone as values: columns, or whole rows.
    values: BTreeSet<String>,
    starred_rows: BTreeSet<String>,
    /// True if a join has an alias, by which the query may read all columns of its relations.
    has_named_join: bool,
}

impl FromItems<'_> {
    /// Returns the names of the relations of which the query may read columns without naming them.
    fn read_whole(&self) -> BTreeSet<String> {
        let is_wildcard = |[_, period, star]: &&[TokenWithSpan; 3]| {
            period.token == Token::Period && star.token == Token::Mul
        };
        let wildcards =
            self.tokens.array_windows().filter(is_wildcard).filter_map(|[name, ..]| name_of(name));
        let rows: BTreeSet<String> = wildcards.chain(self.values.iter().cloned()).collect();
        let reads_all =
            self.has_named_join || self.tokens.iter().any(|token| is_word(&token.token, "natural"));
        let is_read = |relation: &&NamedRelation| {
            reads_all || rows.contains(relation.alias.as_ref().unwrap_or(&relation.name))
        };
        let read = self.relations.iter().filter(is_read).map(|relation| relation.name.clone());
        read.chain(self.expanded.iter().cloned()).collect()
    }

    /// Notes the relations that a `*` stands for.
    fn expand(&mut self, item: &TableWithJoins) {
        for factor in
            std::iter::once(&item.relation).chain(item.joins.iter().map(|join| &join.relation))
        {
            match factor {
                TableFactor::Table { name, args: None, .. } => {
                    self.expanded
                        .extend(name.0.last().and_then(ObjectNamePart::as_ident).map(fold));
                }
                TableFactor::NestedJoin { table_with_joins, .. } => self.expand(table_with_joins),
                _ => {}
            }
        }
    }

    /// Returns the start of a name with the keywords before it, and true if one of them is TABLE.
    fn with_keywords(&self, name: Location) -> (Location, bool) {
        let mut before =
            self.tokens.iter().rev().skip_while(|token| token.span.start >= name).peekable();
        let mut keyword = |wanted| before.next_if(|token| is_word(&token.token, wanted));
        let (only, table) = (keyword("only"), keyword("table"));
        (table.or(only).map_or(name, |token| token.span.start), table.is_some())
    }

    fn note_step(&mut self, step: WalkStep<'_>) -> ControlFlow<Error> {
        match step {
            WalkStep::Select(Select { projection, from, .. })
                if projection.iter().any(|item| matches!(item, SelectItem::Wildcard(_))) =>
            {
                from.iter().for_each(|item| self.expand(item));
            }
            WalkStep::TableFactor(factor) => self.add_factor(factor)?,
            WalkStep::Expr(Expr::Identifier(name)) => {
                self.values.insert(fold(name));
            }
            WalkStep::Expr(expr) => self.starred_rows.extend(starred_operands(expr)),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn add_factor(&mut self, factor: &TableFactor) -> ControlFlow<Error> {
        self.has_named_join |= matches!(factor, TableFactor::NestedJoin { alias: Some(_), .. });
        let TableFactor::Table { name: written, alias, args: None, .. } = factor else {
            return ControlFlow::Continue(());
        };
        let (schema, name) = match table_name(written) {
            Ok(parts) => parts,
            Err(error) => return ControlFlow::Break(error),
        };
        let parts = || written.0.iter().filter_map(ObjectNamePart::as_ident);
        // sqlparser takes a quoted literal for a name.
        if let Some(literal) = parts().find(|part| part.quote_style == Some('\'')) {
            return ControlFlow::Break(Error::of(
                "42601",
                format_args!("syntax error at or near \"{literal}\""),
            ));
        }
        let spans = || parts().map(|part| part.span);
        let (first, last) = spans().next().zip(spans().next_back()).expect("a name has parts");
        let (start, is_query) = self.with_keywords(first.start);
        let bytes = offset(self.text, start)..offset(self.text, last.end);
        if alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()) {
            self.expanded.insert(name.clone());
        }
        let alias = alias.as_ref().map(|alias| fold(&alias.name));
        self.relations.push(NamedRelation {
            start: first.start,
            schema,
            name,
            alias,
            bytes,
            is_query,
        });
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::{Statement, parse};

    fn with_view<T>(query: &str, look: impl FnOnce(ViewText<'_>) -> T) -> T {
        let sql = format!("CREATE VIEW v AS {query}; -- end");
        let Statement::CreateView(view) = parse(&sql, |_| false).unwrap() else { panic!("{sql}") };
        look(ViewText::new(&sql, view.query_bytes, &view.query).unwrap())
    }

    #[test]
    fn names_are_replaced_and_all_other_text_stays() {
        for (query, expected) in [
            (
                "SELECT 'ü'\n  FROM t /* t */ JOIN s.u x ON true",
                "SELECT 'ü'\n  FROM new_t /* t */ JOIN new_u x ON true",
            ),
            ("SELECT s.t.a, s.t.* FROM s.t", "SELECT t.a, t.* FROM new_t"),
            ("TABLE ONLY t UNION TABLE u", "SELECT * FROM new_t UNION SELECT * FROM new_u"),
            ("SELECT 1 FROM\"t\"x, f()", "SELECT 1 FROM new_t x, f()"),
        ] {
            let renamed = with_view(query, |text| {
                text.with_items(|relation| Some(format!("new_{}", relation.name)))
            });
            assert_eq!(renamed, expected);
        }
    }

    #[test]
    fn a_literal_is_no_name_of_a_relation() {
        for sql in ["CREATE VIEW v AS SELECT * FROM 'x'", "CREATE VIEW v AS SELECT * FROM s.'x'"] {
            let Statement::CreateView(view) = parse(sql, |_| false).unwrap() else {
                panic!("{sql}")
            };
            let error = ViewText::new(sql, view.query_bytes, &view.query).unwrap_err();
            assert_eq!(error.state.0, "42601", "{sql}");
        }
    }

    #[test]
    fn a_query_reads_unnamed_columns_only_by_wildcards_and_whole_rows() {
        for (query, reads) in [
            ("SELECT a * 2, count(*) FROM t", false),
            ("SELECT 1 FROM t WHERE t.other > 0", true),
            ("SELECT * FROM t", true),
            ("SELECT * FROM u JOIN (v JOIN t ON true) ON true", true),
            ("SELECT * FROM (SELECT a FROM t) x", false),
            ("SELECT u.* FROM t, u", false),
            ("SELECT a, t.* FROM t", true),
            ("SELECT row_to_json(x) FROM t x", true),
            ("SELECT a FROM t x (a)", true),
            ("SELECT a FROM t NATURAL JOIN u", true),
        ] {
            assert_eq!(with_view(query, |text| text.may_read("t", "other")), reads, "{query}");
        }
    }
}
