//! VALUES and TABLE as queries.

use sqlparser::ast::{Ident, Values};

use super::{
    Rows, Tail,
    from::Item,
    function_order::ordinality_key,
    select::{Arrangement, Distinctness},
    target::Target,
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::{refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand},
        query_level::{Clause, QueryLevel},
        tree::{ColumnId, OutputColumn, Relation, Scalar, ScalarKind, SortKey},
    },
    parser::fold,
    pg_types::pg_type::PgType,
};

impl Binder<'_> {
    /// Binds VALUES with the clauses that follow it.
    pub(super) fn bind_values_query(&mut self, values: &Values, tail: Tail<'_>) -> Bound<Rows> {
        let Values { explicit_row, value_keyword, rows } = values;
        refuse(*explicit_row, "row")?;
        refuse(*value_keyword, "value")?;
        self.levels.push(QueryLevel { clause: Clause::Values, ..QueryLevel::default() });
        let mut columns: Vec<Vec<Operand>> = Vec::new();
        for row in rows {
            let row = self.bind_list(&row.content)?;
            if columns.is_empty() {
                columns = vec![Vec::with_capacity(rows.len()); row.len()];
            }
            if row.len() != columns.len() {
                let start = row.first().map_or(NOWHERE, |value| value.start);
                let error = Error::of("42601", "VALUES lists must all be the same length");
                return Err(BindError::new(start, error));
            }
            for (column, value) in columns.iter_mut().zip(row) {
                self.warn_of_shifted_array(&value.scalar);
                column.push(value);
            }
        }
        let width = columns.len();
        let mut bound: Vec<Vec<Scalar>> = vec![Vec::with_capacity(width); rows.len()];
        let mut output = Vec::with_capacity(width);
        for (at, column) in columns.into_iter().enumerate() {
            let lineage = self.merged_lineage(column.iter().map(|value| &value.scalar));
            let (column, pg_type) = self.unify(column, "VALUES")?;
            for (row, value) in bound.iter_mut().zip(column) {
                row.push(value.scalar);
            }
            let id = self.add_column(Origin::Input, None);
            self.facts_mut(id).lineage = lineage;
            output.push(OutputColumn { id, name: format!("column{}", at + 1), pg_type });
        }
        let mut columns = output.iter().map(|column| (column.id, column.pg_type)).collect();
        let order = self.number_listed_rows(&mut bound, &mut columns);
        let item = Item {
            name: "*VALUES*".to_owned(),
            definition: None,
            columns: output,
            relation: Relation::Values { rows: bound, columns },
            order,
        };
        self.level_mut().clause = Clause::Select;
        self.arrange_item(item, tail)
    }

    /// Adds their position to rows that may be joined with those of an outer query, and returns the order by it.
    fn number_listed_rows(
        &mut self,
        rows: &mut [Vec<Scalar>],
        columns: &mut Vec<(ColumnId, PgType)>,
    ) -> Vec<SortKey> {
        let is_in_from_of_subquery = self.levels.len() > 2;
        let is_correlated = || rows.iter().flatten().any(|value| !value.outer_columns().is_empty());
        if rows.len() < 2 || !(is_in_from_of_subquery || is_correlated()) {
            return Vec::new();
        }
        for (row, position) in rows.iter_mut().zip(0_i64..) {
            row.push(Scalar { kind: ScalarKind::Constant(position.into()), pg_type: PgType::INT8 });
        }
        let id = self.add_column(Origin::Input, None);
        columns.push((id, PgType::INT8));
        vec![ordinality_key(id)]
    }

    /// Binds `TABLE name`.
    pub(super) fn bind_table_command(
        &mut self,
        schema: Option<&Ident>,
        name: Option<&Ident>,
        tail: Tail<'_>,
    ) -> Bound<Rows> {
        let Some(name) = name else { return Err(syntax_error("table")) };
        let (schema, name) = (schema.map(fold), fold(name));
        self.levels.push(QueryLevel::default());
        let item = self.find_item(schema.as_deref(), &name, NOWHERE)?;
        self.arrange_item(item, tail)
    }

    /// Returns all columns of an item as the result of the current query, and closes it.
    fn arrange_item(&mut self, item: Item, tail: Tail<'_>) -> Bound<Rows> {
        let output = item.columns.clone();
        let source = self.add_named_item(item, false);
        let level = self.level_mut();
        level.scope.visible = source.visible;
        level.source_order = source.order;
        let target = |column: OutputColumn| {
            let OutputColumn { id, name, pg_type } = column;
            Target { name, value: Operand::column(id, pg_type, NOWHERE), is_hidden: false }
        };
        let mut targets = output.into_iter().map(target).collect();
        let sort = self.bind_order(tail.order, &mut targets)?;
        let limits = self.bind_limits(tail)?;
        let arrangement = Arrangement { distinct: Distinctness::All, sort, limits };
        let rows = self.arrange(source.relation, targets, arrangement)?;
        self.levels.pop();
        Ok(rows)
    }
}
