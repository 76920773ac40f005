//! The normal form of calls, also of those with a syntax of their own.

use hypertide_proto::routine::ParameterMode;
use sqlparser::ast::{
    CeilFloorKind, DateTimeField, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArguments, TrimWhereField, WindowFrame, WindowFrameBound,
    WindowType,
};

use super::{
    TextPrinter,
    expressions::operand_types,
    join,
    parentheses::{
        ExpressionShape::{Call, LikeCall, Other, Test},
        ExpressionText,
    },
    queries::sort_words,
    quote,
};
use crate::{
    binder::routine::{UserRoutine, value_type},
    parser::table_name,
    pg_types::{
        catalog::{ResolvedFunction, catalog, is_pseudo, resolve_function},
        pg_type::PgType,
    },
};

/// Words that may have a precision in parentheses.
const CLOCK_WORDS: [&str; 4] = ["current_time", "current_timestamp", "localtime", "localtimestamp"];

/// The name of a function for this session, and the types to which the arguments of a call are converted.
struct CallSignature {
    name: String,
    types: Vec<PgType>,
    /// Position of the first argument that belongs to a VARIADIC array.
    array_start: Option<usize>,
}

impl TextPrinter<'_> {
    pub(super) fn write_call(&mut self, call: &Function, result: PgType) -> Option<ExpressionText> {
        let (schema, name) = table_name(&call.name).ok()?;
        let list = match &call.args {
            FunctionArguments::None => return Some(LikeCall.with(name.to_ascii_uppercase())),
            FunctionArguments::Subquery(query) => {
                let text = format!("ARRAY{}", self.write_subquery(query)?);
                return (name == "array").then(|| Test.with(text));
            }
            FunctionArguments::List(list) => list,
        };
        if CLOCK_WORDS.contains(&name.as_str()) {
            return Some(LikeCall.with(format!("{}({list})", name.to_ascii_uppercase())));
        }
        call.within_group.is_empty().then_some(())?;
        let mut end = match &call.filter {
            Some(condition) => format!(" FILTER (WHERE {})", self.write_condition(condition)?),
            None => String::new(),
        };
        if let Some(window) = &call.over {
            end = format!("{end} OVER ({})", self.write_window(window)?);
        }
        let mut values = Vec::new();
        for argument in &list.args {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => values.push(value),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => {
                    let name = self.find_signature(schema.as_deref(), &name, &[])?.name;
                    return Some(Call.with(format!("{name}(*){end}")));
                }
                _ => return None,
            }
        }
        let given: Vec<_> = values.iter().map(|own| self.type_of(own)).collect::<Option<_>>()?;
        let of_word =
            |types| CallSignature { name: name.to_ascii_uppercase(), types, array_start: None };
        let (shape, signature) = match (schema.as_deref(), name.as_str(), given.as_slice()) {
            (None, "coalesce" | "greatest" | "least", _) => {
                (LikeCall, of_word(vec![result; given.len()]))
            }
            (None, "nullif", [left, right]) => {
                (LikeCall, of_word(operand_types(*left, "=", *right)?.into()))
            }
            (schema, ..) => (Call, self.find_signature(schema, &name, &given)?),
        };
        let CallSignature { name: shown, types, array_start } = signature;
        let texts = values.into_iter().enumerate().map(|(at, value)| {
            let start = if array_start == Some(at) { "VARIADIC ARRAY[" } else { "" };
            Some(format!("{start}{}", self.write_as(value, *types.get(at)?)?))
        });
        let mut values = join(texts, ", ")?;
        values.extend(array_start.map(|_| ']'));
        if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            values.insert_str(0, "DISTINCT ");
        }
        for clause in &list.clauses {
            let FunctionArgumentClause::OrderBy(keys) = clause else { return None };
            let keys =
                keys.iter().map(|key| Some(self.write_key(&key.expr, &[])? + sort_words(key)?));
            values = format!("{values} ORDER BY {}", join(keys, ", ")?);
        }
        Some(shape.with(format!("{shown}({values}){end}")))
    }

    /// Writes EXTRACT, TRIM and the like.
    pub(super) fn write_syntax_call(&mut self, expr: &Expr) -> Option<ExpressionText> {
        let text = match expr {
            Expr::Extract { field, expr, .. } => {
                let field = field.to_string().to_ascii_lowercase();
                field.bytes().all(|byte| byte.is_ascii_lowercase()).then_some(())?;
                format!("EXTRACT({field} FROM {})", self.write(expr)?)
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                let [zone, time] = self.write_arguments("timezone", [time_zone, timestamp])?;
                let [zone, time] = [zone, time].map(|own| self.operand(own, Other, true));
                format!("({time} AT TIME ZONE {zone})")
            }
            Expr::Floor { expr: inner, field } | Expr::Ceil { expr: inner, field } => {
                (*field == CeilFloorKind::DateTimeField(DateTimeField::NoDateTime)).then_some(())?;
                let name = if matches!(expr, Expr::Floor { .. }) { "floor" } else { "ceil" };
                let types = self.find_signature(None, name, &[self.type_of(inner)?])?.types;
                format!("{name}({})", self.write_as(inner, *types.first()?)?)
            }
            Expr::Position { expr, r#in } => {
                let [text, part] = self.write_arguments("position", [r#in, expr])?;
                format!("POSITION(({part}) IN ({text}))")
            }
            Expr::Trim { trim_where, trim_what, expr, trim_characters: None } => {
                let side = trim_where.unwrap_or(TrimWhereField::Both);
                match trim_what {
                    None => {
                        let [text] = self.write_arguments("btrim", [expr])?;
                        format!("TRIM({side} FROM {text})")
                    }
                    Some(what) => {
                        let [text, what] = self.write_arguments("btrim", [expr, what])?;
                        format!("TRIM({side} {what} FROM {text})")
                    }
                }
            }
            Expr::Substring {
                expr,
                substring_from: Some(start),
                substring_for,
                special,
                shorthand,
            } => {
                let name = if *shorthand { "substr" } else { "substring" };
                let values: Vec<&Expr> =
                    [expr, start].into_iter().chain(substring_for).map(AsRef::as_ref).collect();
                let given: Vec<_> =
                    values.iter().map(|own| self.type_of(own)).collect::<Option<_>>()?;
                let CallSignature { name, types, .. } = self.find_signature(None, name, &given)?;
                (*special || types.get(1) == Some(&PgType::INT4)).then_some(())?;
                let pairs = values.into_iter().zip(types);
                if *special {
                    format!(
                        "{name}({})",
                        join(pairs.map(|(own, target)| self.write_as(own, target)), ", ")?
                    )
                } else {
                    let texts = pairs.zip(["", "FROM ", "FOR "]).map(|((own, target), word)| {
                        Some(format!("{word}{}", self.write_assigned(own, target)?))
                    });
                    format!("SUBSTRING({})", join(texts, " ")?)
                }
            }
            _ => return None,
        };
        Some(Call.with(text))
    }

    /// Writes the arguments of a built-in function, whose syntax hides their conversions.
    fn write_arguments<const N: usize>(
        &mut self,
        function: &str,
        values: [&Expr; N],
    ) -> Option<[ExpressionText; N]> {
        let given: Vec<_> = values.iter().map(|own| self.type_of(own)).collect::<Option<_>>()?;
        let types = self.find_signature(None, function, &given)?.types;
        let texts =
            values.into_iter().zip(types).map(|(own, target)| self.write_assigned(own, target));
        texts.collect::<Option<Vec<_>>>()?.try_into().ok()
    }

    fn write_window(&mut self, window: &WindowType) -> Option<String> {
        let WindowType::WindowSpec(window) = window else { return None };
        window.window_name.is_none().then_some(())?;
        let mut parts = Vec::new();
        if !window.partition_by.is_empty() {
            parts.push(format!("PARTITION BY {}", self.write_keys(&window.partition_by, &[])?));
        }
        if !window.order_by.is_empty() {
            let keys = window.order_by.iter();
            let keys = keys.map(|key| Some(self.write_key(&key.expr, &[])? + sort_words(key)?));
            parts.push(format!("ORDER BY {}", join(keys, ", ")?));
        }
        if let Some(WindowFrame { units, start_bound, end_bound }) = &window.window_frame {
            let start = self.write_bound(start_bound)?;
            parts.push(match end_bound {
                Some(end) => format!("{units} BETWEEN {start} AND {}", self.write_bound(end)?),
                None => format!("{units} {start}"),
            });
        }
        Some(parts.join(" "))
    }

    fn write_bound(&mut self, bound: &WindowFrameBound) -> Option<String> {
        let (distance, word) = match bound {
            WindowFrameBound::Preceding(Some(distance)) => (distance, "PRECEDING"),
            WindowFrameBound::Following(Some(distance)) => (distance, "FOLLOWING"),
            _ => return Some(bound.to_string()),
        };
        self.type_of(distance).filter(|own| *own != PgType::UNKNOWN)?;
        Some(format!("{} {word}", self.write(distance)?))
    }

    fn find_signature(
        &self,
        schema: Option<&str>,
        name: &str,
        given: &[PgType],
    ) -> Option<CallSignature> {
        let own = schema.map_or_else(Vec::new, |own| self.binder.schema.routines(Some(own), name));
        let Some(schema) = schema.filter(|_| !own.is_empty()) else {
            return built_in_signature(name, given);
        };
        let mut candidates = own.iter().filter(|one| {
            let inputs = one.definition.inputs();
            let required = inputs.filter(|input| input.default.is_none()).count();
            (required..=one.definition.inputs().count()).contains(&given.len())
        });
        let inputs = || own.iter().flat_map(|one| one.definition.inputs());
        inputs().all(|input| input.mode != ParameterMode::Variadic).then_some(())?;
        let types_of =
            |one: &UserRoutine| one.definition.input_types().map(value_type).collect::<Vec<_>>();
        let is_exact = |one: &&UserRoutine| {
            types_of(one).iter().zip(given).all(|(own, given)| own.oid == given.oid)
        };
        let chosen = match candidates.clone().count() {
            1 => candidates.next()?,
            _ => candidates.find(is_exact)?,
        };
        let visible = self.binder.schema.routines(None, name);
        let is_visible = catalog().procedures(name).is_empty()
            && visible.iter().map(|one| one.id).eq(own.iter().map(|one| one.id));
        let name =
            if is_visible { quote(name) } else { format!("{}.{}", quote(schema), quote(name)) };
        Some(CallSignature { name, types: types_of(chosen), array_start: None })
    }
}

fn built_in_signature(name: &str, given: &[PgType]) -> Option<CallSignature> {
    let ResolvedFunction::Call(call) = resolve_function(name, given, &[], false).ok()? else {
        return None;
    };
    let mut signature =
        CallSignature { name: quote(name), types: call.arguments, array_start: None };
    if call.procedure.variadic != 0 {
        let start = call.procedure.arguments.len() - 1;
        if is_pseudo(PgType::of(call.procedure.variadic)) {
            signature.types.iter_mut().skip(start).for_each(|own| *own = PgType::UNKNOWN);
        } else {
            signature.array_start = Some(start).filter(|start| *start < given.len());
        }
    }
    Some(signature)
}
