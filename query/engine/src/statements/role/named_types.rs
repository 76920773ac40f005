//! The check of USAGE on the schemas of the types that a client names. Stored texts and the values of columns need none.

use std::sync::Arc;

use hypertide_meta::Image;
use hypertide_runtime::{
    Error,
    access::{Object, Right},
};
use hypertide_sql::parser::{
    CursorStatement, Statement,
    copy::Source,
    definition::{
        object::ObjectStatement,
        user_type::{TypeStatement, cast_types},
    },
    tree_walk::SyntaxTree,
};
use hypertide_system_catalog::user_types::UserTypes;
use sqlparser::ast::{AlterColumnOperation, AlterTableOperation, DataType, Statement as Ast};

use crate::Session;

/// Refuses a statement that names a type in a closed schema. Leaves all other errors of the names to the statement.
pub(crate) async fn check_named_types(
    session: &Session,
    statement: &Statement,
) -> Result<(), Error> {
    let types = named_types(statement);
    if types.is_empty() || check_schemas(session, &session.engine.catalog.image(), &types).is_ok() {
        return Ok(());
    }
    // Another access node may just have granted the right.
    let image = session.engine.catalog.barrier(session.commit_deadline()).await?;
    check_schemas(session, &image, &types)
}

fn check_schemas(session: &Session, image: &Arc<Image>, types: &[DataType]) -> Result<(), Error> {
    let rights = session.rights(image)?;
    let known = UserTypes { image, path: &session.search_path() };
    let mut found = types.iter().filter_map(|name| known.of_oid(known.named_type(name).ok()?));
    found.try_for_each(|own| rights.check(Right::Usage, Object::Schema(&own.header.schema)))
}

/// Returns the types of casts, columns and parameters. EXECUTE runs its query as a statement of its own.
fn named_types(statement: &Statement) -> Vec<DataType> {
    match statement {
        Statement::Query(tree) | Statement::Explain(tree) => types_of_casts(tree),
        Statement::Change(change) => types_of_casts(&change.tree),
        Statement::Prepare(prepare) => {
            [prepare.types.clone(), named_types(&prepare.statement)].concat()
        }
        Statement::Cursor(CursorStatement::Declare(_, _, query)) => named_types(query),
        Statement::Execute(_, arguments) => types_of_casts(arguments),
        Statement::CopyTo(copy) => match &copy.source {
            Source::Query(query) => types_of_casts(query),
            Source::Table { .. } => Vec::new(),
        },
        Statement::CreateView(view) => types_of_casts(&view.query),
        Statement::CreateMaterialized(create) => types_of_casts(&create.view.query),
        Statement::CreateTableAs(create) => types_of_casts(&create.query),
        Statement::CreateTable(create) => {
            let columns = create.columns.iter().map(|column| column.data_type.clone());
            columns.chain(types_of_casts(&Ast::CreateTable(create.as_ref().clone()))).collect()
        }
        Statement::AlterTable(alter) => {
            let columns = alter.operations().filter_map(new_column_type).cloned();
            columns.chain(types_of_casts(&alter.standard_tree())).collect()
        }
        Statement::Object(object) => match object.as_ref() {
            ObjectStatement::Type(TypeStatement::CreateDomain(create)) => vec![create.base.clone()],
            ObjectStatement::CreateIndex(create, ..) => {
                let elements = create.columns.iter().map(|element| &element.column.expr);
                elements.chain(&create.predicate).flat_map(|expr| types_of_casts(expr)).collect()
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

fn types_of_casts(tree: &dyn SyntaxTree) -> Vec<DataType> {
    let mut types: Vec<_> = cast_types(tree).into_iter().map(|(_, name)| name).collect();
    types.sort_unstable();
    types.dedup();
    types
}

const fn new_column_type(operation: &AlterTableOperation) -> Option<&DataType> {
    match operation {
        AlterTableOperation::AddColumn { column_def, .. } => Some(&column_def.data_type),
        AlterTableOperation::AlterColumn {
            op: AlterColumnOperation::SetDataType { data_type, .. },
            ..
        } => Some(data_type),
        _ => None,
    }
}
