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

    /// Warns if a value is a vector cast to an array. Its reader will not know the first subscript.
    pub(in crate::binder) fn warn_of_shifted_array(&self, value: &Scalar) {
        if !value.pg_type.is_vector() && counts_from_zero(value) {
            let message =
                "the subscripts of a vector that is cast to an array begin at 1 instead of 0 here";
            self.schema.warn(message.to_owned());
        }
    }

    /// Warns of such operands, unless the expression only reads their elements or knows their first subscript.
    pub(in crate::binder) fn warn_of_shifted_operands(&self, value: &Scalar) {
        let is_aware = match &value.kind {
            ScalarKind::Element(..) | ScalarKind::Slice(..) | ScalarKind::AnyElement { .. } => true,
            ScalarKind::Cast(_, cast) => matches!(cast, Cast::Elements(_)),
            ScalarKind::Call(function, _) => {
                function.returns_set || catalog().element_of(value.pg_type).is_none()
            }
            _ => false,
        };
        if !is_aware {
            value.each_operand(&mut |operand| self.warn_of_shifted_array(operand));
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
