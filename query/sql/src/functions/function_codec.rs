//! Wire form of kernels in fragments: the name, and an Arrow field. It has the type that the call returns, and in place of a
//! name the [`UsedZone`] as JSON, or nothing. Fused calls send a field for each step.

use std::sync::Arc;

use arrow::{
    datatypes::{Field, Schema},
    ipc::{
        convert::{IpcSchemaEncoder, try_fb_to_schema},
        root_as_schema,
    },
};
use datafusion::logical_expr::ScalarUDF;

use super::{
    KERNEL_PREFIX, find_function,
    fused_calls::{FUSED_PREFIX, FusedCalls},
    kernel_udf,
    udf::used_zone,
    used_zones::UsedZone,
};

/// Encodes what a data node needs besides the name to call a kernel; `None` if the function is no kernel.
#[must_use]
pub fn encode_function(function: &ScalarUDF) -> Option<Vec<u8>> {
    let fields = match FusedCalls::of(function) {
        Some(fused) => fused.encode(kernel_field)?,
        None => vec![kernel_field(function)?],
    };
    Some(IpcSchemaEncoder::new().schema_to_fb(&Schema::new(fields)).finished_data().to_vec())
}

fn kernel_field(function: &ScalarUDF) -> Option<Field> {
    find_function(function.name().strip_prefix(KERNEL_PREFIX)?)?;
    let result = function.return_type(&[]).ok()?;
    let zone =
        used_zone(function).map(|zone| serde_json::to_string(zone).expect("it is plain data"));
    Some(Field::new(zone.unwrap_or_default(), result, true))
}

/// Decodes a kernel from its name in the plan and the bytes of [`encode_function`]; `None` if this node does not know it.
#[must_use]
pub fn decode_function(name: &str, encoded: &[u8]) -> Option<Arc<ScalarUDF>> {
    let schema = try_fb_to_schema(root_as_schema(encoded).ok()?).ok()?;
    if name.starts_with(FUSED_PREFIX) {
        return Some(Arc::new(FusedCalls::decode(schema.fields())?.into()));
    }
    let function = find_function(name.strip_prefix(KERNEL_PREFIX)?)?;
    let result = schema.fields().first()?.data_type().clone();
    Some(kernel_udf(function, result))
}

/// Fails with a description if the node that encoded a kernel has other rules for its time zone than this one.
pub fn check_zone_rules(encoded: &[u8]) -> Result<(), String> {
    let schema = root_as_schema(encoded).map_err(|error| error.to_string())?;
    let zones = schema.fields().into_iter().flatten().filter_map(|field| field.name());
    zones.filter(|zone| !zone.is_empty()).try_for_each(|zone| {
        serde_json::from_str::<UsedZone>(zone).map_err(|error| error.to_string())?.check()
    })
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::DataType;

    use super::*;
    use crate::pg_types::pg_type::PgType;

    #[test]
    fn kernels_keep_their_result_type() {
        let field = PgType::numeric(10, 2).field("price", DataType::Decimal128(10, 2));
        let record = DataType::Struct(vec![field].into());
        for result in [DataType::Int32, DataType::new_list(record, true)] {
            let kernel = kernel_udf(find_function("greatest").unwrap(), result);
            let decoded = decode_function(kernel.name(), &encode_function(&kernel).unwrap());
            assert_eq!(decoded.unwrap(), kernel);
        }
        assert!(decode_function("upper", &[]).is_none());
        assert!(decode_function("pg.greatest", b"damaged").is_none());
    }
}
