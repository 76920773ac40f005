//! The statements of a dump that only Hypertide runs, and the rows of `pg_trigger` that stand for them.

use datafusion::common::ScalarValue;
use hypertide_meta::{
    Image,
    catalog::{CaggView, Catalog, DEFAULT_SCHEMA, Relation, Table},
};
use hypertide_proto::{ids::TableId, schema::Column};
use hypertide_sql::{
    parser::definition::object::{AGGREGATE_TRIGGER, POLICIES_TRIGGER},
    pg_types::{catalog::catalog, pg_type::PgType},
    quoting::{qualified, quoted, standard_literal},
};

use super::{RESTORE_SETTING, has_history, job_views::JobView, partials_name};
use crate::{
    indexes::index_statements,
    job_ddl::job_statements,
    pg_catalog::{functions::number, oid, oid::SessionCatalog},
    relation_ddl::materialized::{cagg_options, is_saved_whole, saved_table},
    table_ddl,
    typed_row::signed,
    view_query,
};

/// First OID of steps. Each hypertable has two.
const FIRST_OID: i64 = 400_000_000;

/// Statements that run after the rows are restored.
#[derive(Clone, Copy)]
pub(super) enum LateStep<'a> {
    /// Turns a plain view into a continuous aggregate.
    Aggregate(CaggView<'a>),
    /// Compresses the chunks of a hypertable, and adds its policies. Users know it as the relation with this id.
    Policies(&'a Table, TableId),
}

impl<'a> LateStep<'a> {
    /// Returns the steps that have statements.
    pub(super) fn all(image: &'a Image) -> impl Iterator<Item = Self> {
        let steps = image.catalog.tables().flat_map(|table| Self::of_table(&image.catalog, table));
        steps
            .filter(|step| matches!(step, Self::Aggregate(_)) || !step.statements(image).is_empty())
    }

    fn of_table(catalog: &'a Catalog, table: &'a Table) -> impl Iterator<Item = Self> {
        let cagg = catalog.cagg_stored_in(table.id);
        let policies = Self::Policies(table, cagg.map_or(table.id, |cagg| cagg.view.id));
        cagg.map(Self::Aggregate).into_iter().chain(table.hypertable().map(|_| policies))
    }

    pub(super) fn oid(self) -> i64 {
        match self {
            Self::Aggregate(cagg) => FIRST_OID + 2 * signed(cagg.cagg.store.0),
            Self::Policies(table, _) => FIRST_OID + 2 * signed(table.id.0) + 1,
        }
    }

    /// Returns the relation with which pg_dump selects the step.
    pub(super) const fn relation(self) -> TableId {
        match self {
            Self::Aggregate(cagg) => cagg.view.id,
            Self::Policies(_, relation) => relation,
        }
    }

    fn statements(self, image: &Image) -> Vec<String> {
        match self {
            Self::Aggregate(cagg) => aggregate_statements(image, cagg),
            Self::Policies(table, _) => {
                let table = saved_table(&image.catalog, table);
                let jobs = job_statements(&image.catalog, &table);
                [table_ddl::compressed(image, &table), jobs].concat()
            }
        }
    }
}

/// Returns the OID, the relation and the name of the trigger that stands for each step.
pub(crate) fn stand_in_triggers(image: &Image) -> impl Iterator<Item = (i64, i64, &'static str)> {
    let steps = LateStep::all(image).map(|step| {
        let name = match step {
            LateStep::Aggregate(_) => AGGREGATE_TRIGGER,
            LateStep::Policies(..) => POLICIES_TRIGGER,
        };
        (step.oid(), oid::of_relation(step.relation()), name)
    });
    steps.chain(JobView::all(&image.catalog).map(|view| (view.oid(), view.oid(), POLICIES_TRIGGER)))
}

/// `pg_get_triggerdef(trigger)`.
pub(in crate::pg_catalog) fn trigger_definition(
    image: &SessionCatalog,
    values: &[ScalarValue],
) -> Option<String> {
    let oid = number(values, 0)?;
    if let Some(view) = JobView::find(&image.catalog, oid) {
        return Some(view.trigger_definition(&image.catalog));
    }
    let id = TableId(u64::try_from(oid - FIRST_OID).ok()? / 2);
    let table = image.catalog.table(id).filter(|_| image.catalog.is_visible(id))?;
    let step = LateStep::of_table(&image.catalog, table).find(|step| step.oid() == oid)?;
    Some(as_settings(&step.statements(image)))
}

/// Returns the text that pg_dump puts between `ALTER TABLE … ALTER COLUMN … SET (` and `);` for the first column of a
/// table, which has the options `own`; `None` if the table needs no statements.
pub(super) fn column_options(image: &Image, table: &Table, own: &[&str]) -> Option<String> {
    let table = dumped_table(&image.catalog, table);
    let (name, column) =
        (qualified(&table.schema, &table.name), quoted(&table.columns.columns.first()?.name));
    let alter = format!("ALTER TABLE ONLY {name} ALTER COLUMN {column}");
    let sketches = table.columns.columns.iter().filter(|own| is_dumped_as_text(&table, own));
    let types = sketches.map(|Column { name: column, column_type, default, .. }| {
        let column = quoted(column);
        let mut alter = format!(
            "ALTER TABLE {name} ALTER {column} TYPE {column_type} USING {column}::{column_type}"
        );
        alter.extend(default.iter().map(|text| format!(", ALTER {column} SET DEFAULT {text}")));
        alter
    });
    let statements: Vec<_> = types.chain(table_ddl::hypertable_statements(image, &table)).collect();
    if statements.is_empty() {
        return None;
    }
    let statements = as_settings(&statements);
    let text = format!("n_distinct=0);\n{statements};\n{alter} RESET (n_distinct");
    Some(if own.is_empty() { text } else { format!("{text});\n{alter} SET ({}", own.join(", ")) })
}

/// Returns true if PostgreSQL lacks the type of the column, and the definition of the table is also valid with `text`.
/// Its default is set together with its type.
///
/// If PostgreSQL cannot create a table, psql runs its rows and those of all later tables as statements.
pub(super) fn is_dumped_as_text(table: &Table, column: &Column) -> bool {
    let entry = catalog().type_entry(PgType::of_column(column.column_type).oid);
    let generated = table.columns.columns.iter().filter_map(Column::generation_expression);
    let expressions = generated.chain(table.columns.checks.iter().map(|check| &check.condition));
    column.column_type.enum_oid().is_none()
        && entry.is_some_and(|entry| entry.schema() == DEFAULT_SCHEMA)
        && table.materialized.is_none()
        && column.domain.is_none()
        && column.generated.is_none()
        && expressions.flat_map(|own| &own.columns).all(|read| read.stored != column.stored_name())
}

/// Returns a table under the name that it has in a dump.
fn dumped_table(catalog: &Catalog, table: &Table) -> Table {
    let name = catalog.cagg_stored_in(table.id).map_or_else(|| table.name.clone(), partials_name);
    Table { name, ..saved_table(catalog, table) }
}

fn aggregate_statements(image: &Image, cagg: CaggView<'_>) -> Vec<String> {
    let catalog = &image.catalog;
    let store =
        dumped_table(catalog, catalog.table(cagg.cagg.store).expect("the catalog keeps the store"));
    let mut statements = Vec::new();
    if !has_history(catalog, cagg) {
        statements.push(table_ddl::create_table(catalog, &store));
        statements.extend(table_ddl::hypertable_statements(image, &store));
    }
    let columns: Vec<_> =
        cagg.view.query.columns.iter().map(|column| quoted(&column.name)).collect();
    statements.push(format!(
        "CREATE MATERIALIZED VIEW {} ({}) WITH (hypertide.prebuilt, hypertide.partials = {}{}) AS {}{}",
        qualified(&cagg.view.header.schema, &cagg.view.header.name),
        columns.join(", "),
        standard_literal(&store.name),
        cagg_options(catalog, cagg),
        view_query::current_text(catalog, cagg.view),
        if is_saved_whole(catalog, cagg) { " WITH NO DATA" } else { "" },
    ));
    statements.extend(index_statements(catalog, Relation::View(cagg.view)));
    statements
}

/// Wraps each statement in a SET. The last one has no semicolon.
pub(super) fn as_settings(statements: &[String]) -> String {
    let set = |statement: &String| match statement.contains('$') {
        true => format!("SET {RESTORE_SETTING} = {}", standard_literal(statement)),
        false => format!("SET {RESTORE_SETTING} = $${statement}$$"),
    };
    statements.iter().map(set).collect::<Vec<_>>().join(";\n")
}
