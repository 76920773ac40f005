//! Refuses the clauses of a definition that fail whatever the catalog holds. CREATE FUNCTION checks its body with this.

use hypertide_runtime::Error;
use hypertide_sql::parser::{
    Statement,
    definition::{alter_table::read_collation, object::ObjectStatement, routine::RoutineStatement},
};
use sqlparser::ast::{AlterTableOperation, ColumnDef, CreateTable, TableConstraint};

use super::{
    alter_table::{check_operation, index_constraint},
    constraints::{check_enforcement, key_of},
    create_table,
    foreign_keys::definition::check_clause,
    materialized::view_options::ViewOptions,
    objects::extension,
    routines::find_language,
    sequence,
};

/// Checks a statement. Those that define nothing pass.
pub(crate) fn check(statement: &Statement) -> Result<(), Error> {
    match statement {
        Statement::CreateTable(create) => check_table(create),
        Statement::AlterTable(alter) => alter.operations().try_for_each(check_alteration),
        Statement::CreateMaterialized(create) => ViewOptions::read(create).map(drop),
        Statement::CreateSequence(create) => sequence::check_new(&create.clauses),
        Statement::Object(object)
            if let ObjectStatement::CreateExtension { clauses, .. } = &**object =>
        {
            extension::find_available(&clauses.name).map(drop)
        }
        Statement::Routine(routine) if let RoutineStatement::Create(create) = &**routine => {
            create.language.iter().try_for_each(|name| find_language(name).map(drop))
        }
        _ => Ok(()),
    }
}

fn check_table(create: &CreateTable) -> Result<(), Error> {
    create_table::check(create)?;
    create.columns.iter().try_for_each(check_column)?;
    create.constraints.iter().try_for_each(check_constraint)
}

fn check_alteration(operation: &AlterTableOperation) -> Result<(), Error> {
    check_operation(operation)?;
    match operation {
        AlterTableOperation::AddColumn { column_def, .. } => check_column(column_def),
        AlterTableOperation::AddConstraint { constraint, .. }
            if index_constraint::clause_of(operation).is_none() =>
        {
            check_constraint(constraint)
        }
        _ => Ok(()),
    }
}

fn check_column(column: &ColumnDef) -> Result<(), Error> {
    use sqlparser::ast::ColumnOption::{Check, Collation, ForeignKey};
    column.options.iter().try_for_each(|given| match &given.option {
        Check(check) => check_enforcement(check),
        ForeignKey(key) => check_clause(key),
        // The parser writes LIKE as a column without a name.
        Collation(name) if !column.name.value.is_empty() => Ok(read_collation(name).map(drop)?),
        _ => Ok(()),
    })
}

fn check_constraint(constraint: &TableConstraint) -> Result<(), Error> {
    match constraint {
        TableConstraint::Check(check) => check_enforcement(check),
        TableConstraint::ForeignKey(key) => check_clause(key),
        key => key_of("", &[], key).map(drop),
    }
}
