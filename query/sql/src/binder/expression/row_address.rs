//! `ctid`: a hash of all values of a row, and of its number among identical rows.
//!
//! Identical rows can stand for each other, so two scans may number them in any order. A table with a primary key has none.

use datafusion::common::ScalarValue;

use crate::{
    binder::{
        Binder, Origin,
        query_level::Clause,
        scope::ScopeTable,
        tree::{
            AggregateCall, ColumnId, OutputColumn, ProcedureRef, Relation, Scalar, ScalarKind,
            WindowCall,
        },
    },
    functions::io::row_address::ROW_ADDRESS,
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// The columns that a scan of a table without a primary key must get, because its query reads `ctid`.
#[derive(Debug)]
pub(in crate::binder) struct NumberedScan {
    /// The columns of the scan.
    columns: Vec<Scalar>,
    /// The number of each row among the identical ones, from 1.
    number: ColumnId,
}

impl Binder<'_> {
    /// Returns the `ctid` of a table's rows; `None` if they have none here.
    pub(super) fn row_address(&mut self, table: &ScopeTable) -> Option<Scalar> {
        let definition = table.definition.as_ref().filter(|own| own.has_addresses)?;
        let level = self.facts(table.columns.first()?.id).level;
        let columns = table.columns.iter().map(|own| column(own.id, own.pg_type));
        let columns: Vec<Scalar> = columns.collect();
        if !definition.primary_key.is_empty() {
            return Some(address(first_number(), &columns));
        }
        // The number of a changed row is not known.
        let query = self.levels.get(level).filter(|own| own.clause != Clause::Returning)?;
        let known = query.numbered_scans.as_ref()?.iter().find(|own| own.columns == columns);
        let number = match known {
            Some(scan) => scan.number,
            None => {
                self.numbered_scans += 1;
                let number = self.add_column_at(level, Origin::Input, None);
                let scans = self.levels.get_mut(level)?.numbered_scans.as_mut()?;
                scans.push(NumberedScan { columns: columns.clone(), number });
                number
            }
        };
        Some(address(column(number, PgType::INT8), &columns))
    }

    /// Returns the scans that need numbers, once all clauses of the current query are bound.
    pub(in crate::binder) fn take_numbered_scans(&mut self) -> Vec<NumberedScan> {
        self.level_mut().numbered_scans.take().unwrap_or_default()
    }

    /// Adds the numbers to those of the scans that are in `relation`.
    pub(in crate::binder) fn number_scans(
        &mut self,
        relation: &mut Relation,
        scans: &[NumberedScan],
    ) {
        if scans.is_empty() {
            return;
        }
        let Relation::Table(table) = relation else {
            return relation.each_input_mut(&mut |input| self.number_scans(input, scans));
        };
        let first = table.columns.first().map(|(id, _)| ScalarKind::Column(*id));
        let is_own = |own: &&NumberedScan| own.columns.first().map(|c| &c.kind) == first.as_ref();
        let Some(NumberedScan { columns, number }) = scans.iter().find(is_own) else { return };
        let hash = self.add_column_at(self.facts(*number).level, Origin::Input, None);
        // The hash alone would do, but conditions pass a window only if they are on its keys.
        let keys = columns.iter().filter(|own| is_cheap_key(own.pg_type)).cloned();
        let partition = [column(hash, PgType::TEXT)].into_iter().chain(keys).collect();
        let input = Box::new(std::mem::replace(relation, Relation::OneRow));
        let hashed = Relation::Map { input, add: vec![(hash, address(first_number(), columns))] };
        let calls = vec![(*number, window_call("row_number", partition))];
        *relation = Relation::Window { input: Box::new(hashed), calls };
    }

    /// Adds the count of identical rows to a single scan, if [`Self::number_scans`] has numbered it.
    pub(in crate::binder) fn count_identical_rows(
        &mut self,
        scan: &mut Relation,
    ) -> Option<OutputColumn> {
        let Relation::Window { calls, .. } = scan else { return None };
        let partition = calls.first()?.1.partition.clone();
        let id = self.add_column(Origin::Input, None);
        calls.push((id, window_call("count", partition)));
        Some(OutputColumn { id, name: String::new(), pg_type: PgType::INT8 })
    }
}

/// Returns true for the types whose equal values have equal bytes, and which can be sorted as they are.
fn is_cheap_key(pg_type: PgType) -> bool {
    matches!(
        PgType::of(pg_type.oid),
        PgType::BOOL
            | PgType::INT2
            | PgType::INT4
            | PgType::INT8
            | PgType::TEXT
            | PgType::VARCHAR
            | PgType::UUID
            | PgType::DATE
            | PgType::TIMESTAMP
            | PgType::TIMESTAMPTZ
    )
}

const fn column(id: ColumnId, pg_type: PgType) -> Scalar {
    Scalar { kind: ScalarKind::Column(id), pg_type }
}

const fn first_number() -> Scalar {
    Scalar { kind: ScalarKind::Constant(ScalarValue::Int64(Some(1))), pg_type: PgType::INT8 }
}

fn address(number: Scalar, columns: &[Scalar]) -> Scalar {
    let arguments = [number].into_iter().chain(columns.iter().cloned()).collect();
    Scalar { kind: ScalarKind::Call(ProcedureRef(&ROW_ADDRESS), arguments), pg_type: PgType::TEXT }
}

fn window_call(name: &str, partition: Vec<Scalar>) -> WindowCall {
    let procedure = catalog().procedures(name).iter().find(|own| own.arguments.is_empty());
    let call = AggregateCall {
        procedure: ProcedureRef(procedure.expect("PostgreSQL has it")),
        arguments: Vec::new(),
        distinct: false,
        order: Vec::new(),
        filter: None,
        pg_type: PgType::INT8,
    };
    WindowCall { call, partition, order: Vec::new(), frame: None }
}
