//! `pg_settings`: the settings of the session.

use arrow::array::RecordBatch;

use super::cells::{CatalogValue, Row, batch, row};
use crate::{Settings, settings::SettingDescription};

const COLUMNS: &str = "name:text setting:text unit:text category:text short_desc:text extra_desc:text context:text \
     vartype:text source:text min_val:text max_val:text enumvals:_text boot_val:text reset_val:text \
     sourcefile:text sourceline:int4 pending_restart:bool";

/// Builds the table.
pub(super) fn build(settings: &Settings) -> Option<RecordBatch> {
    batch(COLUMNS, &settings.describe().map(setting_row).collect::<Vec<_>>())
}

fn setting_row(setting: SettingDescription) -> Row {
    let SettingDescription { name, value, default, initial, unit, type_name, .. } = &setting;
    let context = if setting.is_fixed { "internal" } else { "user" };
    let source = match (value == initial, initial == default) {
        (false, _) => "session",
        (true, false) => "client",
        (true, true) => "default",
    };
    let bound = |bound: Option<i64>| {
        bound.map_or(CatalogValue::Null, |bound| CatalogValue::Text(bound.to_string()))
    };
    let (min, max) = setting.bounds.unzip();
    let mut row = row![*name, value.as_str(), *unit, None, None, None, context, *type_name, source];
    row.extend([bound(min), bound(max), setting.words.to_vec().into()]);
    row.extend(row![default.as_str(), initial.as_str(), None, None, false]);
    row
}
