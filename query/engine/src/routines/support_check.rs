//! Finds the first thing in the text of a new routine that Hypertide lacks.
//!
//! Each statement is planned as far as the declared types and the present tables allow, but nothing runs. All other errors wait
//! for the call, as in PostgreSQL: a table or a callee may be created later. Planning ends at such an error, so the calls, casts
//! and arrays of a statement are also checked one by one.

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc};

use hypertide_runtime::{Error, settings::Settings};
use hypertide_sql::{
    ErrorCause,
    binder::{REFUSED_FUNCTIONS, StatementVariables, VariableShape, refuse_timescale_function},
    functions::{find_function, quote_identifier, quote_literal},
    parser::{
        CursorStatement, Statement, one_statement, parse,
        plpgsql::tree::{Block, ProgramStep, Sql, StepKind, VariablePath},
        set::Set,
        split, table_name,
        tree_walk::{WalkStep, walk},
    },
    pg_types::{
        catalog::{ProcedureKind, catalog, format_type, is_pseudo},
        pg_type::PgType,
    },
};
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, DataType, Expr, FunctionArguments,
    ObjectName, SelectItem, Statement as Ast, TableFactor, TypedString,
};

use crate::{
    admin::registry,
    ddl::{routines::find_language, written_clauses},
    session::{
        Frame,
        plan_query::routine_texts::try_planning,
        routine_code::{CodeLanguage, RoutineCode},
        routines::{
            compiled_routine::CompiledRoutine,
            variable_types::{VariableType, resolve_types},
        },
    },
};

/// A type and function that works only in the arguments of `counter_agg` and its like.
const COUNTER_BOUNDS: &str = "tstzrange";

/// Greatest number of DO blocks within each other in a routine. It bounds the stack of the check.
const DEPTH_MAX: usize = 8;

/// The check of one routine.
pub(super) struct SupportCheck<'a> {
    pub(super) frame: &'a Frame,
    pub(super) routine: &'a CompiledRoutine,
    /// The type of each variable.
    pub(super) types: &'a [VariableType],
    /// Number of bodies around this one.
    pub(super) depth: usize,
}

impl SupportCheck<'_> {
    pub(super) async fn run(&self) -> Result<(), Error> {
        self.check_diagnostics()?;
        let program = &self.routine.program;
        for sql in &program.embedded {
            self.locate(sql.line, self.check_statement(&sql.statement, Some(sql)).await)?;
        }
        for sql in &program.executed {
            self.locate(sql.line, self.check_executed(sql).await)?;
        }
        for (target, subscript, value) in &program.assignments {
            let checked = match subscript {
                Some(subscript) => self.check_element(target, subscript),
                None => self.check_literal(target, value).await,
            };
            self.locate(value.line, checked)?;
        }
        for (variable, declared) in program.variables.iter().enumerate() {
            if let Some(value) = &declared.default {
                self.locate(
                    value.line,
                    self.check_literal(&VariablePath { variable, field: None }, value).await,
                )?;
            }
        }
        Ok(())
    }

    /// Refuses a row as a target of GET DIAGNOSTICS.
    fn check_diagnostics(&self) -> Result<(), Error> {
        let program = &self.routine.program;
        let mut steps: Vec<_> = steps_of(&program.body).collect();
        while let Some(step) = steps.pop() {
            match &step.kind {
                StepKind::Block(block) => steps.extend(steps_of(block)),
                StepKind::Loop(_, _, inner) => steps.extend(inner),
                StepKind::Choose(choice) => {
                    steps.extend(choice.branches.iter().flat_map(|(_, inner)| inner));
                    steps.extend(choice.otherwise.iter().flatten());
                }
                StepKind::Diagnostics(items) => {
                    let checked =
                        items.iter().try_for_each(|(target, _)| self.check_scalar(target));
                    self.locate(step.line, checked)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_scalar(&self, target: &VariablePath) -> Result<(), Error> {
        match (self.type_of(target), self.routine.program.variables.get(target.variable)) {
            (VariableType::Record | VariableType::Row(_), Some(variable)) => Err(Error::of(
                "42601",
                format_args!("\"{}\" is not a scalar variable", variable.name),
            )),
            _ => Ok(()),
        }
    }

    /// Checks the body of a nested DO.
    async fn check_block(&self, body: &str) -> Result<(), Error> {
        let frame = self.frame;
        let code = Arc::new(RoutineCode::of_block(body.to_owned()));
        let routine = CompiledRoutine::new(code, &frame.engine, registry::has_effects)?;
        let types = resolve_types(frame, &routine).await?;
        let check = SupportCheck { frame, routine: &routine, types: &types, depth: self.depth + 1 };
        Box::pin(check.run()).await
    }

    fn locate(&self, line: u64, checked: Result<(), Error>) -> Result<(), Error> {
        let code = &self.routine.code;
        checked.map_err(|mut error| {
            error.context = Some(match code.language {
                CodeLanguage::Plpgsql => {
                    format!("compilation of PL/pgSQL function \"{}\" near line {line}", code.name)
                }
                CodeLanguage::Sql => format!("SQL function \"{}\"", code.name),
            });
            error.without_position()
        })
    }

    /// Checks the statements of an EXECUTE whose text is a literal.
    async fn check_executed(&self, text: &Sql) -> Result<(), Error> {
        let Some(text) = literal_text(text) else { return Ok(()) };
        for sql in split(&text) {
            match parse(sql, registry::has_effects) {
                Ok(statement) => self.check_statement(&statement, None).await?,
                Err(error) => keep_unsupported(error.into())?,
            }
        }
        Ok(())
    }

    async fn check_statement(&self, statement: &Statement, sql: Option<&Sql>) -> Result<(), Error> {
        written_clauses::check(statement).or_else(keep_missing_feature)?;
        let tree = match statement {
            Statement::Set(set) => return check_setting(set).or_else(keep_missing_feature),
            Statement::Unsupported(error) => return keep_unsupported((**error).clone().into()),
            Statement::Cursor(CursorStatement::Declare(_, _, query)) => {
                return Box::pin(self.check_statement(query, sql)).await;
            }
            Statement::Do(_) if self.depth == DEPTH_MAX => {
                return Err(Error::unsupported(format_args!(
                    "a DO block within {DEPTH_MAX} others"
                )));
            }
            Statement::Do(block) => {
                block
                    .language
                    .iter()
                    .try_for_each(|name| find_language(name).map(drop))
                    .or_else(keep_missing_feature)?;
                return Box::pin(self.check_block(&block.body)).await.or_else(keep_missing_feature);
            }
            Statement::Query(tree) | Statement::Explain(tree) => (**tree).clone(),
            Statement::Change(change) => (*change.tree).clone(),
            Statement::CreateTableAs(create) => Ast::Query(create.query.clone()),
            Statement::CreateView(create) => Ast::Query(create.query.clone()),
            Statement::CreateMaterialized(create) => Ast::Query(create.view.query.clone()),
            Statement::Call(call) => {
                self.check_call(&call.name, 0).await?;
                Ast::Call((**call).clone())
            }
            Statement::CreateTable(create) => {
                create
                    .columns
                    .iter()
                    .try_for_each(|column| self.check_column(&column.data_type))?;
                Ast::CreateTable((**create).clone())
            }
            Statement::AlterTable(alter) => {
                for operation in alter.operations() {
                    if let AlterTableOperation::AddColumn {
                        column_def: ColumnDef { data_type, .. },
                        ..
                    }
                    | AlterTableOperation::AlterColumn {
                        op: AlterColumnOperation::SetDataType { data_type, .. },
                        ..
                    } = operation
                    {
                        self.check_column(data_type)?;
                    }
                }
                alter.standard_tree()
            }
            _ => return Ok(()),
        };
        let mut can_plan =
            matches!(tree, Ast::Query(_)) || matches!(statement, Statement::Change(_));
        for (name, count) in self.check_parts(&tree).await? {
            can_plan &= self.check_call(&name, count).await?;
        }
        if can_plan { self.check_plan(tree, sql).await } else { Ok(()) }
    }

    async fn check_plan(&self, tree: Ast, sql: Option<&Sql>) -> Result<(), Error> {
        let mut types = Vec::new();
        let variables = sql.map(|sql| StatementVariables {
            sql: Arc::clone(sql),
            shapes: sql
                .inputs
                .iter()
                .map(|input| self.shape_of(&self.type_of(input), &mut types))
                .collect(),
            conflict: self.routine.program.conflict,
        });
        Box::pin(try_planning(self.frame, tree, types, variables)).await.or_else(keep_unsupported)
    }

    /// Checks the casts and arrays in a tree, and returns its calls with their numbers of arguments.
    async fn check_parts(&self, tree: &Ast) -> Result<BTreeSet<(ObjectName, usize)>, Error> {
        let mut calls = BTreeSet::new();
        let mut casts = BTreeSet::new();
        let walked = walk(tree, |step| {
            match step {
                WalkStep::Expr(
                    Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }),
                ) => match self.frame.user_types().named_type(data_type) {
                    Ok(target) => casts.extend([target]),
                    Err(error) => {
                        return keep_unsupported(error)
                            .map_or_else(ControlFlow::Break, ControlFlow::Continue);
                    }
                },
                WalkStep::Expr(Expr::Array(array))
                    if matches!(array.elem.first(), Some(Expr::Array(_))) =>
                {
                    return ControlFlow::Break(Error::unsupported(
                        "an array of several dimensions",
                    ));
                }
                WalkStep::Expr(Expr::Function(call)) => {
                    if let FunctionArguments::List(list) = &call.args {
                        calls.insert((call.name.clone(), list.args.len()));
                    }
                }
                WalkStep::TableFactor(TableFactor::Table { name, args: Some(list), .. }) => {
                    calls.insert((name.clone(), list.args.len()));
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        walked.break_value().map_or(Ok(()), Err)?;
        for target in casts {
            self.check_type(target).await?;
        }
        Ok(calls)
    }

    /// Refuses a built-in type that has no values, as the attempt to read one shows.
    async fn check_type(&self, pg_type: PgType) -> Result<(), Error> {
        let name = format_type(pg_type);
        // The values of types such as `regoper` can come from OIDs.
        if pg_type.to_column().is_some()
            || pg_type.enum_id().is_some()
            || is_pseudo(pg_type)
            || name.starts_with("reg")
            || name == COUNTER_BOUNDS
        {
            return Ok(());
        }
        self.check_plan(one_statement(&format!("SELECT ''::{name}"))?, None).await
    }

    fn check_column(&self, written: &DataType) -> Result<(), Error> {
        self.frame.user_types().column_type(written).map(drop).or_else(keep_unsupported)
    }

    /// Refuses a built-in function that works for no types. Returns false if the binder cannot judge the call.
    async fn check_call(&self, written: &ObjectName, count: usize) -> Result<bool, Error> {
        let Ok((schema, name)) = table_name(written) else { return Ok(true) };
        if registry::has_function(written) {
            return Ok(false);
        }
        if !self.frame.user_routines().named(schema.as_deref(), &name).is_empty() {
            return Ok(true);
        }
        if let Some(error) = refuse_timescale_function(&name) {
            // A name that only begins like those of PostGIS may be that of a later callee.
            let is_listed =
                REFUSED_FUNCTIONS.iter().any(|(names, _)| names.contains(&name.as_str()));
            return if is_listed && schema.is_none_or(|own| own == "public") {
                Err(error.into())
            } else {
                Ok(false)
            };
        }
        let mut refusal = None;
        for form in catalog().procedures(&name) {
            let most = form.arguments.len();
            let fits = count + form.defaults.len() >= most && (count <= most || form.variadic != 0);
            if !fits || schema.as_ref().is_some_and(|own| own != form.schema()) {
                continue;
            }
            if form.kind != ProcedureKind::Function
                || find_function(form.kernel).is_some()
                || name == COUNTER_BOUNDS
            {
                return Ok(true);
            }
            // If no value has the type of this form, the call means another.
            if let Some(first) = form.arguments.first()
                && self.check_type(PgType::of(*first)).await.is_err()
            {
                continue;
            }
            let nulls: Vec<_> =
                form.arguments.iter().map(|oid| null_of(PgType::of(*oid))).collect();
            let call = one_statement(&format!(
                "SELECT {}({})",
                quote_identifier(&name),
                nulls.join(", ")
            ))?;
            match self.check_plan(call, None).await {
                Ok(()) => return Ok(true),
                Err(error) => refusal = Some(error),
            }
        }
        refusal.map_or(Ok(true), Err)
    }

    fn check_element(&self, target: &VariablePath, subscript: &Sql) -> Result<(), Error> {
        let is_jsonb = match self.type_of(target) {
            VariableType::Scalar(own) => self.frame.user_types().base_type(own) == PgType::JSONB,
            _ => literal_text(subscript).is_some_and(|key| key.trim().parse::<i32>().is_err()),
        };
        match subscript.written.parse::<i64>() {
            _ if is_jsonb => Err(Error::unsupported("an assignment to an element of jsonb")
                .with_hint("Use jsonb_set.")),
            Ok(..=0) => Err(Error::unsupported("an array whose first subscript is not 1")),
            _ => Ok(()),
        }
    }

    /// Checks the type of an assigned literal, and the bounds and dimensions of an array.
    async fn check_literal(&self, target: &VariablePath, value: &Sql) -> Result<(), Error> {
        match (self.type_of(target), literal_text(value)) {
            (VariableType::Scalar(own), Some(text)) if catalog().element_of(own).is_some() => {
                self.check_plan(
                    one_statement(&format!("SELECT {}::text[]", quote_literal(&text)))?,
                    None,
                )
                .await
            }
            (VariableType::Scalar(own), Some(_)) => self.check_type(own).await,
            _ => Ok(()),
        }
    }

    fn type_of(&self, path: &VariablePath) -> VariableType {
        match (self.types.get(path.variable).expect("each variable has a type"), &path.field) {
            (own, None) => own.clone(),
            (VariableType::Row(columns), Some(field)) => columns
                .iter()
                .find(|(name, _)| name == field)
                .map_or(VariableType::Any, |(_, own)| VariableType::of(*own)),
            (_, Some(_)) => VariableType::Any,
        }
    }

    /// Returns the shape of a variable, and adds the types of its parameters.
    fn shape_of(&self, declared: &VariableType, types: &mut Vec<PgType>) -> VariableShape {
        match declared {
            VariableType::Scalar(own) if !is_pseudo(*own) => {
                types.push(PgType::of(self.frame.user_types().base_type(*own).oid));
                VariableShape::Parameter(types.len() - 1)
            }
            VariableType::Row(columns) if !columns.is_empty() => {
                let fields = columns.iter().map(|(name, own)| {
                    (name.clone(), self.shape_of(&VariableType::of(*own), types))
                });
                VariableShape::Record { fields: fields.collect(), is_null: false }
            }
            _ => VariableShape::Missing(Box::new(
                Error::of("42P18", "only a call tells the type of this variable").into_inner(),
            )),
        }
    }
}

/// Fails for a missing feature or a cancellation. PostgreSQL's own errors with the state 0A000 have no cause.
pub(super) fn keep_unsupported(error: Error) -> Result<(), Error> {
    match error.state.0 {
        "0A000" if error.cause == Some(ErrorCause::MissingFeature) => Err(error),
        "57014" => Err(error),
        _ => Ok(()),
    }
}

/// Like [`keep_unsupported`], for checks whose errors with the state 0A000 always mean a missing feature.
fn keep_missing_feature(mut error: Error) -> Result<(), Error> {
    error.cause = Some(ErrorCause::MissingFeature);
    if error.state.0 == "0A000" { Err(error) } else { Ok(()) }
}

/// Tries the values of SET on settings of their own.
fn check_setting(set: &Set) -> Result<(), Error> {
    let mut trial = Settings::default();
    match set {
        Set::Value(name, Some(value), scope) => trial.set(name, value, *scope),
        Set::Values(values, scope) => {
            values.iter().try_for_each(|(name, value)| trial.set(name, value, *scope))
        }
        Set::Value(_, None, _) | Set::Snapshot(_) | Set::Constraints { .. } | Set::Nothing => {
            Ok(())
        }
    }
}

/// Returns the statements of a block and of its handlers.
fn steps_of(block: &Block) -> impl Iterator<Item = &ProgramStep> {
    let handlers = block.exceptions.iter().flat_map(|section| &section.handlers);
    block.steps.iter().chain(handlers.flat_map(|(_, steps)| steps))
}

/// Returns the value of an expression that is a quoted literal.
fn literal_text(sql: &Sql) -> Option<String> {
    let Statement::Query(tree) = &*sql.statement else { return None };
    let Ast::Query(query) = &**tree else { return None };
    let [SelectItem::UnnamedExpr(Expr::Value(literal))] =
        query.body.as_select()?.projection.as_slice()
    else {
        return None;
    };
    literal.value.clone().into_string()
}

/// Returns an argument for a parameter of a built-in function.
fn null_of(declared: PgType) -> String {
    match format_type(declared) {
        name if !is_pseudo(declared) => format!("NULL::{name}"),
        name if name.ends_with("array") && !name.ends_with("nonarray") => {
            "NULL::integer[]".to_owned()
        }
        _ => "NULL::integer".to_owned(),
    }
}
