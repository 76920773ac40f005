//! The operators of `pg_trgm`, as expressions over its functions.

use crate::{
    binder::{
        Binder,
        operand::{Bound, Operand, first_start},
        schema::SessionFunction,
        tree::ScalarKind,
    },
    pg_types::{
        catalog::{CastContext, resolve_function},
        pg_type::PgType,
    },
};

/// An operator that compares a similarity with its threshold, or returns it as a distance.
#[derive(Clone, Copy)]
pub(super) struct TrigramOperator {
    function: &'static str,
    swaps_operands: bool,
    is_distance: bool,
}

impl TrigramOperator {
    pub(super) fn find(name: &str) -> Option<Self> {
        let (function, swaps_operands) = match name {
            "%" | "<->" => ("similarity", false),
            "<%" | "<<->" => ("word_similarity", false),
            "%>" | "<->>" => ("word_similarity", true),
            "<<%" | "<<<->" => ("strict_word_similarity", false),
            "%>>" | "<->>>" => ("strict_word_similarity", true),
            _ => return None,
        };
        Some(Self { function, swaps_operands, is_distance: name.contains('-') })
    }

    pub(super) fn takes(self, operands: [PgType; 2]) -> bool {
        resolve_function(self.function, &operands, &[], false).is_ok()
    }
}

impl Binder<'_> {
    pub(super) fn apply_trigram_operator(
        &mut self,
        operator: TrigramOperator,
        mut operands: Vec<Operand>,
        current_setting: SessionFunction,
    ) -> Bound<Operand> {
        let start = first_start(&operands);
        if operator.swaps_operands {
            operands.reverse();
        }
        let similarity = self.call_named(operator.function, operands, start)?;
        if operator.is_distance {
            return self.operate("-", Operand::text("1", start), similarity);
        }
        let name = format!("pg_trgm.{}_threshold", operator.function);
        let name =
            self.cast(Operand::text(name.as_str(), start), PgType::TEXT, CastContext::Implicit)?;
        let text = Operand::new(
            ScalarKind::External(current_setting.udf, vec![name.scalar]),
            PgType::TEXT,
            start,
        );
        let threshold = self.cast(text, PgType::FLOAT8, CastContext::Explicit)?;
        self.operate(">=", similarity, threshold)
    }
}
