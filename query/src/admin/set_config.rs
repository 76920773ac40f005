//! `set_config`: SET as a function.

use hypertide_sql::parser::set::SettingScope;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::OneValue,
    returning,
};
use crate::{
    Error, Session,
    access::Right,
    session::{Frame, change_setting::set_one},
    system_catalog::typed_row::cell_types::Text,
};

pub(super) const SET_CONFIG: AdminFunction = AdminFunction {
    name: "set_config",
    summary: "Changes a setting, and returns its new value.",
    parameters: &[
        required("setting_name", Type::Text),
        required("new_value", Type::Text),
        required("is_local", Type::Boolean),
    ],
    // SET has checks of its own.
    right: Right::Any,
    effect: FunctionEffect::Session,
    body: returning!(OneValue<Text>, set_config),
};

/// Runs `set_config`.
async fn set_config(
    session: &mut Session,
    _frame: &Frame,
    arguments: &Arguments,
) -> Result<String, Error> {
    let name = arguments
        .text("setting_name")?
        .ok_or_else(|| Error::of("22004", "SET requires parameter name"))?;
    let scope = match arguments.bool("is_local")? {
        Some(true) => SettingScope::Local,
        _ => SettingScope::Session,
    };
    let value = arguments.text("new_value")?;
    set_one(session, (&name, value.as_deref()), scope)
}
