//! The fields of NEW and OLD by which the UPDATE of a trigger finds its rows. Calls that differ in them change different rows.

use std::collections::HashMap;

use arrow::{
    array::{ArrayRef, UInt32Array},
    compute::take_record_batch,
    row::{RowConverter, SortField},
};
use hypertide_meta::catalog::Table;
use hypertide_proto::schema::Column;
use hypertide_runtime::Error;
use hypertide_sql::{parser::fold, pg_types::pg_type::PgType};
use sqlparser::ast::{AssignmentTarget, BinaryOperator, Expr, Update};

use super::TriggerSource;
use crate::{dml::unique_keys::sets_key, triggers::RowVersions};

/// Groups of types whose values are equal only if their stored forms are, also across the types of a group.
const EXACT_TYPES: [&[PgType]; 7] = [
    &[PgType::INT2, PgType::INT4, PgType::INT8],
    &[PgType::TEXT, PgType::VARCHAR],
    &[PgType::BOOL],
    &[PgType::UUID],
    &[PgType::DATE],
    &[PgType::TIMESTAMP],
    &[PgType::TIMESTAMPTZ],
];

#[derive(Debug)]
pub(super) struct UpdateKeys {
    /// Positions among the columns of NEW, followed by those of OLD.
    fields: Vec<usize>,
    /// True if they find at most one row.
    pub(super) are_unique: bool,
    /// True if WHERE does more than compare them.
    pub(super) has_further_conditions: bool,
}

impl UpdateKeys {
    /// Returns `None` if there are none, or if the order of the calls decides whether a key is taken.
    pub(super) fn of(update: &Update, source: TriggerSource<'_>, target: &Table) -> Option<Self> {
        let mut assigned = Vec::new();
        for assignment in &update.assignments {
            let names = match &assignment.target {
                AssignmentTarget::ColumnName(name) => std::slice::from_ref(name),
                AssignmentTarget::Tuple(names) => names,
            };
            for name in names {
                assigned.push(target.columns.position(&fold(name.0.first()?.as_ident()?))?);
            }
        }
        let conditions = list_conditions(update.selection.as_ref()?);
        let equalities = conditions.iter().filter_map(|condition| match condition {
            Expr::BinaryOp { left, op: BinaryOperator::Eq, right } => {
                Some([[left, right], [right, left]])
            }
            _ => None,
        });
        let pairs = equalities.flatten().filter_map(|[one, other]| {
            let ((column, own), (field, given)) =
                (target_column(one, target)?, source_field(other, source)?);
            let is_kept = !assigned.contains(&column) && own.generation_expression().is_none();
            (is_kept && compares_exactly(own, given)).then_some((column, field))
        });
        let (columns, fields): (Vec<_>, Vec<_>) = pairs.unzip();
        let mut keys = target.columns.keys.iter().filter(|key| key.is_total());
        let are_unique =
            keys.any(|key| target.columns.key_positions(key).iter().all(|at| columns.contains(at)));
        let has_further_conditions = conditions.len() > fields.len();
        (!fields.is_empty() && !sets_key(target, &assigned)).then_some(Self {
            fields,
            are_unique,
            has_further_conditions,
        })
    }

    /// Returns the first row of each key, then the second, and so on.
    pub(super) fn split_into_turns(&self, rows: &RowVersions) -> Result<Vec<RowVersions>, Error> {
        let keys = rows.side_by_side(&[])?.project(&self.fields)?;
        let field = |values: &ArrayRef| SortField::new(values.data_type().clone());
        let converter = RowConverter::new(keys.columns().iter().map(field).collect())?;
        let keys = converter.convert_columns(keys.columns())?;
        let (mut seen, mut turns) = (HashMap::new(), Vec::<Vec<u32>>::new());
        for (key, at) in keys.iter().zip(0..) {
            let turn = *seen.entry(key).and_modify(|turn| *turn += 1).or_insert(0_usize);
            match turns.get_mut(turn) {
                Some(positions) => positions.push(at),
                None => turns.push(vec![at]),
            }
        }
        let turn = |positions: UInt32Array| {
            let old = take_record_batch(&rows.old, &positions)?;
            Ok(RowVersions {
                event: rows.event,
                old,
                new: take_record_batch(&rows.new, &positions)?,
            })
        };
        turns.into_iter().map(UInt32Array::from).map(turn).collect()
    }
}

/// Splits a condition at each AND.
fn list_conditions(condition: &Expr) -> Vec<&Expr> {
    match condition {
        Expr::Nested(inner) => list_conditions(inner),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            [list_conditions(left), list_conditions(right)].concat()
        }
        _ => vec![condition],
    }
}

fn target_column<'a>(operand: &Expr, target: &'a Table) -> Option<(usize, &'a Column)> {
    let name = match operand {
        Expr::Identifier(name) => name,
        Expr::CompoundIdentifier(names) => match names.as_slice() {
            [table, name] if !["new", "old"].contains(&fold(table).as_str()) => name,
            _ => return None,
        },
        _ => return None,
    };
    column_named(target, &fold(name))
}

fn source_field<'a>(operand: &Expr, source: TriggerSource<'a>) -> Option<(usize, &'a Column)> {
    let Expr::CompoundIdentifier(names) = operand else { return None };
    let [side, name] = names.as_slice() else { return None };
    let side = Some(fold(side)).filter(|own| source.has_side(own))?;
    let (at, column) = column_named(source.table, &fold(name))?;
    Some((if side == "old" { source.table.columns.columns.len() + at } else { at }, column))
}

fn column_named<'a>(table: &'a Table, name: &str) -> Option<(usize, &'a Column)> {
    table.columns.columns.iter().enumerate().find(|(_, own)| own.name == name)
}

fn compares_exactly(one: &Column, other: &Column) -> bool {
    let types = [one, other].map(|own| PgType::of(PgType::of_column(own.column_type).oid));
    EXACT_TYPES.iter().any(|group| types.iter().all(|own| group.contains(own)))
}
