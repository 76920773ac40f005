//! Function calls: their syntax, and the functions that compute a value or return rows.

use hypertide_proto::routine::RoutineKind;
use sqlparser::{
    ast::{
        BinaryOperator, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
        FunctionArgOperator, FunctionArgumentClause, FunctionArgumentList, FunctionArguments,
        Ident, ObjectName, OrderByExpr, Spanned as _, WindowType,
    },
    tokenizer::Location,
};

use super::{
    array::vector::procedure_for,
    toolkit::{counter_bounds, is_counter_bounds},
};
use crate::{
    Error,
    binder::{
        Binder, Origin, is_volatile,
        names::{name_parts, refuse, syntax_error},
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        query_level::{SetCall, SpecialFunction},
        routine::{ROUTINE_ROWS, RoutineCall},
        tree::{ColumnId, OutputColumn, ProcedureRef, Scalar, ScalarKind, SessionValue},
    },
    functions::populates_record,
    parser::fold,
    pg_types::{
        catalog::{
            ArgumentSource, CastContext, Procedure, ProcedureKind, ResolvedCall, ResolvedFunction,
            catalog, is_polymorphic, resolve_function,
        },
        pg_type::{Oid, PgType},
    },
};

/// `"any"`, the type of parameters that take all values.
const ANY: Oid = 2276;
/// Function of `information_schema` with which drivers list the columns of a key. It returns the elements `x` of an array with
/// their positions `n`.
const EXPAND_ARRAY: &str = "_pg_expandarray";

/// Parts of a call as written.
#[derive(Debug)]
pub(in crate::binder) struct CallSyntax<'a> {
    /// Name without its schema.
    pub(in crate::binder) name: String,
    pub(in crate::binder) start: Location,
    pub(super) arguments: Vec<Argument<'a>>,
    /// Names of the last arguments.
    pub(in crate::binder) argument_names: Vec<String>,
    pub(in crate::binder) is_variadic: bool,
    /// True for `f(*)`.
    pub(super) has_star: bool,
    pub(super) is_distinct: bool,
    /// ORDER BY within the parentheses.
    pub(super) order: &'a [OrderByExpr],
    /// ORDER BY of WITHIN GROUP.
    pub(in crate::binder) within_group: &'a [OrderByExpr],
    pub(super) filter: Option<&'a Expr>,
    pub(super) over: Option<&'a WindowType>,
}

/// Argument as written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Argument<'a> {
    /// Expression.
    Value(&'a Expr),
    /// `table.*`.
    Row(&'a ObjectName),
}

/// Result of a call that is no aggregate or window function.
#[derive(Debug)]
pub(in crate::binder) enum CallValue {
    /// A value.
    One(Operand),
    /// Rows.
    Set(SetValue),
}

/// Rows that a function returns.
#[derive(Debug)]
pub(in crate::binder) struct SetValue {
    /// The function.
    pub(in crate::binder) procedure: &'static Procedure,
    /// The call. Its type is that of a row.
    pub(in crate::binder) call: Scalar,
    pub(in crate::binder) start: Location,
}

/// A call whose name is resolved.
#[derive(Debug)]
pub(in crate::binder) enum NamedCall {
    BuiltIn(CallValue),
    /// A user's function, whose place decides how it runs.
    Routine(Box<RoutineCall>),
}

impl Binder<'_> {
    /// Binds a function call, or one of the words that are calls without parentheses.
    pub(super) fn bind_function(&mut self, function: &Function) -> Bound<Operand> {
        let value = match self.bind_named_call(function)? {
            NamedCall::BuiltIn(value) => value,
            NamedCall::Routine(call) => self.call_routine(*call)?,
        };
        match value {
            CallValue::One(operand) => Ok(operand),
            CallValue::Set(set) => self.add_set_call(set),
        }
    }

    /// Binds a call in an expression or in FROM.
    pub(in crate::binder) fn bind_named_call(&mut self, function: &Function) -> Bound<NamedCall> {
        let parts = name_parts(&function.name)?;
        let start = parts.first().map_or(NOWHERE, |first| first.span.start);
        if let [name] = parts.as_slice()
            && name.quote_style.is_none()
            && let Some(bound) = self.bind_keyword_function(&fold(name), function, start)
        {
            return Ok(NamedCall::BuiltIn(CallValue::One(bound.at(start)?)));
        }
        let search = self.search_routines(&parts, RoutineKind::Function);
        if search.is_empty()
            && parts.last().is_some_and(|name| catalog().procedures(&fold(name)).is_empty())
            && let Some(cast) = self.bind_call_as_cast(function)?
        {
            return Ok(NamedCall::BuiltIn(CallValue::One(cast)));
        }
        let uses = self.uses.len();
        let syntax = search.syntax_of(function, &parts)?;
        let mut operands = self.bind_operands(&syntax).at(start)?;
        match self.resolve_routine(&search, &syntax, &mut operands).at(start)? {
            Some(call) if call.instance.routine.definition.aggregate.is_some() => {
                Ok(NamedCall::BuiltIn(CallValue::One(
                    self.call_aggregate(call, &syntax, uses).at(start)?,
                )))
            }
            Some(call) => Ok(NamedCall::Routine(Box::new(call))),
            None => self.bind_call(&syntax, operands, uses).at(start).map(NamedCall::BuiltIn),
        }
    }

    pub(in crate::binder) fn bind_operands(
        &mut self,
        syntax: &CallSyntax<'_>,
    ) -> Bound<Vec<Operand>> {
        let mut operands = Vec::with_capacity(syntax.arguments.len());
        for argument in &syntax.arguments {
            operands.push(self.bind_argument(*argument)?);
        }
        // For `{? = call f(?)}`, JDBC sends the result as an argument of type void.
        if syntax.argument_names.is_empty() {
            operands.retain(|own| {
                !matches!(
                    (&own.scalar.kind, own.pg_type()),
                    (ScalarKind::Parameter(_), PgType::VOID)
                )
            });
        }
        Ok(operands)
    }

    /// Binds a call of a built-in function. Aggregate functions forget the uses of columns after the first `uses`.
    fn bind_call(
        &mut self,
        syntax: &CallSyntax<'_>,
        mut operands: Vec<Operand>,
        uses: usize,
    ) -> Bound<CallValue> {
        if let Some(value) = self.session_call(syntax, &mut operands)? {
            return Ok(CallValue::One(value));
        }
        if let (EXPAND_ARRAY, [array]) = (syntax.name.as_str(), operands.as_slice()) {
            check_plain(syntax)?;
            return self.expand_array(array, syntax.start).map(CallValue::One);
        }
        // The sort keys of WITHIN GROUP are the last arguments.
        let keys = self.bind_sort_keys(syntax.within_group)?;
        let types = operands.iter().map(Operand::pg_type);
        let types: Vec<PgType> =
            types.chain(keys.iter().map(|key| key.expression.pg_type)).collect();
        let names: Vec<&str> = syntax.argument_names.iter().map(String::as_str).collect();
        let resolved = resolve_function(&syntax.name, &types, &names, syntax.is_variadic)?;
        let call = match resolved {
            ResolvedFunction::Call(call)
                if syntax.is_variadic && call.procedure.variadic == ANY =>
            {
                // Its kernel could not tell the array from a single value.
                return Err(Error::unsupported(format_args!("VARIADIC for {}", syntax.name)).into());
            }
            ResolvedFunction::Call(call) => call,
            ResolvedFunction::Cast(target) => {
                let operand = operands.pop().unwrap_or_else(|| Operand::null(syntax.start));
                return self.cast(operand, target, CastContext::Explicit).map(CallValue::One);
            }
        };
        match call.procedure.kind {
            ProcedureKind::Function => {
                check_plain(syntax)?;
                let value = self.finish_call(&call, operands, syntax.start)?;
                Ok(self.with_session_values(value))
            }
            ProcedureKind::Aggregate if syntax.over.is_none() => {
                let (value, level) = self.bind_aggregate(syntax, &call, operands, keys)?;
                self.forget_uses(uses, level);
                Ok(CallValue::One(value))
            }
            ProcedureKind::Aggregate | ProcedureKind::Window => {
                self.bind_window_call(syntax, &call, operands).map(CallValue::One)
            }
        }
    }

    /// Lets the session look up the roles in the argument of `aclexplode`, and supply its channels.
    fn with_session_values(&self, mut value: CallValue) -> CallValue {
        if let CallValue::Set(SetValue { procedure, call, .. }) = &mut value
            && procedure.name == "aclexplode"
            && let ScalarKind::Call(_, arguments) = &mut call.kind
            && let [list] = arguments.as_mut_slice()
            && let Some(function) =
                self.schema.function(crate::binder::schema::ACL_ROLE_OIDS, &[list.pg_type])
        {
            list.kind = ScalarKind::External(function.udf, vec![list.clone()]);
        }
        if let CallValue::Set(SetValue { procedure, call, .. }) = &mut value
            && procedure.name == "pg_listening_channels"
            && let Some(function) =
                self.schema.function(crate::binder::schema::LISTENING_CHANNELS, &[])
            && let Ok(ResolvedFunction::Call(unnest)) =
                resolve_function("unnest", &[PgType::TEXT_ARRAY], &[], false)
        {
            let channels = Scalar {
                kind: ScalarKind::External(function.udf, Vec::new()),
                pg_type: PgType::TEXT_ARRAY,
            };
            call.kind = ScalarKind::Call(ProcedureRef(unnest.procedure), vec![channels]);
        }
        value
    }

    /// Binds [`EXPAND_ARRAY`] as two functions whose rows advance together.
    fn expand_array(&mut self, array: &Operand, start: Location) -> Bound<Operand> {
        let arguments = vec![self.copy(array)];
        let element = self.call_named("unnest", arguments, start)?;
        let arguments = vec![self.copy(array), Operand::text("1", start)];
        let subscript = self.call_named("generate_subscripts", arguments, start)?;
        let position = self.position_in(&array.scalar, subscript.scalar)?;
        let fields = vec![("x".to_owned(), element.scalar), ("n".to_owned(), position)];
        Ok(Operand::new(ScalarKind::Row(fields), PgType::RECORD, start))
    }

    pub(super) fn bind_argument(&mut self, argument: Argument<'_>) -> Bound<Operand> {
        match argument {
            Argument::Value(expr) => self.bind(expr),
            Argument::Row(table) => self.bind_whole_row(table),
        }
    }

    /// Calls a function of the catalog that computes a value from these arguments.
    pub(in crate::binder) fn call_named(
        &mut self,
        name: &str,
        arguments: Vec<Operand>,
        start: Location,
    ) -> Bound<Operand> {
        let types: Vec<PgType> = arguments.iter().map(Operand::pg_type).collect();
        match resolve_function(name, &types, &[], false).at(start)? {
            ResolvedFunction::Call(call) => match self.finish_call(&call, arguments, start)? {
                CallValue::One(operand) => Ok(operand),
                CallValue::Set(set) => self.add_set_call(set),
            },
            ResolvedFunction::Cast(_) => {
                Err(Error::unsupported(format_args!("the cast {name}(...)"))).at(start)
            }
        }
    }

    /// Calls a function that only the session can compute, such as `current_setting`.
    fn session_call(
        &mut self,
        syntax: &CallSyntax<'_>,
        operands: &mut Vec<Operand>,
    ) -> Bound<Option<Operand>> {
        let is_plain = syntax.argument_names.is_empty() && !syntax.is_variadic && !syntax.has_star;
        let types: Vec<PgType> = operands.iter().map(Operand::pg_type).collect();
        let function = self.schema.function(&syntax.name, &types).filter(|_| is_plain);
        let Some(function) = function else { return Ok(None) };
        check_plain(syntax)?;
        let arguments = std::mem::take(operands).into_iter().zip(&function.arguments);
        let arguments = arguments.map(|(operand, wanted)| {
            Ok(self.cast(operand, *wanted, CastContext::Implicit)?.scalar)
        });
        let arguments = arguments.collect::<Bound<_>>()?;
        let kind = ScalarKind::External(function.udf, arguments);
        Ok(Some(Operand::new(kind, function.result, syntax.start)))
    }

    /// Converts the arguments of a resolved call, and adds default values.
    pub(super) fn bind_arguments(
        &mut self,
        call: &ResolvedCall,
        operands: Vec<Operand>,
    ) -> Bound<Vec<Scalar>> {
        if is_polymorphic(call.procedure.result) {
            // The columns of aggregates, windows and sets have no lineage.
            self.merged_lineage(operands.first().map(|first| &first.scalar));
        }
        if let ("min" | "max", [only]) = (call.procedure.name, operands.as_slice()) {
            self.warn_of_ordered_address(&only.scalar);
        }
        let mut given: Vec<Option<Operand>> = operands.into_iter().map(Some).collect();
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for (at, (wanted, source)) in call.arguments.iter().zip(&call.sources).enumerate() {
            let argument = match source {
                ArgumentSource::Given(position) => {
                    let operand = given.get_mut(*position).and_then(Option::take);
                    let operand = operand.expect("each argument is used once");
                    match takes_any(call.procedure, at) && stays_unknown(call.procedure, &operand) {
                        true => operand.scalar,
                        false if is_counter_bounds(call.procedure, *wanted) => {
                            counter_bounds(operand)?
                        }
                        false => self.cast(operand, *wanted, CastContext::Implicit)?.scalar,
                    }
                }
                ArgumentSource::Default(text) => {
                    let value = match text {
                        Some(text) => Operand::text(*text, NOWHERE),
                        None => Operand::null(NOWHERE),
                    };
                    self.cast(value, *wanted, CastContext::Implicit)?.scalar
                }
            };
            arguments.push(argument);
        }
        if call.procedure.kernel == "timestamptz_to_char"
            && arguments.last().is_some_and(may_name_zone)
        {
            self.schema.note_zone_abbreviation();
        }
        self.label_arguments(call.procedure, arguments)
    }

    /// Calls a function that computes a value or returns rows.
    fn finish_call(
        &mut self,
        call: &ResolvedCall,
        operands: Vec<Operand>,
        start: Location,
    ) -> Bound<CallValue> {
        let domain = operands.first().and_then(|first| self.domain_of(&first.scalar));
        if call.procedure.name == "pg_typeof"
            && operands.iter().any(|own| self.may_lack_domain(&own.scalar))
        {
            self.schema.warn(super::lineage::lost_domain_warning("pg_typeof"));
        }
        let mut arguments = self.bind_arguments(call, operands)?;
        let procedure = procedure_for(call.procedure, &arguments);
        if let [_, bucket, width, ..] = arguments.as_slice()
            && procedure.name.starts_with("interpolated_")
        {
            let alignment = self.align_interpolation(procedure, bucket, width);
            arguments.extend(alignment);
        }
        let base = arguments.first().filter(|_| populates_record(procedure));
        if let Some(fields) = base.map(|base| self.fields_of(base)).filter(|own| !own.is_empty()) {
            return self.populate_rows(procedure, arguments, &fields, start);
        }
        let kind = match (procedure.name, arguments.is_empty()) {
            ("now" | "transaction_timestamp", true) => {
                ScalarKind::Session(SessionValue::TransactionStart)
            }
            ("pg_typeof", _) if domain.is_some() => {
                ScalarKind::Constant(domain.map(|own| own.oid).into())
            }
            ("statement_timestamp", true) => ScalarKind::Session(SessionValue::StatementStart),
            _ => ScalarKind::Call(ProcedureRef(procedure), arguments),
        };
        if procedure.returns_set {
            let call = Scalar { kind, pg_type: call.result };
            return Ok(CallValue::Set(SetValue { procedure, call, start }));
        }
        Ok(CallValue::One(Operand::new(kind, call.result, start)))
    }

    /// Adds a function that returns rows to the current query, and returns the value that it has in each row.
    fn add_set_call(&mut self, set: SetValue) -> Bound<Operand> {
        let SetValue { procedure, call, start } = set;
        let clause = self.level().clause;
        clause.check(SpecialFunction::Set, start)?;
        self.level_mut().last_set = Some(start);
        let known = self.level().set_calls.iter().find(|other| other.call == call);
        if let Some(known) = known.filter(|_| !is_volatile(&call)) {
            return Ok(set_value(procedure, &known.columns, start));
        }
        let types: Vec<(&str, PgType)> = match procedure.columns.as_slice() {
            columns @ [_, _, ..] => {
                columns.iter().map(|(name, oid)| (*name, PgType::of(*oid))).collect()
            }
            _ => vec![(procedure.name, call.pg_type)],
        };
        let fields = self.routine_fields(&call).filter(|_| procedure.name == ROUTINE_ROWS.name);
        if fields.is_none() && types.iter().any(|(_, pg_type)| *pg_type == PgType::RECORD) {
            let message =
                "function returning record called in context that cannot accept type record";
            return Err(BindError::new(start, Error::of("0A000", message)));
        }
        let columns = types.into_iter().map(|(name, pg_type)| {
            let id = self.add_column(Origin::Set, Some(start));
            self.facts_mut(id).fields.extend(fields.iter().flatten().cloned());
            OutputColumn { id, name: name.to_owned(), pg_type }
        });
        let columns: Vec<OutputColumn> = columns.collect();
        let value = set_value(procedure, &columns, start);
        let depth = self.set_depth(&call);
        self.level_mut().set_calls.push(SetCall { columns, call, depth });
        Ok(value)
    }

    /// Returns the number of functions that return rows, one inside the other, in a call.
    fn set_depth(&self, call: &Scalar) -> usize {
        let mut depth = 0;
        let calls = &self.level().set_calls;
        call.each_column(&mut |id| {
            let inner =
                calls.iter().find(|other| other.columns.iter().any(|column| column.id == id));
            depth = depth.max(inner.map_or(0, |inner| inner.depth + 1));
        });
        depth
    }

    /// Returns the place of a function of this kind among the columns that an expression reads.
    pub(in crate::binder) fn find_origin(
        &self,
        columns: impl IntoIterator<Item = ColumnId>,
        origin: Origin,
        level: usize,
    ) -> Option<Location> {
        let mut facts = columns.into_iter().map(|id| self.facts(id));
        let found = facts.find(|facts| facts.origin == origin && facts.level == level);
        found.map(|facts| facts.start.unwrap_or(NOWHERE))
    }
}

/// Returns the value that a set-returning function has in each row: for several columns a record.
fn set_value(procedure: &Procedure, columns: &[OutputColumn], start: Location) -> Operand {
    let scalar = |column: &OutputColumn| Scalar {
        kind: ScalarKind::Column(column.id),
        pg_type: column.pg_type,
    };
    match columns {
        [column] if procedure.columns.len() < 2 => {
            Operand::column(column.id, column.pg_type, start)
        }
        _ => {
            let fields = columns.iter().map(|column| (column.name.clone(), scalar(column)));
            Operand::new(ScalarKind::Row(fields.collect()), PgType::RECORD, start)
        }
    }
}

/// Returns true if the function takes values of all types as this argument.
fn takes_any(procedure: &Procedure, at: usize) -> bool {
    let declared = match procedure.arguments.get(at) {
        Some(declared) if procedure.variadic == 0 || at + 1 < procedure.arguments.len() => {
            *declared
        }
        _ => procedure.variadic,
    };
    declared == ANY
}

/// Returns true for an argument of type `"any"` that does not become a text: a parameter, whose type cannot be determined so,
/// and the argument of `pg_typeof`.
fn stays_unknown(procedure: &Procedure, operand: &Operand) -> bool {
    let is_parameter = matches!(operand.scalar.kind, ScalarKind::Parameter(_));
    operand.is_unknown() && (is_parameter || procedure.name == "pg_typeof")
}

fn is_variadic(prefix: &Ident) -> bool {
    prefix.value.eq_ignore_ascii_case("variadic")
}

/// Refuses the clauses that only aggregate and window functions have.
pub(in crate::binder) fn check_plain(syntax: &CallSyntax<'_>) -> Bound<()> {
    let name = &syntax.name;
    let clause = match syntax {
        CallSyntax { has_star: true, .. } => {
            let message = format!("{name}(*) specified, but {name} is not an aggregate function");
            return Err(Error::of("42809", message).into());
        }
        CallSyntax { is_distinct: true, .. } => "DISTINCT",
        CallSyntax { within_group: [_, ..], .. } => "WITHIN GROUP",
        CallSyntax { order: [_, ..], .. } => "ORDER BY",
        CallSyntax { filter: Some(_), .. } => "FILTER",
        CallSyntax { over: Some(_), .. } => {
            let message = format!(
                "OVER specified, but {name} is not a window function nor an aggregate function"
            );
            return Err(Error::of("42809", message).into());
        }
        _ => return Ok(()),
    };
    let message = format!("{clause} specified, but {name} is not an aggregate function");
    Err(Error::of("42809", message).into())
}

/// Takes a call apart and refuses the syntax of other databases. Its schema must have a built-in function of that name unless it
/// `names_routine`.
pub(in crate::binder) fn call_syntax<'a>(
    function: &'a Function,
    parts: &[&Ident],
    names_routine: bool,
) -> Bound<CallSyntax<'a>> {
    let Function {
        name: _,
        uses_odbc_syntax,
        parameters,
        args,
        within_group,
        filter,
        null_treatment,
        over,
    } = function;
    refuse(*uses_odbc_syntax, "{")?;
    refuse(!matches!(parameters, FunctionArguments::None), "(")?;
    refuse(null_treatment.is_some(), "nulls")?;
    let FunctionArguments::List(FunctionArgumentList { duplicate_treatment, args, clauses }) = args
    else {
        return Err(syntax_error(function));
    };
    let start = parts.first().map_or(NOWHERE, |first| first.span.start);
    let mut syntax = CallSyntax {
        name: match parts.last() {
            Some(name) if names_routine => fold(name),
            _ => function_name(parts)?,
        },
        start,
        arguments: Vec::with_capacity(args.len()),
        argument_names: Vec::new(),
        is_variadic: false,
        has_star: false,
        is_distinct: matches!(duplicate_treatment, Some(DuplicateTreatment::Distinct)),
        order: &[],
        within_group,
        filter: filter.as_deref(),
        over: over.as_ref(),
    };
    for argument in args {
        add_argument(&mut syntax, argument)?;
    }
    refuse(syntax.has_star && duplicate_treatment.is_some(), "*")?;
    for clause in clauses {
        match clause {
            FunctionArgumentClause::OrderBy(keys) => syntax.order = keys,
            other => return Err(syntax_error(other)),
        }
    }
    Ok(syntax)
}

fn add_argument<'a>(syntax: &mut CallSyntax<'a>, argument: &'a FunctionArg) -> Bound<()> {
    refuse(syntax.is_variadic || syntax.has_star, ",")?;
    let (name, value) = match argument {
        FunctionArg::Named { name, arg, operator } => (Some(argument_name(name, operator)?), arg),
        FunctionArg::ExprNamed { name: Expr::Identifier(name), arg, operator } => {
            (Some(argument_name(name, operator)?), arg)
        }
        FunctionArg::ExprNamed { operator, .. } => return Err(syntax_error(operator)),
        FunctionArg::Unnamed(value) => (None, value),
    };
    let (name, value) = match (name, value) {
        (name, FunctionArgExpr::QualifiedWildcard(table)) => (name, Argument::Row(table)),
        (None, FunctionArgExpr::Wildcard) if syntax.arguments.is_empty() => {
            syntax.has_star = true;
            return Ok(());
        }
        (None, FunctionArgExpr::Expr(expr)) => match expr {
            Expr::Prefixed { prefix, value } if is_variadic(prefix) => {
                syntax.is_variadic = true;
                (None, Argument::Value(value))
            }
            // The parser takes `name := value` for an operator.
            Expr::BinaryOp { left, op: BinaryOperator::Assignment, right } => match left.as_ref() {
                Expr::Identifier(name) => (Some(fold(name)), Argument::Value(right)),
                _ => return Err(syntax_error(":=")),
            },
            _ => (None, Argument::Value(expr)),
        },
        (Some(name), FunctionArgExpr::Expr(expr)) => (Some(name), Argument::Value(expr)),
        _ => return Err(syntax_error("*")),
    };
    let start = match value {
        Argument::Value(expr) => expr.span().start,
        Argument::Row(table) => table.span().start,
    };
    match name {
        Some(name) if syntax.argument_names.contains(&name) => {
            let message = format_args!("argument name \"{name}\" used more than once");
            return Err(Error::of("42601", message)).at_operator(&name, start);
        }
        Some(name) => syntax.argument_names.push(name),
        None if !syntax.argument_names.is_empty() => {
            let message = "positional argument cannot follow named argument";
            return Err(BindError::new(start, Error::of("42601", message)));
        }
        None => {}
    }
    syntax.arguments.push(value);
    Ok(())
}

fn argument_name(name: &Ident, operator: &FunctionArgOperator) -> Bound<String> {
    match operator {
        FunctionArgOperator::RightArrow | FunctionArgOperator::Assignment => Ok(fold(name)),
        other => Err(syntax_error(other)),
    }
}

/// Returns the name of a function, if the schema before it has it.
fn function_name(parts: &[&Ident]) -> Bound<String> {
    let own_name = parts.last().map(|name| fold(name));
    if let Some(error) = own_name.as_deref().and_then(crate::binder::refuse_timescale_function) {
        return Err(error.into());
    }
    let (schema, name) = match parts {
        [name] => return Ok(fold(name)),
        [schema, name] => (fold(schema), fold(name)),
        _ => return Err(Error::unsupported("a function of another database").into()),
    };
    match schema.as_str() {
        "pg_catalog" => Ok(name),
        // CREATE EXTENSION accepts any schema.
        _ if matches!(name.as_str(), "uuid_generate_v4" | "gen_random_uuid")
            || catalog().extension_function(&name).is_some() =>
        {
            Ok(name)
        }
        "information_schema" if name == EXPAND_ARRAY => Ok(name),
        _ if catalog().procedures(&name).iter().any(|known| known.schema() == schema) => Ok(name),
        _ => {
            let message = format_args!("function {schema}.{name} does not exist");
            Err(Error::of("42883", message).into())
        }
    }
}

/// Returns true unless a template of `to_char` certainly lacks the pattern `TZ`.
fn may_name_zone(template: &Scalar) -> bool {
    let ScalarKind::Constant(value) = &template.kind else { return true };
    value.try_as_str().flatten().is_some_and(|text| {
        text.to_ascii_uppercase().split("TZ").skip(1).any(|rest| !rest.starts_with(['H', 'M']))
    })
}
