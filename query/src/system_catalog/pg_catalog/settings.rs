//! `pg_settings`: the settings of the session.

use crate::{
    settings::SettingDescription,
    system_catalog::{row_source::SystemTableContext, typed_row::typed_row},
};

typed_row! {
    /// Row of `pg_settings`.
    pub(crate) struct SettingRow {
        name: Text,
        setting: Text,
        unit: Option<Text>,
        category: Option<Text> = None,
        short_desc: Option<Text> = None,
        extra_desc: Option<Text> = None,
        context: Text,
        vartype: Text,
        source: Text,
        min_val: Option<Text>,
        max_val: Option<Text>,
        enumvals: Option<TextArray>,
        boot_val: Text,
        reset_val: Text,
        sourcefile: Option<Text> = None,
        sourceline: Option<Int4> = None,
        pending_restart: Bool = false,
    }
}

pub(crate) fn settings(context: &SystemTableContext<'_>) -> Vec<SettingRow> {
    context.settings.describe().map(setting_row).collect()
}

fn setting_row(setting: SettingDescription) -> SettingRow {
    let SettingDescription { value, default, initial, bounds, words, .. } = setting;
    let source = match (value == initial, initial == default) {
        (false, _) => "session",
        (true, false) => "client",
        (true, true) => "default",
    };
    SettingRow {
        name: setting.name.into(),
        setting: value,
        unit: setting.unit.map(str::to_owned),
        context: if setting.is_fixed { "internal" } else { "user" }.into(),
        vartype: setting.type_name.into(),
        source: source.into(),
        min_val: bounds.map(|(min, _)| min.to_string()),
        max_val: bounds.map(|(_, max)| max.to_string()),
        enumvals: (!words.is_empty()).then(|| words.iter().map(|&word| word.into()).collect()),
        boot_val: default,
        reset_val: initial,
    }
}
