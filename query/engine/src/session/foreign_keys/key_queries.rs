//! The statements that foreign keys run. They call their table `t`; values reach them as parameters or as the table `keys`.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::{
    common::{ScalarValue, utils::SingleRowListArrayBuilder},
    datasource::MemTable,
};
use futures::FutureExt as _;
use hypertide_meta::catalog::{ColumnPair, Table, TableLink};
use hypertide_planner::table_lookup::TableLookup;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::one_statement,
    pg_types::{catalog::catalog, pg_type::PgType},
    quoting::{qualified, quoted},
};
use hypertide_write::references::{ChangedSide, DigestSet, KeyValues};
use sqlparser::ast::Statement as Ast;

use super::violation::violation;
use crate::session::{
    Frame,
    statement_cache::{QuerySource, shapes::StatementShapes, table_parts::TablePart},
};

/// Number of keys up to which a condition lists their values, so that scans skip chunks and blocks.
const LISTED_KEYS_MAX: usize = 256;

/// The parts of a statement on one table of a foreign key.
pub(crate) struct KeyStatement<'a> {
    link: TableLink<'a>,
    side: ChangedSide,
    pub(crate) table: &'a Table,
    columns: Vec<&'a Column>,
    types: Vec<PgType>,
    /// Values of the parameters.
    pub(crate) values: Vec<ScalarValue>,
    keys: Vec<RecordBatch>,
}

impl<'a> KeyStatement<'a> {
    pub(crate) fn on(link: TableLink<'a>, side: ChangedSide) -> Self {
        let (table, columns) = match side {
            ChangedSide::Child => (link.child, link.child_columns()),
            ChangedSide::Parent => (link.parent, link.parent_columns()),
        };
        Self { link, side, table, columns, types: Vec::new(), values: Vec::new(), keys: Vec::new() }
    }

    pub(crate) fn table_name(&self) -> String {
        qualified(&self.table.schema, &self.table.name)
    }

    /// Returns the condition that a row has one of these keys.
    pub(crate) fn has_key(&mut self, keys: &KeyValues<'_>) -> Result<String, Error> {
        let mut terms = self.list_values(&keys.rows)?;
        if terms.is_empty() || (self.columns.len() > 1 && keys.count() > 1) {
            self.keys = vec![keys.rows.clone()];
            terms.push(format!("EXISTS (SELECT 1 FROM keys WHERE {})", self.equals_keys()));
        }
        Ok(terms.join(" AND "))
    }

    /// Makes these rows the table `keys`, and returns the condition for a join with it.
    pub(crate) fn joins_keys(&mut self, rows: Vec<RecordBatch>) -> Result<String, Error> {
        let mut terms = vec![self.equals_keys()];
        if let [only] = rows.as_slice() {
            terms.extend(self.list_values(only)?);
        }
        self.keys = rows;
        Ok(terms.join(" AND "))
    }

    /// Parses a statement of these parts, and returns it with its context.
    pub(crate) fn parse(&self, frame: &Frame, sql: &str) -> Result<(Ast, Frame), Error> {
        let frame = frame.for_constraint(sql, &self.types).with_sort_keys();
        if let Some(first) = self.keys.first() {
            let keys = MemTable::try_new(first.schema(), vec![self.keys.clone()])?;
            frame.add_computed(vec![("keys".to_owned(), Arc::new(keys))]);
        }
        Ok((one_statement(sql)?, frame))
    }

    /// Returns a condition with the values of each column; none for many keys.
    fn list_values(&mut self, keys: &RecordBatch) -> Result<Vec<String>, Error> {
        let mut terms = Vec::new();
        // A parameter would have to be a label.
        let has_enums = self.columns.iter().any(|column| column.column_type.enum_oid().is_some());
        if has_enums || keys.num_rows() > LISTED_KEYS_MAX {
            return Ok(terms);
        }
        for ((column, values), pair) in
            self.compared("t").into_iter().zip(keys.columns()).zip(&self.link.key.columns)
        {
            let (own, number) = (PgType::of(pair.common_type), self.values.len() + 1);
            if keys.num_rows() == 1 {
                self.values.push(ScalarValue::try_from_array(values, 0)?);
                self.types.push(own);
                terms.push(format!("{column} = ${number}"));
            } else if let Some(array) = catalog().array_of(own) {
                self.values
                    .push(SingleRowListArrayBuilder::new(Arc::clone(values)).build_list_scalar());
                self.types.push(array);
                terms.push(format!("{column} = ANY (${number})"));
            }
        }
        Ok(terms)
    }

    fn equals_keys(&self) -> String {
        let terms = self
            .compared("t")
            .into_iter()
            .enumerate()
            .map(|(at, column)| format!("{column} = keys.k{at}"));
        terms.collect::<Vec<_>>().join(" AND ")
    }

    /// Returns the columns in the types in which they are compared.
    fn compared(&self, alias: &str) -> Vec<String> {
        let columns = self.columns.iter().zip(&self.link.key.columns).map(|(column, pair)| {
            let name = format!("{alias}.{}", quoted(&column.name));
            let common =
                catalog().type_entry(pair.common_type).expect("it is the type of a column");
            // Integers of all widths compare as they are, which lets scans use the condition.
            match [PgType::of_column(column.column_type).oid, PgType::INT8.oid]
                .contains(&pair.common_type)
            {
                true => name,
                false => format!("{name}::{}", common.name),
            }
        });
        columns.collect()
    }

    /// Returns the names of the columns, each with a suffix, between separators.
    fn each_column(&self, suffix: &str, separator: &str) -> String {
        self.columns
            .iter()
            .map(|column| format!("t.{}{suffix}", quoted(&column.name)))
            .collect::<Vec<_>>()
            .join(separator)
    }

    /// Reads the keys of the rows that these clauses leave.
    async fn select(
        &self,
        frame: &Frame,
        from: &str,
        clauses: &str,
    ) -> Result<Vec<KeyValues<'a>>, Error> {
        let sql = format!("SELECT {} FROM {from} AS t WHERE {clauses}", self.each_column("", ", "));
        let (ast, mut frame) = self.parse(frame, &sql)?;
        let mut query = QuerySource { ast: &ast, values: &self.values, hit: None };
        if let Some(shapes) = StatementShapes::of_constraint(&frame, &sql, &ast) {
            query.hit = shapes.admit_query(&frame, &self.values).await;
        }
        let rows = if let Some(hit) = &query.hit
            && let Some(compiled) = hit.entry.query()
            && hit.entry.link(&mut frame).await
            && let Some(started) =
                frame.start_program(compiled.program.as_ref(), &self.values).await
        {
            vec![frame.finish_program(started, &self.values).await?]
        } else {
            query.plan(&frame).await?.collect(&frame.ctx).await?
        };
        let rows = rows.iter().filter(|rows| rows.num_rows() > 0);
        rows.map(|rows| KeyValues::of_rows(self.link.key, self.side, self.table, rows)).collect()
    }
}

/// Returns the key columns of at least the parent's rows with these keys; `None` if that needs a query.
async fn look_up_parents(
    frame: &Frame,
    link: TableLink<'_>,
    keys: &KeyValues<'_>,
) -> Option<RecordBatch> {
    let columns = link.parent_columns();
    let is_direct = |(column, pair): (&&Column, &ColumnPair)| {
        [PgType::of_column(column.column_type).oid, PgType::INT8.oid].contains(&pair.common_type)
    };
    if link.parent.hypertable().is_some()
        || !frame.ctx.statement().caches_plans
        || !columns.iter().zip(&link.key.columns).all(is_direct)
    {
        return None;
    }
    let names = link.key.columns.iter().map(|pair| pair.parent.clone()).collect();
    let place = frame.place_of_part(link.parent, TablePart::ReferencedColumns(names));
    let lookup = place
        .find()
        .unwrap_or_else(|| place.keep(TableLookup::of_columns(link.parent, &columns, &frame.ctx)));
    let types = link.key.columns.iter().map(|pair| PgType::of(pair.common_type));
    let values: Vec<_> = keys.columns().iter().cloned().zip(types).collect();
    Option::as_ref(&lookup)?.find_listed(&values, &frame.ctx.without_block_reads()).await
}

/// Returns at least those of the keys that the parent has, or all of its keys.
pub(super) async fn find_parent_keys(
    frame: &Frame,
    link: TableLink<'_>,
    keys: Option<&KeyValues<'_>>,
) -> Result<DigestSet, Error> {
    if let Some(keys) = keys
        && let Some(found) = look_up_parents(frame, link, keys).boxed().await
    {
        let found = KeyValues::of_rows(link.key, ChangedSide::Parent, link.parent, &found)?;
        return Ok(found.digests()?.into_iter().collect());
    }
    let mut query = KeyStatement::on(link, ChangedSide::Parent);
    let condition = match keys {
        Some(keys) => query.has_key(keys)?,
        None => query.each_column(" IS NOT NULL", " AND "),
    };
    let mut found = DigestSet::default();
    for keys in query.select(frame, &query.table_name(), &condition).await? {
        found.extend(keys.digests()?);
    }
    Ok(found)
}

/// Returns one of the keys that a row of the child has. A key with NULL stands for all that violate MATCH FULL.
pub(crate) async fn find_referencing<'a>(
    frame: &Frame,
    link: TableLink<'a>,
    keys: &KeyValues<'_>,
) -> Result<Option<KeyValues<'a>>, Error> {
    let mut query = KeyStatement::on(link, ChangedSide::Child);
    let mut condition = query.has_key(keys)?;
    if keys.are_complete()?.false_count() > 0 {
        let [present, absent] =
            [" IS NOT NULL", " IS NULL"].map(|test| query.each_column(test, " OR "));
        condition += &format!(" OR ({present}) AND ({absent})");
    }
    Ok(query.select(frame, &query.table_name(), &format!("{condition} LIMIT 1")).await?.pop())
}

/// Refuses a foreign key that a row violates.
pub(crate) async fn check_all_rows(frame: &Frame, link: TableLink<'_>) -> Result<(), Error> {
    if frame.snapshot.image.catalog.chunk_count(link.child.id) == 0 {
        return Ok(());
    }
    let mut child = KeyStatement::on(link, ChangedSide::Child);
    let parent = KeyStatement::on(link, ChangedSide::Parent);
    let pairs = parent.compared("p").into_iter().zip(child.compared("t"));
    let equal =
        pairs.map(|(one, other)| format!("{one} = {other}")).collect::<Vec<_>>().join(" AND ");
    // A key may name a column twice.
    child.columns.sort_by_key(|column| &column.name);
    child.columns.dedup();
    let constrained =
        child.each_column(" IS NOT NULL", if link.key.matches_full { " OR " } else { " AND " });
    let keys = format!(
        "(SELECT DISTINCT {} FROM {} AS t WHERE {constrained})",
        child.each_column("", ", "),
        child.table_name()
    );
    let clauses =
        format!("NOT EXISTS (SELECT 1 FROM {} AS p WHERE {equal}) LIMIT 1", parent.table_name());
    match child.select(frame, &keys, &clauses).await?.first() {
        Some(orphan) => Err(violation(frame, link, ChangedSide::Child, orphan)),
        None => Ok(()),
    }
}
