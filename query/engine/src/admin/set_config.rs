//! `set_config`: SET as a function, for calls that precede the rest of their query. A plan runs the others.

use hypertide_runtime::{Error, access::Right};
use hypertide_system_catalog::typed_row::cell_types::Text;

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, required},
    result_shape::OneValue,
    returning,
};
use crate::{
    Session,
    session::{Frame, change_setting::call_set_config},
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
    let name = arguments.text("setting_name")?;
    let value = arguments.text("new_value")?;
    call_set_config(session, name.as_deref(), value.as_deref(), arguments.bool("is_local")?)
}
