//! Values whose first subscript is 0: `int2vector`, `oidvector` and `name`.
//!
//! An Arrow list has no lower bound, so the binder shifts subscripts and chooses other kernels.

use std::sync::LazyLock;

use arrow::datatypes::DataType;

use crate::{
    binder::{
        Binder,
        operand::{Bound, NOWHERE, Operand},
        tree::{Cast, Scalar, ScalarKind},
    },
    functions::{find_function, kernel_udf},
    pg_types::{
        catalog::{Procedure, catalog},
        pg_type::PgType,
    },
};

/// The functions that depend on the first subscript, with their kernels for vectors.
static VECTOR_PROCEDURES: LazyLock<Vec<Procedure>> = LazyLock::new(|| {
    let variants = catalog().all_procedures().iter().filter_map(|procedure| {
        let kernel = find_function(&format!("vector_{}", procedure.kernel))?.name;
        Some(Procedure { kernel, ..procedure.clone() })
    });
    variants.collect()
});

impl Binder<'_> {
    /// Converts a subscript of an array to a position, which counts from 1.
    pub(in crate::binder) fn position_in(
        &mut self,
        array: &Scalar,
        subscript: Scalar,
    ) -> Bound<Scalar> {
        if !counts_from_zero(array) {
            return Ok(subscript);
        }
        let subscript = Operand::new(subscript.kind, subscript.pg_type, NOWHERE);
        Ok(self.operate("+", subscript, Operand::text("1", NOWHERE))?.scalar)
    }

    /// Warns of a column that is a vector cast to an array. Only the cast itself knows its first subscript.
    pub(in crate::binder) fn warn_of_shifted_array(&self, name: &str, value: &Scalar) {
        if !value.pg_type.is_vector() && counts_from_zero(value) {
            self.schema
                .warn(format!("the subscripts of column \"{name}\" begin at 1 instead of 0"));
        }
    }
}

/// Returns the variant of a function that fits the first subscript of its first argument.
pub(in crate::binder) fn procedure_for(
    procedure: &'static Procedure,
    arguments: &[Scalar],
) -> &'static Procedure {
    if !arguments.first().is_some_and(counts_from_zero) {
        return procedure;
    }
    VECTOR_PROCEDURES.iter().find(|variant| variant.oid == procedure.oid).unwrap_or(procedure)
}

/// Returns the ordinary array type for a vector type, and other types as they are.
pub(in crate::binder) fn plain_array_type(pg_type: PgType) -> PgType {
    let element = catalog().element_of(pg_type).filter(|_| pg_type.is_vector());
    element.and_then(|element| catalog().array_of(element)).unwrap_or(pg_type)
}

/// Binds `name[subscript]`.
pub(super) fn name_element(name: Operand, subscript: Scalar) -> Operand {
    let kernel =
        kernel_udf(find_function("name_element").expect("the kernel exists"), DataType::Utf8);
    Operand::new(
        ScalarKind::External(kernel, vec![name.scalar, subscript]),
        PgType::CHAR,
        name.start,
    )
}

/// Returns true for a vector, and for its cast to an array, which keeps the subscripts.
fn counts_from_zero(array: &Scalar) -> bool {
    array.pg_type.is_vector()
        || matches!(&array.kind, ScalarKind::Cast(inner, Cast::Elements(_)) if counts_from_zero(inner))
}
