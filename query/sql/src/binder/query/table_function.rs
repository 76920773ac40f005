//! Functions in FROM.

use sqlparser::{
    ast::{
        Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments,
        ObjectName, TableAlias, TableAliasColumnDef,
    },
    tokenizer::Location,
};

use super::{
    ColumnRows,
    from::{Item, Source, rename_columns},
    function_order::ordinality_key,
    map,
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        expression::{CallValue, NamedCall},
        names::{function_name, name_parts, refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand},
        query_level::Clause,
        routine::{RoutineCall, RowFields},
        tree::{Expand, OutputColumn, Relation, Scalar, ScalarKind},
    },
    parser::fold,
    pg_types::{catalog::Procedure, pg_type::PgType},
};

/// Name under which the parser hands over `ROWS FROM (...)`: the arguments are the functions. The blank keeps other functions
/// from having it.
pub(super) const ROWS_FROM: &str = "ROWS FROM";

/// Function in FROM, as written.
#[derive(Clone, Copy, Debug)]
pub(super) struct FunctionItem<'a> {
    pub(super) name: &'a ObjectName,
    pub(super) arguments: &'a [FunctionArg],
    pub(super) with_ordinality: bool,
}

/// A bound function with the names and types of its columns.
struct FunctionColumns {
    call: Scalar,
    returns_set: bool,
    has_records: bool,
    columns: Vec<(String, PgType)>,
}

impl Binder<'_> {
    /// Binds functions in FROM. They can use the tables to their left.
    pub(super) fn bind_function_item(
        &mut self,
        item: &FunctionItem<'_>,
        alias: Option<&TableAlias>,
    ) -> Bound<Source> {
        if let Some(rows) = self.find_system_rows(item)? {
            return self.add_item(rows, alias);
        }
        let functions = functions_of(item)?;
        let name = functions.first().map(function_name).unwrap_or_default();
        let name = alias.map_or(name, |alias| fold(&alias.name));
        if let Some(alias) = alias {
            refuse(alias.at.is_some(), "at")?;
        }
        let outer = std::mem::replace(&mut self.level_mut().scope.is_lateral, true);
        let mut calls = Vec::with_capacity(functions.len());
        let mut fields: Vec<String> = Vec::new();
        for function in &functions {
            let call =
                self.within(Clause::FromFunction, |binder| binder.bind_named_call(function))?;
            let named = if functions.len() == 1 { name.clone() } else { function_name(function) };
            let call = match call {
                NamedCall::BuiltIn(call) => call,
                NamedCall::Routine(mut call) => {
                    let columns = self.routine_columns(&mut call, named, alias)?;
                    let is_alone = functions.len() == 1 && !item.with_ordinality;
                    let routine = &call.instance.routine;
                    let declared = routine.fields_of(routine.definition.result).iter();
                    fields.extend(declared.filter(|_| is_alone).map(|(name, _)| name.clone()));
                    if is_alone
                        && call.instance.routine.definition.returns_set
                        && let Some(mut rows) = self.inline_query(&call)
                    {
                        self.level_mut().scope.is_lateral = outer;
                        rows.output
                            .iter_mut()
                            .zip(columns)
                            .for_each(|(own, (name, _))| own.name = name);
                        let is_value = call.instance.columns.is_empty()
                            && !self.expand_composites(&name, &mut rows, &[true])?;
                        return self.add_function_rows(name, rows, is_value, alias, fields);
                    }
                    calls.push(self.routine_rows(*call, columns)?);
                    continue;
                }
            };
            let mut types =
                alias.iter().flat_map(|alias| &alias.columns).flat_map(|column| &column.data_type);
            if types.any(|own| self.find_type(own).is_ok_and(|own| own.enum_id().is_some())) {
                let error = Error::unsupported("an enum or a domain in a column definition list");
                return Err(error.with_hint("Declare the column as text, and cast it.").into());
            }
            calls.push(function_columns(self, call, named, alias)?);
        }
        self.level_mut().scope.is_lateral = outer;
        self.add_called_rows(name, calls, item, alias, fields)
    }

    fn add_called_rows(
        &mut self,
        name: String,
        calls: Vec<FunctionColumns>,
        item: &FunctionItem<'_>,
        alias: Option<&TableAlias>,
        fields: Vec<String>,
    ) -> Bound<Source> {
        let are_results: Vec<bool> =
            calls.iter().flat_map(|call| vec![!call.has_records; call.columns.len()]).collect();
        // A function with several columns returns records, also if they are declared in the statement.
        let is_value = matches!(calls.as_slice(), [call] if !call.has_records);
        let (relation, output) = self.call_for_rows(calls, item.with_ordinality);
        let order = match &relation {
            Relation::Expand(expand) => Vec::from_iter(expand.ordinality.map(ordinality_key)),
            _ => Vec::new(),
        };
        let mut rows = ColumnRows { relation, output, order };
        let has_attributes = self.expand_composites(&name, &mut rows, &are_results)?;
        self.add_function_rows(name, rows, is_value && !has_attributes, alias, fields)
    }

    /// Replaces each composite column that is the whole result of a function by its attributes. Returns true if there is one.
    fn expand_composites(
        &mut self,
        item: &str,
        rows: &mut ColumnRows,
        are_results: &[bool],
    ) -> Bound<bool> {
        let mut add = Vec::new();
        for (at, column) in std::mem::take(&mut rows.output).into_iter().enumerate() {
            if !column.pg_type.is_composite() || are_results.get(at) != Some(&true) {
                rows.output.push(column);
                continue;
            }
            for (name, value) in
                self.all_fields(Operand::column(column.id, column.pg_type, NOWHERE))?
            {
                let id = self.add_column(Origin::Input, None);
                self.facts_mut(id).composite = Some((item.to_owned(), column.pg_type));
                rows.output.push(OutputColumn { id, name, pg_type: value.pg_type() });
                add.push((id, value.scalar));
            }
        }
        if add.is_empty() {
            return Ok(false);
        }
        rows.relation = map(std::mem::replace(&mut rows.relation, Relation::OneRow), add);
        Ok(true)
    }

    /// Returns the columns of a user's function, which takes them from the statement if it only says `record`.
    fn routine_columns(
        &self,
        call: &mut RoutineCall,
        name: String,
        alias: Option<&TableAlias>,
    ) -> Bound<RowFields> {
        let RoutineCall { instance, start, .. } = call;
        let definitions = alias.map(|alias| alias.columns.as_slice()).unwrap_or_default();
        let is_defined = definitions.iter().any(|column| column.data_type.is_some());
        match (instance.result == PgType::RECORD && instance.columns.is_empty(), is_defined) {
            (true, true) => instance.columns = self.defined_columns(definitions)?,
            (true, false) => return Err(missing_definition(*start)),
            (false, true) => return Err(needless_definition(!instance.columns.is_empty(), *start)),
            (false, false) => {}
        }
        if instance.result == PgType::RECORD {
            return Ok(self.base_fields(&instance.columns));
        }
        let output = instance.routine.definition.outputs().find(|own| !own.name.is_empty());
        Ok(vec![(output.map_or(name, |own| own.name.clone()), self.base_type(instance.result))])
    }

    fn defined_columns(&self, definitions: &[TableAliasColumnDef]) -> Bound<RowFields> {
        let columns = definitions.iter().map(|column| {
            let data_type = column.data_type.as_ref().ok_or_else(|| syntax_error(&column.name))?;
            Ok((fold(&column.name), self.find_type(data_type)?))
        });
        columns.collect()
    }

    fn routine_rows(&mut self, call: RoutineCall, columns: RowFields) -> Bound<FunctionColumns> {
        let (call, returns_set) = match self.call_routine(call)? {
            CallValue::One(value) => (value.scalar, false),
            CallValue::Set(set) => (set.call, true),
        };
        Ok(FunctionColumns {
            has_records: call.pg_type == PgType::RECORD,
            call,
            returns_set,
            columns,
        })
    }

    /// Adds the rows of functions to the scope. If `is_value`, the name of the item stands for its only column.
    fn add_function_rows(
        &mut self,
        name: String,
        rows: ColumnRows,
        is_value: bool,
        alias: Option<&TableAlias>,
        field_names: Vec<String>,
    ) -> Bound<Source> {
        let ColumnRows { relation, output: mut columns, order } = rows;
        let has_definitions = alias
            .is_some_and(|alias| alias.columns.iter().any(|column| column.data_type.is_some()));
        if let Some(alias) = alias.filter(|_| !has_definitions) {
            rename_columns("table", &name, &mut columns, &alias.columns)?;
        }
        let item = Item { name, definition: None, columns, relation, order };
        let source = self.add_named_item(item, alias.is_some());
        if let (true, [entry]) = (is_value, source.visible.as_slice()) {
            self.level_mut().scope.table_mut(entry.table).is_value = true;
        }
        Ok(self.with_field_names(source, field_names))
    }

    /// Finds the rows of a function that the session provides as a table.
    fn find_system_rows(&mut self, item: &FunctionItem<'_>) -> Bound<Option<Item>> {
        if !item.arguments.is_empty() || item.with_ordinality {
            return Ok(None);
        }
        let name = match name_parts(item.name)?.as_slice() {
            [name] => fold(name),
            [schema, name] if fold(schema) == "pg_catalog" => fold(name),
            _ => return Ok(None),
        };
        let table = format!("{name}()");
        if self.schema.table(Some("pg_catalog"), &table)?.is_none() {
            return Ok(None);
        }
        let rows = self.find_item(Some("pg_catalog"), &table, Location::empty())?;
        // The statement names no relation here.
        self.relation_starts.pop();
        Ok(Some(Item { name, definition: None, ..rows }))
    }

    /// Makes a relation of functions, whose rows stand beside each other.
    fn call_for_rows(
        &mut self,
        calls: Vec<FunctionColumns>,
        with_ordinality: bool,
    ) -> (Relation, Vec<OutputColumn>) {
        let is_value = |call: &FunctionColumns| !call.returns_set && !call.has_records;
        let mut all = Vec::new();
        let one_value = calls.len() == 1 && !with_ordinality && calls.iter().all(is_value);
        let mut bound = Vec::with_capacity(calls.len());
        for FunctionColumns { call, columns, .. } in calls {
            let columns = columns.into_iter().enumerate().map(|(at, (name, pg_type))| {
                let id = self.add_column(Origin::Input, None);
                if pg_type == PgType::RECORD {
                    let field =
                        Scalar { kind: ScalarKind::Field(Box::new(call.clone()), at), pg_type };
                    self.facts_mut(id).fields = self.fields_of(&field);
                }
                OutputColumn { id, name, pg_type }
            });
            let columns: Vec<OutputColumn> = columns.collect();
            all.extend(columns.iter().cloned());
            bound.push((columns, call));
        }
        if one_value {
            let add = bound.into_iter().flat_map(|(columns, call)| {
                columns.into_iter().map(move |column| (column.id, call.clone()))
            });
            return (map(Relation::OneRow, add.collect()), all);
        }
        let ordinality = with_ordinality.then(|| self.add_column(Origin::Input, None));
        all.extend(ordinality.map(|id| OutputColumn {
            id,
            name: "ordinality".to_owned(),
            pg_type: PgType::INT8,
        }));
        let ordinality = ordinality.or_else(|| Some(self.add_hidden_ordinality()));
        let expand = Expand { input: Relation::OneRow, calls: bound, ordinality, outer: false };
        (Relation::Expand(Box::new(expand)), all)
    }
}

/// Returns names and types of the columns of a function in FROM. `name` is that of a single column.
fn function_columns(
    binder: &Binder<'_>,
    call: CallValue,
    name: String,
    alias: Option<&TableAlias>,
) -> Bound<FunctionColumns> {
    let (call, start, procedure) = match call {
        CallValue::One(operand) => (operand.scalar, operand.start, None),
        CallValue::Set(set) => (set.call, set.start, Some(set.procedure)),
    };
    let returns_set = procedure.is_some();
    let declared = match (procedure, &call.kind) {
        (Some(procedure), _) => declared_columns(procedure),
        (None, ScalarKind::Call(procedure, _)) => declared_columns(procedure.0),
        _ => Vec::new(),
    };
    let definitions = alias.map(|alias| alias.columns.as_slice()).unwrap_or_default();
    let is_defined = definitions.iter().any(|column| column.data_type.is_some());
    let columns = match (call.pg_type, declared.as_slice()) {
        _ if let Some(fields) = binder.populated_fields(&call) => match is_defined {
            true => matching_columns(binder.defined_columns(definitions)?, &fields)?,
            false => fields,
        },
        (PgType::RECORD, [])
            if is_defined && procedure.is_some_and(|called| called.name == "unnest") =>
        {
            return Err(BindError::new(
                start,
                Error::unsupported("unnest of an array of records in FROM"),
            ));
        }
        (PgType::RECORD, []) if is_defined => binder.defined_columns(definitions)?,
        (PgType::RECORD, []) => return Err(missing_definition(start)),
        _ if is_defined => return Err(needless_definition(declared.len() > 1, start)),
        // A single named result keeps its name.
        (pg_type, [(declared, _)]) => vec![((*declared).to_owned(), pg_type)],
        (pg_type, []) => vec![(name, pg_type)],
        (_, declared) => {
            declared.iter().map(|(name, pg_type)| ((*name).to_owned(), *pg_type)).collect()
        }
    };
    let has_records = call.pg_type == PgType::RECORD;
    Ok(FunctionColumns { call, returns_set, has_records, columns })
}

/// Returns the columns of a definition list, which must have the types of the fields that the function returns.
fn matching_columns(defined: RowFields, fields: &[(String, PgType)]) -> Result<RowFields, Error> {
    if !defined.iter().map(|(_, own)| own.oid).eq(fields.iter().map(|(_, own)| own.oid)) {
        let message = "function return row and query-specified return row do not match";
        return Err(Error::of("42804", message));
    }
    Ok(defined.into_iter().zip(fields).map(|((name, _), (_, own))| (name, *own)).collect())
}

fn declared_columns(procedure: &Procedure) -> Vec<(&'static str, PgType)> {
    procedure.columns.iter().map(|(name, oid)| (*name, PgType::of(*oid))).collect()
}

fn missing_definition(start: Location) -> BindError {
    let message = "a column definition list is required for functions returning \"record\"";
    BindError::new(start, Error::of("42601", message))
}

fn needless_definition(has_columns: bool, start: Location) -> BindError {
    let message = match has_columns {
        true => "a column definition list is redundant for a function with OUT parameters",
        false => "a column definition list is only allowed for functions returning \"record\"",
    };
    BindError::new(start, Error::of("42601", message))
}

/// Returns the functions of an item: several for ROWS FROM and for `unnest` with several arrays.
fn functions_of(item: &FunctionItem<'_>) -> Bound<Vec<Function>> {
    let FunctionItem { name, arguments, with_ordinality: _ } = item;
    let parts = name_parts(name)?;
    let function = |arguments: Vec<FunctionArg>| Function {
        name: (*name).clone(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList {
            duplicate_treatment: None,
            args: arguments,
            clauses: Vec::new(),
        }),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    };
    match parts.last() {
        Some(last) if last.value == ROWS_FROM => arguments
            .iter()
            .map(|argument| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Function(function))) => {
                    Ok(function.clone())
                }
                other => Err(syntax_error(other)),
            })
            .collect(),
        Some(last) if fold(last) == "unnest" && arguments.len() > 1 => {
            Ok(arguments.iter().map(|argument| function(vec![argument.clone()])).collect())
        }
        _ => Ok(vec![function(arguments.to_vec())]),
    }
}
