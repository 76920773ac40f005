//! The cluster version in the catalog, and rows of newer programs.

use hypertide_proto::{
    ids::{JobId, TableId, TxnId, WriteId},
    schema::TableSchema,
    version::ClusterVersion,
};
use serde_json::{Value, json};

use super::Kept;
use crate::{
    catalog::{
        Catalog, Command, CommitRecord, Job, JobHistory, MemberWrite, Policy, RowKey, Schedule,
        Span, TableChange, Write,
    },
    encoding::{decode, encode, is_from_newer_program},
};

fn raise(to: u32) -> Command {
    Command::RaiseVersion { to: ClusterVersion(to) }
}

fn stored_counters(catalog: &Catalog) -> Value {
    decode(&catalog.row(&RowKey::Counters).expect("every catalog has it")).expect("it is a map")
}

#[test]
fn the_version_rises_one_step_at_a_time_and_never_falls() {
    let mut kept = Kept::default();
    assert_eq!(stored_counters(&kept.catalog).get("cluster_version"), None);
    kept.apply(&raise(2)).expect_err("it skips a version");
    for (to, expected) in [(1, 1), (1, 1), (2, 2), (1, 2)] {
        kept.apply(&raise(to)).expect("it is the next or an earlier one");
        assert_eq!(kept.catalog.cluster_version(), ClusterVersion(expected));
    }
    let rebuilt = Catalog::from_definitions(&kept.catalog.definitions()).expect("they are whole");
    assert_eq!(rebuilt.cluster_version(), ClusterVersion(2));
}

#[test]
fn catalogs_of_both_unversioned_releases_are_equal_when_they_are_first_compared() {
    let mut one = Kept::default();
    let create = Command::CreateTable {
        schema: "public".to_owned(),
        name: "t".to_owned(),
        owner: "ann".to_owned(),
        columns: TableSchema::default(),
        if_not_exists: false,
    };
    one.apply(&create).expect("a new name");
    let changes = vec![TableChange::Rename { to: "u".to_owned() }];
    one.apply(&Command::AlterTable { table: TableId(1), changes }).expect("a new name");
    let mut other = one.clone();
    other.catalog.tables[&TableId(1)].oldest += 1;
    other.rows = other.catalog.rows().collect();
    assert_ne!(one.catalog.hash_rows(), other.catalog.hash_rows());
    for kept in [&mut one, &mut other] {
        kept.apply(&raise(1)).expect("it is the next");
    }
    assert_eq!(one.catalog.hash_rows(), other.catalog.hash_rows());
}

#[test]
fn rows_of_a_newer_program_are_refused_and_not_taken_for_corrupt() {
    let refusal = |key: Vec<u8>, value: Vec<u8>| {
        Catalog::from_rows([(key, value)]).expect_err("it is refused")
    };
    let mut counters = stored_counters(&Catalog::default());
    counters["shards"] = json!(4);
    let field = refusal(RowKey::Counters.to_bytes(), encode(&counters).expect("it is plain"));
    assert!(is_from_newer_program(&field) && field.to_string().contains("`shards`"), "{field}");
    assert!(is_from_newer_program(&refusal(vec![200, 1], Vec::new())));
    assert!(!is_from_newer_program(&refusal(RowKey::Counters.to_bytes(), vec![0x8f])));
}

#[test]
fn the_hash_covers_the_failure_of_a_job_but_not_its_wording() {
    let hash = |error: Option<&str>| {
        let job = Job {
            id: JobId(1),
            table: Some(TableId(1)),
            call: None,
            claim: None,
            owner: "ann".to_owned(),
            policy: Some(Policy::Retention { drop_after: Span { months: 1, days: 0, micros: 0 } }),
            schedule: Schedule::new(1, None),
            next_ms: 0,
            last_ms: None,
            last_success_ms: None,
            error: error.map(str::to_owned),
            runs: (1, 1),
            history: JobHistory::default(),
        };
        Catalog { jobs: imbl::OrdMap::unit(job.id, job), ..Catalog::default() }.hash_rows()
    };
    assert_eq!(hash(Some("not enabled")), hash(Some("disabled")));
    assert_ne!(hash(Some("not enabled")), hash(None));
}

#[test]
fn columns_of_newer_types_need_their_version() {
    use hypertide_proto::schema::{Column, ColumnType};
    for (name, since) in [("inet", 0), ("uddsketch", 3), ("candlestick[]", 3), ("interval(3)", 7)] {
        let column = Column::new("c", ColumnType::Catalog(name.parse().expect("it is a type")));
        let create = Command::CreateTable {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            owner: "ann".to_owned(),
            columns: TableSchema { columns: vec![column.clone()], ..TableSchema::default() },
            if_not_exists: false,
        };
        let changes = vec![TableChange::SetType {
            column: column.name.clone(),
            column_type: column.column_type,
            views: Vec::new(),
        }];
        let retype = Command::AlterTable { table: TableId(1), changes };
        assert_eq!(retype.properties().since, ClusterVersion(u32::max(since, 6)), "{name}");
        let changes = vec![TableChange::AddColumn { column, if_not_exists: false }];
        for command in [create, Command::AlterTable { table: TableId(1), changes }] {
            assert_eq!(command.properties().since, ClusterVersion(since), "{name}");
        }
    }
}

#[test]
fn only_a_write_id_with_row_counts_needs_their_version() {
    let older = json!({ "csn": 5, "rows": 3, "hash": 7, "at_ms": 9 });
    let mut write: Write = serde_json::from_value(older.clone()).expect("it is still read");
    assert_eq!((write.first_count(), json!(write)), (3, older));
    write.counts.push(1);
    assert_eq!(write.first_count(), 1);

    let (id, counts) = (WriteId([1; 16]), write.counts);
    let plain = CommitRecord::new(TxnId::default(), Some((id, 7)), Vec::new());
    let member_writes = vec![MemberWrite { id, hash: 7, rows: 3, counts: counts.clone() }];
    let since = |record| Command::Commit(record).properties().since;
    assert_eq!(since(plain.clone()), ClusterVersion::UNVERSIONED);
    for record in
        [CommitRecord { counts, ..plain.clone() }, CommitRecord { member_writes, ..plain }]
    {
        assert_eq!(since(record), ClusterVersion::REPORTED_COUNTS);
    }
}

#[test]
fn an_owner_from_before_the_upgrade_gets_its_rights_only_when_it_is_named_again() {
    let ann = || "ann".to_owned();
    let acting_owner = |catalog: &Catalog| {
        catalog.relation_access(catalog.relation(TableId(1)).unwrap()).owner.into_owned()
    };
    let mut kept = Kept::default();
    kept.apply(&Command::CreateRole { name: ann(), changes: Vec::new() }).unwrap();
    kept.apply(&Command::CreateTable {
        schema: "public".to_owned(),
        name: "t".to_owned(),
        owner: ann(),
        columns: TableSchema::default(),
        if_not_exists: false,
    })
    .unwrap();
    for version in 1..=ClusterVersion::DATABASES.0 {
        kept.apply(&raise(version)).unwrap();
        assert_eq!(acting_owner(&kept.catalog), "hypertide");
    }
    assert_eq!(
        acting_owner(&Catalog::from_definitions(&kept.catalog.definitions()).unwrap()),
        "hypertide"
    );
    kept.apply(&Command::ReassignOwned { from: vec![ann()], to: ann() }).unwrap();
    assert_eq!(acting_owner(&kept.catalog), "ann");
}
