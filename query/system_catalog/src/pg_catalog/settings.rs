//! `pg_settings`: the settings of the session, and the time zones that it can choose.

use hypertide_meta::Image;
use hypertide_runtime::settings::{SettingDescription, summarize_setting};
use hypertide_sql::pg_types::{calendar::SECOND_MICROS, time_zone::ZoneDatabase};

use crate::{row_source::SystemTableContext, typed_row::typed_row};

typed_row! {
    /// Row of `pg_settings`.
    pub(crate) struct SettingRow {
        name: Text,
        setting: Text,
        unit: Option<Text>,
        category: Text,
        short_desc: Text,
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
    let (category, summary) = summarize_setting(setting.name);
    SettingRow {
        name: setting.name.into(),
        category: category.into(),
        short_desc: summary.into(),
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

typed_row! {
    /// Row of `pg_timezone_names`.
    pub(crate) struct TimeZoneRow {
        name: Text,
        abbrev: Text,
        utc_offset: Interval,
        is_dst: Bool,
    }
}

pub(crate) fn time_zones(_: &Image) -> Vec<TimeZoneRow> {
    let rows = ZoneDatabase::get().current_states().map(|zone| TimeZoneRow {
        name: zone.name,
        abbrev: zone.abbreviation,
        utc_offset: i64::from(zone.offset_seconds) * SECOND_MICROS,
        is_dst: zone.is_dst,
    });
    rows.collect()
}
