//! A parsed routine, and what its calls in one session have prepared.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, OnceLock},
};

use hypertide_runtime::Error;
use hypertide_sql::{
    binder::StatementVariables,
    parser::{
        HasEffects, ParsedSize,
        plpgsql::{
            GivenVariable, ReturnForm, RoutineHeader, parse_plpgsql, parse_sql_body, tree::Program,
        },
    },
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

use super::{lock, simple_expression::SimpleExpression, variable_types::VariableType};
use crate::{
    Engine, Prepared, Session,
    session::{
        definition_versions::BoundDefinitions,
        routine_code::{CodeLanguage, CodeParameter, CodeResult, RoutineCode},
    },
};

/// The variables of a trigger function.
const TRIGGER_VARIABLES: [(&str, PgType); 12] = [
    ("new", PgType::RECORD),
    ("old", PgType::RECORD),
    ("tg_name", PgType::NAME),
    ("tg_when", PgType::TEXT),
    ("tg_level", PgType::TEXT),
    ("tg_op", PgType::TEXT),
    ("tg_relid", PgType::OID),
    ("tg_relname", PgType::NAME),
    ("tg_table_name", PgType::NAME),
    ("tg_table_schema", PgType::NAME),
    ("tg_nargs", PgType::INT4),
    ("tg_argv", PgType::TEXT_ARRAY),
];

/// A routine with its parsed body.
#[derive(Debug)]
pub(crate) struct CompiledRoutine {
    pub(crate) code: Arc<RoutineCode>,
    pub(crate) program: Program,
    /// Types of the first variables: the parameters and `$0`, or those of a trigger.
    pub(crate) given_types: Vec<VariableType>,
    plans: Mutex<Option<Arc<RoutinePlans>>>,
}

/// The prepared parts of a routine. They hold as long as names keep their meaning.
#[derive(Debug)]
pub(crate) struct RoutinePlans {
    definitions: BoundDefinitions,
    search_path: Option<String>,
    role: String,
    style: TextStyle,
    pub(crate) types: OnceLock<Arc<[VariableType]>>,
    /// For each piece of SQL, its forms for the types that its variables have had.
    pub(crate) prepared: Vec<Mutex<Vec<Arc<PreparedSql>>>>,
    /// Conversions by their source and target type.
    pub(crate) conversions: Mutex<HashMap<[PgType; 2], Arc<SimpleExpression>>>,
}

/// A piece of SQL for variables of certain types.
#[derive(Debug)]
pub(crate) struct PreparedSql {
    pub(crate) statement: Prepared,
    pub(crate) variables: Arc<StatementVariables>,
    /// True if the statement has `$1`, `$2` and so on instead of names.
    pub(crate) is_positional: bool,
    /// Its form without a plan, or `None` if it has none. It stays unset if that form holds values of one moment.
    pub(crate) simple: OnceLock<Option<Arc<SimpleExpression>>>,
}

impl CompiledRoutine {
    /// Parses the body of a routine.
    pub(crate) fn new(
        code: Arc<RoutineCode>,
        engine: &Engine,
        has_effects: HasEffects,
    ) -> Result<Self, Error> {
        let size = ParsedSize::of(&code.body);
        let _memory = engine.reserve_for_parsing(size.tokens + size.tree)?;
        let (names, given_types): (Vec<_>, Vec<_>) = given_variables(&code).into_iter().unzip();
        let variables = names.into_iter().zip(&given_types);
        let is_sql = code.language == CodeLanguage::Sql;
        let header = RoutineHeader {
            name: &code.name,
            variables: variables
                .map(|(names, own)| GivenVariable {
                    names,
                    is_record: !matches!(own, VariableType::Scalar(own) if !own.is_composite()),
                })
                .collect(),
            returns: match code.result {
                _ if code.is_procedure && !is_sql => ReturnForm::Procedure,
                CodeResult::Void => ReturnForm::Void,
                _ if code.parameters.iter().any(|parameter| parameter.is_output) => {
                    ReturnForm::Outputs
                }
                _ => ReturnForm::Expression,
            },
            returns_set: code.returns_set,
            has_effects,
        };
        let program = if is_sql {
            parse_sql_body(&code.body, &header)
        } else {
            parse_plpgsql(&code.body, &header)
        }?;
        Ok(Self { code, program, given_types, plans: Mutex::default() })
    }

    /// Returns the prepared parts that are valid in the present state of a session.
    pub(crate) fn plans_for(&self, session: &Session) -> Arc<RoutinePlans> {
        let image = session.engine.catalog.image();
        let search_path = session.settings.get("search_path");
        let style = session.settings.text_style();
        let mut plans = lock(&self.plans);
        plans.take_if(|plans| {
            !plans.definitions.hold_in(&image.catalog)
                || plans.search_path.as_deref() != search_path
                || plans.role != session.current_user()
                || plans.style != style
        });
        Arc::clone(plans.get_or_insert_with(|| {
            Arc::new(RoutinePlans {
                definitions: session.engine.share_definitions(&image.catalog),
                search_path: search_path.map(str::to_owned),
                role: session.current_user().to_owned(),
                style,
                types: OnceLock::new(),
                prepared: self.program.embedded.iter().map(|_| Mutex::default()).collect(),
                conversions: Mutex::default(),
            })
        }))
    }
}

impl RoutineCode {
    /// Returns the code of a DO block.
    pub(crate) fn of_block(body: String) -> Self {
        const NAME: &str = "inline_code_block";
        Self {
            name: NAME.to_owned(),
            signature: NAME.to_owned(),
            body,
            is_procedure: true,
            is_volatile: true,
            ..Self::default()
        }
    }

    /// Returns the type of the result, or of one element of its set.
    pub(crate) fn result_type(&self) -> VariableType {
        match &self.result {
            CodeResult::Void => VariableType::Any,
            CodeResult::Trigger => VariableType::Record,
            CodeResult::Value(pg_type) => VariableType::of(*pg_type),
            CodeResult::Row(columns) => VariableType::Row(columns.as_slice().into()),
        }
    }

    /// Returns true if the result is the value of one output parameter, not a row of all.
    pub(crate) fn returns_only_output(&self) -> bool {
        !self.is_procedure
            && self.parameters.iter().filter(|parameter| parameter.is_output).count() == 1
    }
}

impl CodeParameter {
    pub(crate) fn variable_type(&self) -> VariableType {
        match self.fields.as_slice() {
            [] => VariableType::of(self.pg_type),
            fields => VariableType::Row(fields.into()),
        }
    }
}

/// Returns the names and the type of each variable that a call provides.
fn given_variables(code: &RoutineCode) -> Vec<(Vec<String>, VariableType)> {
    if code.result == CodeResult::Trigger {
        return TRIGGER_VARIABLES
            .map(|(name, pg_type)| (vec![name.to_owned()], VariableType::of(pg_type)))
            .into();
    }
    let mut number = 0;
    let parameters = code.parameters.iter().map(|parameter| {
        let mut names = Vec::new();
        // A body in SQL knows only the inputs.
        if parameter.is_input || code.language == CodeLanguage::Plpgsql {
            number += 1;
            names.extend(
                [parameter.name.clone(), format!("${number}")]
                    .into_iter()
                    .filter(|name| !name.is_empty()),
            );
        }
        let is_result = parameter.is_output && code.returns_only_output();
        (names, if is_result { code.result_type() } else { parameter.variable_type() })
    });
    parameters.chain([(vec!["$0".to_owned()], code.result_type())]).collect()
}
