//! Views, sequences and comments under random commands.

use hypertide_proto::{
    ids::TableId,
    schema::{ColumnReference, ColumnType},
};
use proptest::{collection::vec, option, prelude::*};

use super::{Kept, laws};
use crate::catalog::{
    Command, Outcome, OwningColumn, Reject, RelationChange, RelationHeader, SequenceMove,
    SequenceOptions, SequencePosition, TableChange, ViewQuery, ViewSource,
};

/// Options of `CREATE SEQUENCE` without clauses.
pub(super) const PLAIN: SequenceOptions = SequenceOptions {
    data_type: ColumnType::BigInt,
    start: 1,
    increment: 1,
    min: 1,
    max: i64::MAX,
    cache: 1,
    cycle: false,
};

fn header(name: &str) -> RelationHeader {
    RelationHeader { schema: "public".to_owned(), name: name.to_owned(), owner: "ann".to_owned() }
}

pub(super) fn command(change: RelationChange) -> Command {
    Command::ChangeRelation(Box::new(change))
}

/// Creates the sequence `s`, and returns its id.
pub(super) fn create_sequence(kept: &mut Kept, options: SequenceOptions) -> TableId {
    let create = RelationChange::CreateSequence { header: header("s"), options, owned_by: None };
    kept.apply(&command(create)).expect("the options are valid");
    kept.catalog.relation_named("public", "s").expect("it was created").id()
}

pub(super) const fn take(sequence: TableId, count: u64) -> Command {
    Command::MoveSequence { sequence, how: SequenceMove::Take(count) }
}

fn any_command() -> impl Strategy<Value = Command> {
    let id = || (1u64..9).prop_map(TableId);
    let column = || prop_oneof![Just("time".to_owned()), Just("city".to_owned())];
    let source = (id(), option::of(column())).prop_map(|(relation, column)| {
        let columns =
            column.map(|name| ColumnReference { stored: name.clone(), name }).into_iter().collect();
        ViewSource { relation, schema: String::new(), name: String::new(), columns }
    });
    let view =
        ("[a-f]", vec(source, 0..3), any::<bool>()).prop_map(|(name, sources, or_replace)| {
            let query = ViewQuery { sources, ..ViewQuery::default() };
            RelationChange::CreateView { header: header(&name), query, or_replace }
        });
    let owner =
        option::of((id(), column()).prop_map(|(table, stored)| OwningColumn { table, stored }));
    let sequence = ("[a-f]", owner).prop_map(|(name, owned_by)| RelationChange::CreateSequence {
        header: header(&name),
        options: PLAIN,
        owned_by,
    });
    let comment = (id(), option::of(column()), option::of("x"))
        .prop_map(|(relation, column, text)| RelationChange::SetComment { relation, column, text });
    let change = prop_oneof![
        4 => view,
        2 => sequence,
        2 => comment,
        1 => (id(), "[a-f]").prop_map(|(view, to)| RelationChange::RenameView { view, to }),
        1 => vec(id(), 1..3).prop_map(RelationChange::DropViews),
    ];
    let drop_column = (id(), column()).prop_map(|(table, column)| Command::AlterTable {
        table,
        changes: vec![TableChange::DropColumn { column, if_exists: false }],
    });
    prop_oneof![
        8 => change.prop_map(command),
        3 => "[a-f]".prop_map(|name| laws::new_table(&name, false)),
        1 => drop_column,
        1 => vec(id(), 1..3).prop_map(|tables| Command::DropTables { tables }),
        1 => id().prop_map(|sequence| take(sequence, 2)),
    ]
}

/// Returns options with few values, which may lie at either end of `bigint`.
fn any_options() -> impl Strategy<Value = SequenceOptions> {
    let min = prop_oneof![Just(i64::MIN), -5i64..5, Just(i64::MAX - 20)];
    let increment = prop_oneof![1i64..4, -4i64..0, Just(i64::MAX), Just(i64::MIN)];
    (min, 1i64..=20, increment, any::<bool>()).prop_map(|(min, width, increment, cycle)| {
        SequenceOptions { start: min + width / 2, max: min + width, min, increment, cycle, ..PLAIN }
    })
}

proptest! {
    /// [`Kept::apply`] asserts the invariants, that a refused command changes nothing, and that the rows are complete.
    #[test]
    fn no_command_leaves_a_dangling_reference_or_a_cycle(commands in vec(any_command(), 1..60)) {
        let mut kept = Kept::default();
        for command in &commands {
            drop(kept.apply(command));
            for view in kept.catalog.views() {
                let readers = kept.catalog.dependent_views(&[view.id]);
                let is_reader = |id| id == view.id || readers.iter().any(|reader| reader.id == id);
                prop_assert!(!view.query.sources.iter().any(|source| is_reader(source.relation)));
            }
        }
    }

    #[test]
    fn runs_of_values_are_those_of_single_steps(options in any_options(), counts in vec(1u64..9, 1..12)) {
        let mut kept = Kept::default();
        let sequence = create_sequence(&mut kept, options);
        let (min, max) = (i128::from(options.min), i128::from(options.max));
        let mut expected = std::iter::successors(Some(i128::from(options.start)), |last| {
            let next = Some(last + i128::from(options.increment)).filter(|next| (min..=max).contains(next));
            next.or(options.cycle.then_some(if options.increment > 0 { min } else { max }))
        });
        for wanted in counts {
            match kept.apply(&take(sequence, wanted)) {
                Ok(Outcome::Values { first, increment, count }) => {
                    prop_assert!((1..=wanted).contains(&count));
                    for step in 0..count {
                        let value = i128::from(first) + i128::from(step) * i128::from(increment);
                        prop_assert_eq!(Some(value), expected.next());
                    }
                }
                other => prop_assert!(matches!(other, Err(Reject::SequenceEnded(_))) && expected.next().is_none()),
            }
        }
    }
}

#[test]
fn taking_values_changes_no_definition() {
    let mut kept = Kept::default();
    let sequence = create_sequence(&mut kept, PLAIN);
    let before = kept.catalog.clone();
    kept.apply(&take(sequence, 3)).expect("it has values");
    assert!(kept.catalog.shares_definitions(&before));
    assert_eq!(
        kept.catalog.sequence_position(sequence),
        Some(SequencePosition { last_value: 3, is_called: true })
    );
}
