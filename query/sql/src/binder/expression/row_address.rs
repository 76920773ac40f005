//! `ctid`: a hash of all values of a row, and of its number among identical rows.
//!
//! Identical rows can stand for each other, so two scans may number them in any order. A table with a primary key has none.
//! No index finds a hash, so an address also holds some columns of its row: those of the primary key, or else some without NULLs.

use datafusion::common::ScalarValue;

use crate::{
    binder::{
        Binder, Origin, is_volatile,
        query_level::Clause,
        scope::ScopeTable,
        tree::{
            AggregateCall, ColumnId, Comparison, OutputColumn, ProcedureRef, Relation, Scalar,
            ScalarKind, WindowCall,
        },
    },
    functions::io::row_address::{ADDRESS_KEY, KEYED_ADDRESS, ROW_ADDRESS},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Greatest number of columns that an address holds.
const KEYS_MAX: usize = 3;

/// The columns that a scan of a table without a primary key must get, because its query reads `ctid`.
#[derive(Debug)]
pub(in crate::binder) struct NumberedScan {
    /// The columns of the scan.
    columns: Vec<Scalar>,
    /// The number of each row among the identical ones, from 1.
    number: ColumnId,
}

impl Binder<'_> {
    /// Returns the `ctid` of a table's rows; `None` if they have none here. A view or a routine may show the addresses, and hide
    /// their keys.
    pub(super) fn row_address(&mut self, table: &ScopeTable, shows_keys: bool) -> Option<Scalar> {
        let definition = table.definition.as_ref().filter(|own| own.has_addresses)?;
        let level = self.facts(table.columns.first()?.id).level;
        let columns = table.columns.iter().map(|own| column(own.id, own.pg_type));
        let columns: Vec<Scalar> = columns.collect();
        let keys = if shows_keys { definition.required_columns.as_slice() } else { &[] };
        if !definition.primary_key.is_empty() {
            return Some(keyed_address(first_number(), &columns, keys));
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
        Some(keyed_address(column(number, PgType::INT8), &columns, keys))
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
pub(super) fn is_cheap_key(pg_type: PgType) -> bool {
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

fn keyed_address(number: Scalar, columns: &[Scalar], keys: &[usize]) -> Scalar {
    let keys = keys.iter().filter_map(|at| columns.get(*at));
    let keys = keys.filter(|own| is_cheap_key(own.pg_type)).take(KEYS_MAX).cloned();
    let arguments = [address(number, columns)].into_iter().chain(keys).collect();
    Scalar {
        kind: ScalarKind::Call(ProcedureRef(&KEYED_ADDRESS), arguments),
        pg_type: PgType::TEXT,
    }
}

/// Returns the columns that the `ctid` of a table holds; `None` for other expressions, and if it holds none.
pub(super) fn address_keys(address: &Scalar) -> Option<&[Scalar]> {
    let ScalarKind::Call(function, arguments) = &address.kind else { return None };
    let keys = arguments.get(1..).filter(|_| function.oid == KEYED_ADDRESS.oid)?;
    (!keys.is_empty()).then_some(keys)
}

/// Returns conditions that hold if the `ctid` of a table equals a value; `None` if there are none.
pub(super) fn key_comparisons(address: &Scalar, value: &Scalar) -> Option<Vec<Scalar>> {
    let keys = address_keys(address)?;
    let compare = |(key, held): (&Scalar, Scalar)| {
        let kind = ScalarKind::Compare(Comparison::Equal, key.clone().into(), held.into());
        Scalar { kind, pg_type: PgType::BOOL }
    };
    let types = |all: &[Scalar]| Vec::from_iter(all.iter().map(|own| own.pg_type.oid));
    if let Some(others) = address_keys(value).filter(|others| types(others) == types(keys)) {
        return Some(keys.iter().zip(others.to_vec()).map(compare).collect());
    }
    let has_subquery = value.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)));
    let held = keys.iter().zip(0_i32..).map(|(key, position)| {
        let position =
            Scalar { kind: ScalarKind::Constant(position.into()), pg_type: PgType::INT4 };
        let kind = ScalarKind::Call(ProcedureRef(&ADDRESS_KEY), vec![value.clone(), position]);
        (key, Scalar { kind, pg_type: PgType::of(key.pg_type.oid) })
    });
    (!has_subquery && !is_volatile(value)).then(|| held.map(compare).collect())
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
