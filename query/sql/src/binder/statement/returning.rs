//! RETURNING: a query over the changed rows.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::DataType;

use crate::{
    Error,
    binder::{
        Binder, Origin, RowsTable,
        operand::Bound,
        tree::{BoundQuery, ColumnId, OutputColumn, Relation, Scalar, ScalarKind, TableScan},
    },
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// RETURNING.
#[derive(Debug)]
pub struct Returning {
    /// Table for the changed rows in their new form: all columns of the changed table, then those of
    /// [`MatchingRows`](super::MatchingRows) that belong to FROM.
    pub rows: Arc<RowsTable>,
    /// The query.
    pub query: BoundQuery,
}

impl Binder<'_> {
    /// Builds the query for the bound values of RETURNING. `others` are the columns of other tables that they read.
    pub(super) fn returning(
        &mut self,
        table: &TableScan,
        others: &[OutputColumn],
        values: Vec<(String, Scalar)>,
    ) -> Returning {
        let types = others.iter().map(|column| catalog().arrow_type(column.pg_type));
        let rows = RowsTable::new(types_of(table).chain(types));
        let columns = table.columns.iter().map(|(id, _)| *id).chain(others.iter().map(|o| o.id));
        let columns = columns.enumerate().map(|(at, id)| (id, at)).collect();
        let scan = Relation::Table(TableScan { table: rows.definition(), columns });
        let mut add = Vec::with_capacity(values.len());
        let mut output = Vec::with_capacity(values.len());
        let sources = values.iter().map(|(_, value)| self.source_of(value)).collect();
        let domains = values.iter().map(|(_, value)| self.domain_of(value)).enumerate();
        let domains = domains.filter_map(|(at, domain)| Some((at, domain?))).collect();
        let lost = values.iter().enumerate().filter(|(_, (_, value))| self.may_lack_domain(value));
        let lost_domains = lost.map(|(at, _)| at).collect();
        for (name, value) in values {
            let id = self.add_column(Origin::Input, None);
            self.facts_mut(id).source = self.source_of(&value);
            self.facts_mut(id).lineage = self.merged_lineage([&value]);
            output.push(OutputColumn { id, name, pg_type: value.pg_type });
            add.push((id, value));
        }
        let relation = Relation::Map { input: Box::new(scan), add };
        Returning {
            rows,
            query: BoundQuery {
                sources,
                domains,
                lost_domains,
                ..BoundQuery::new(relation, output)
            },
        }
    }
}

/// Returns the Arrow types of all columns of a table.
pub(super) fn types_of(table: &TableScan) -> impl Iterator<Item = DataType> {
    let fields = table.table.source.schema();
    let types: Vec<DataType> =
        fields.fields().iter().map(|field| field.data_type().clone()).collect();
    types.into_iter()
}

/// Returns the columns that values read and that belong to neither `table` nor their subqueries.
pub(super) fn other_columns<'s>(
    table: &TableScan,
    values: impl IntoIterator<Item = &'s Scalar>,
) -> Bound<Vec<OutputColumn>> {
    let own: BTreeSet<ColumnId> = table.columns.iter().map(|(id, _)| *id).collect();
    let mut others: Vec<OutputColumn> = Vec::new();
    for value in values {
        let outer = value.outer_columns();
        value.any(&mut |part| {
            if let ScalarKind::Column(id) = part.kind
                && outer.contains(&id)
                && !own.contains(&id)
                && others.iter().all(|known| known.id != id)
            {
                others.push(OutputColumn { id, name: String::new(), pg_type: part.pg_type });
            }
            false
        });
    }
    match others.iter().any(|column| column.pg_type.oid == PgType::RECORD.oid) {
        true => Err(Error::unsupported("a record from a subquery in RETURNING").into()),
        false => Ok(others),
    }
}
