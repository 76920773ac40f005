//! TABLESAMPLE: a filter on the rows of a table. Both SYSTEM and BERNOULLI choose single rows.
//!
//! Rows have no position that replicas agree on, so REPEATABLE chooses by the primary key, or else by all values of a row.

use sqlparser::ast::{
    Expr, TableSample, TableSampleKind, TableSampleMethod, TableSampleModifier, TableSampleQuantity,
};

use super::{filter, from::Source, security_barrier::before_policies};
use crate::{
    Error,
    binder::{
        Binder, is_volatile,
        names::{refuse, syntax_error},
        operand::Bound,
        query_level::Clause,
        tree::{Relation, Scalar, ScalarKind, TableScan},
    },
    functions::{find_function, kernel_udf},
    pg_types::pg_type::PgType,
};

impl Binder<'_> {
    /// Keeps a sample of the item that was bound last, if it has the clause.
    pub(super) fn sample_table(
        &mut self,
        source: Source,
        clause: Option<&TableSampleKind>,
    ) -> Bound<Source> {
        use TableSampleKind::{AfterTableAlias, BeforeTableAlias};
        let Some(AfterTableAlias(sample) | BeforeTableAlias(sample)) = clause else {
            return Ok(source);
        };
        let identity = self.row_identity(before_policies(&source.relation))?;
        let (percent, seed) = arguments_of(sample)?;
        let percent = self.bind_sample_argument(percent, PgType::FLOAT4, "TABLESAMPLE")?;
        let share = call_kernel("sample_share", vec![percent], PgType::FLOAT8);
        let mut arguments = vec![share];
        if let Some(seed) = seed {
            arguments.push(self.bind_sample_argument(seed, PgType::FLOAT8, "REPEATABLE")?);
            arguments.extend(identity);
            if let Relation::Table(TableScan { table, .. }) = before_policies(&source.relation)
                && table.primary_key.is_empty()
            {
                self.schema.warn(format!(
                    "TABLESAMPLE REPEATABLE chooses equal rows of table \"{}\" together, since it has no primary key",
                    table.name
                ));
            }
        }
        let kernel = if seed.is_some() { "in_repeatable_sample" } else { "in_random_sample" };
        let condition = call_kernel(kernel, arguments, PgType::BOOL);
        Ok(Source { relation: filter(source.relation, Some(condition)), ..source })
    }

    /// Returns the columns that identify a row of the item that was bound last. Fails unless it is a table.
    fn row_identity(&self, relation: &Relation) -> Bound<Vec<Scalar>> {
        let item = self.level().scope.tables.last().expect("the item is in the scope");
        // The rows of a view can also be a plain scan.
        if let Relation::Table(TableScan { table, columns }) = relation
            && !table.name.is_empty()
            && item
                .definition
                .iter()
                .all(|own| own.schema == table.schema && own.name == table.name)
        {
            let key = &table.primary_key;
            let columns = columns.iter().zip(&table.columns);
            return Ok(columns
                .filter(|((_, at), _)| key.is_empty() || key.contains(at))
                .map(|((id, _), own)| Scalar {
                    kind: ScalarKind::Column(*id),
                    pg_type: own.pg_type,
                })
                .collect());
        }
        let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
        Err(Error::of("0A000", message).into())
    }

    fn bind_sample_argument(&mut self, expr: &Expr, wanted: PgType, clause: &str) -> Bound<Scalar> {
        let value = self.within(Clause::FromFunction, |binder| binder.bind(expr))?;
        let value = self.clause_argument(value, wanted, clause)?.scalar;
        Ok(if is_volatile(&value) { self.compute_once(value) } else { value })
    }
}

/// Returns the percentage and the seed, which the parser has joined to a pair.
fn arguments_of(sample: &TableSample) -> Bound<(&Expr, Option<&Expr>)> {
    let TableSample { modifier, name, quantity, seed, bucket: _, offset: _ } = sample;
    refuse(*modifier == TableSampleModifier::Sample, "sample")?;
    refuse(seed.is_some(), "seed")?;
    let Some(TableSampleQuantity { parenthesized, value, unit: None }) = quantity else {
        return Err(syntax_error("tablesample"));
    };
    let method = match (name, value) {
        (Some(TableSampleMethod::System | TableSampleMethod::Bernoulli), _) if *parenthesized => {
            if let Expr::Tuple(pair) = value
                && let [percent, seed] = pair.as_slice()
            {
                return Ok((percent, Some(seed)));
            }
            return Ok((value, None));
        }
        (Some(other), _) if *parenthesized => other.to_string(),
        (None, Expr::Function(call)) => call.name.to_string(),
        _ => return Err(syntax_error(value)),
    };
    let message = format!("tablesample method {} does not exist", method.to_lowercase());
    Err(Error::of("42704", message).with_hint("Use SYSTEM or BERNOULLI.").into())
}

fn call_kernel(name: &str, arguments: Vec<Scalar>, pg_type: PgType) -> Scalar {
    let kernel =
        kernel_udf(find_function(name).expect("the kernel exists"), pg_type.arrow_type(None));
    Scalar { kind: ScalarKind::External(kernel, arguments), pg_type }
}
