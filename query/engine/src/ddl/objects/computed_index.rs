//! Creates a unique index that is partial or has expressions.

use hypertide_meta::catalog::{
    IndexChange, IndexDefinition, IndexValue, ObjectChange, Table, TableChange,
};
use hypertide_proto::schema::{ComputedKey, Key, RowExpression};
use hypertide_runtime::Error;
use hypertide_sql::{binder::statement::RowRule, functions::quote_identifier};
use hypertide_system_catalog::row_expression;

use super::propose;
use crate::{
    Session,
    ddl::alter_table,
    session::{Frame, plan_query},
    statements::transaction::AtomicStatement,
};

/// Adds the definition and its key in one transaction, since no constraint can stand for such a key.
pub(super) async fn create(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    mut index: IndexDefinition,
    nulls_not_distinct: bool,
) -> Result<(), Error> {
    if index.method != "btree" {
        let message =
            format_args!("access method \"{}\" does not support unique indexes", index.method);
        return Err(Error::of("0A000", message));
    }
    define_expressions(frame, table, &mut index).await?;
    let key = Key { nulls_not_distinct, ..key_of(table, &index) };
    let statement = AtomicStatement::begin(session, true);
    let result = async {
        alter_table::change(session, table, vec![TableChange::AddKey { key }]).await?;
        propose(session, ObjectChange::Index(table.id, IndexChange::Create(Box::new(index)))).await
    };
    let result = result.await;
    statement.end(session, result).await
}

/// Refuses expressions that are not immutable, and gives their literals of times the values that they have in this session.
pub(in crate::ddl) async fn define_expressions(
    frame: &Frame,
    table: &Table,
    index: &mut IndexDefinition,
) -> Result<(), Error> {
    let expressions: Vec<&mut RowExpression> = index.expressions_mut().collect();
    for expression in expressions {
        let rule = RowRule::Indexed(row_expression::parse(&table.columns, expression)?);
        let literals = plan_query::temporal_literals(frame, table, rule).await?;
        row_expression::replace_literals(&mut expression.text, &literals)?;
    }
    Ok(())
}

/// Returns the key of an index, with the current names of its plain columns.
fn key_of(table: &Table, index: &IndexDefinition) -> Key {
    let mut columns = Vec::new();
    let elements = index.elements.iter().map(|element| match &element.value {
        IndexValue::Expression(expression) => expression.clone(),
        IndexValue::Column(stored) => {
            let column =
                table.columns.column_stored_as(stored).expect("the index is of this table");
            if !columns.contains(&column.name) {
                columns.push(column.name.clone());
            }
            RowExpression {
                text: quote_identifier(&column.name).into_owned(),
                columns: vec![column.reference()],
            }
        }
    });
    let computed = ComputedKey {
        elements: elements.collect(),
        predicate: index.predicate.clone(),
        included: index.included.clone(),
    };
    let is_total = index.predicate.is_none() && columns.len() == index.elements.len();
    Key {
        name: index.name.clone(),
        columns,
        computed: (!is_total).then(|| Box::new(computed)),
        ..Key::default()
    }
}
