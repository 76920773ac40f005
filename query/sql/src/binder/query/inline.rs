//! Puts common table expressions in place of their uses, unless several uses share their rows.

use std::{collections::HashMap, sync::Arc};

use crate::{
    Error,
    binder::{
        Binder, is_volatile_call,
        operand::Bound,
        tree::{ColumnId, Relation, Scalar, ScalarKind},
    },
};

impl Binder<'_> {
    /// Replaces each shared relation that has only one use by its definition. One that depends on an outer query is copied
    /// for each use, since it has other rows for each row of that query.
    pub(in crate::binder) fn inline_shared(&mut self, relation: &mut Relation) -> Bound<()> {
        if matches!(relation, Relation::Shared { .. }) {
            let shared = std::mem::replace(relation, Relation::OneRow);
            *relation = self.resolve_shared(shared)?;
        }
        let mut result = Ok(());
        relation.each_scalar_mut(&mut |scalar| {
            if result.is_ok() {
                result = self.inline_in_scalar(scalar);
            }
        });
        relation.each_input_mut(&mut |input| {
            if result.is_ok() {
                result = self.inline_shared(input);
            }
        });
        result
    }

    fn inline_in_scalar(&mut self, scalar: &mut Scalar) -> Bound<()> {
        let mut result = match &mut scalar.kind {
            ScalarKind::Subquery(subquery) => self.inline_shared(&mut subquery.relation),
            _ => Ok(()),
        };
        scalar.each_operand_mut(&mut |operand| {
            if result.is_ok() {
                result = self.inline_in_scalar(operand);
            }
        });
        result
    }

    fn resolve_shared(&mut self, shared: Relation) -> Bound<Relation> {
        let Relation::Shared { definition, columns } = shared else { return Ok(shared) };
        let depends_on_row = !definition.relation.outer_columns().is_empty();
        if definition.is_materialized && !depends_on_row {
            return Ok(Relation::Shared { definition, columns });
        }
        let mut names: HashMap<ColumnId, ColumnId> =
            columns.iter().map(|(own, defined)| (*defined, *own)).collect();
        let mut relation = match Arc::try_unwrap(definition) {
            Ok(definition) => definition.relation,
            Err(definition) if depends_on_row => {
                if definition.relation.any(&mut is_volatile_call) {
                    let name = &definition.name;
                    let message = format!(
                        "several uses of the volatile WITH query \"{name}\", which depends on an outer query,"
                    );
                    return Err(Error::unsupported(message).into());
                }
                let (copy, copied) = self.copy_relation(&definition.relation);
                let new = |id: &ColumnId| copied.get(id).copied().unwrap_or(*id);
                names = names.iter().map(|(defined, own)| (new(defined), *own)).collect();
                copy
            }
            Err(definition) => return Ok(Relation::Shared { definition, columns }),
        };
        relation.rename(&names);
        // The definition may begin with a shared relation itself.
        self.inline_shared(&mut relation)?;
        Ok(relation)
    }
}
