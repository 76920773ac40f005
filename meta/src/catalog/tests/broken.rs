//! Violates each invariant once, because a check that was never seen failing proves nothing.

use hypertide_proto::{
    decision::Fate,
    ids::{
        AccessId, Boot, CertificateId, ChunkId, Csn, DiskId, Epoch, Generation, NodeId, TableId,
        TxnId, WriteId,
    },
    schema::{Column, ColumnType, TableSchema},
    time::TimeRange,
};

use super::{Kept, roles::verifier};
use crate::catalog::{
    Catalog, Changes, Chunk, Command, CommitPart, CommitRecord, HypertableSpec, Joiner, Role,
    RoleId, SUPERUSER, TableKind, apply::Step, index::Index,
};

/// Builds a valid catalog with two nodes, a hypertable `t1` with chunks `c1` and `c2`, and one commit with a write id
/// in each chunk.
fn whole() -> Catalog {
    let mut kept = Kept::default();
    let (at, id) = (|| "host:1".to_owned(), AccessId(1));
    let access = Command::RegisterAccess { id, rpc: at(), pg: at(), flight: at(), http: at() };
    let data = |disk| Command::RegisterData {
        rid: None,
        name: String::new(),
        disk: DiskId([disk; 16]),
        rpc: at(),
        http: at(),
        certificate: Some(CertificateId([disk; 16])),
        zone: None,
    };
    let time = Column::new("time", ColumnType::BigInt);
    let create = Command::CreateTable {
        schema: "public".to_owned(),
        name: "t".to_owned(),
        owner: "ann".to_owned(),
        columns: TableSchema::of(vec![time]),
        if_not_exists: false,
    };
    let spec = HypertableSpec {
        distributed: true,
        time_column: "time".to_owned(),
        interval: 10,
        space: None,
        replication_factor: 2,
        data_nodes: None,
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: false,
    };
    let table = TableId(1);
    let cut = Command::CreateHypertable { table, spec, if_not_exists: false };
    let chunks = Command::EnsureChunks { table, points: vec![vec![0], vec![10]] };
    for command in [access, data(1), data(2), create, cut, chunks] {
        kept.apply(&command).unwrap();
    }
    for number in 1..3 {
        let chunk = kept.catalog.chunk(ChunkId(number)).unwrap();
        let (acks, epoch) = (chunk.in_sync.clone(), Epoch(0));
        let part = CommitPart {
            chunk: chunk.id,
            epoch,
            acks,
            hash: 1,
            rows: 1,
            table_version: 2,
            keyed: false,
        };
        let txn = TxnId { access: AccessId(1), boot: Boot(1), seq: number };
        let write = Some((WriteId([number as u8; 16]), 1));
        kept.apply(&Command::Commit(CommitRecord::new(txn, write, vec![part]))).unwrap();
    }
    kept.catalog
}

/// Damages a valid catalog, rebuilds its index, and asserts which invariant the check reports.
fn assert_broken(rule: &str, harm: impl FnOnce(&mut Catalog)) {
    let mut catalog = whole();
    harm(&mut catalog);
    catalog.index = Index::of(&catalog);
    assert_eq!(catalog.check().map_err(|broken| broken.rule), Err(rule));
}

fn assert_broken_chunk(rule: &str, harm: impl FnOnce(&mut Chunk)) {
    assert_broken(rule, |catalog| harm(catalog.chunks.get_mut(&ChunkId(2)).unwrap()));
}

#[test]
fn tables_that_break_a_rule_are_found() {
    let rule = "a table has valid columns and dimensions";
    let table = |harm: fn(&mut crate::catalog::Hypertable)| {
        assert_broken(rule, |catalog| {
            let table = catalog.tables.get_mut(&TableId(1)).unwrap();
            let TableKind::Hypertable(made) = &mut table.kind else { panic!("a hypertable") };
            harm(made);
        });
    };
    table(|made| made.dimensions.clear());
    table(|made| made.dimensions.extend(made.dimensions.clone()));
    table(|made| made.dimensions[0].column = "gone".to_owned());
    table(|made| made.replication_factor = 0);
    table(|made| made.min_in_sync = 0);
    table(|made| made.data_nodes.push(NodeId(9)));
    table(|made| made.data_nodes.reverse());
    assert_broken(rule, |catalog| {
        catalog.tables.get_mut(&TableId(1)).unwrap().columns.columns[0].nullable = true;
    });
}

#[test]
fn chunks_that_break_a_rule_are_found() {
    let rule = "a chunk has valid slices and distinct members";
    assert_broken_chunk(rule, |chunk| chunk.table = TableId(9));
    assert_broken_chunk(rule, |chunk| chunk.slices.clear());
    assert_broken_chunk(rule, |chunk| chunk.in_sync.clear());
    assert_broken_chunk(rule, |chunk| {
        chunk.joining.push(Joiner { rid: chunk.in_sync[0], csn: Csn(0), chain: 0 })
    });
    assert_broken_chunk(rule, |chunk| chunk.in_sync[0].node = NodeId(9));
    assert_broken_chunk(rule, |chunk| chunk.last_csn = Csn(0));
    let boxes = "boxes do not overlap";
    assert_broken_chunk(boxes, |chunk| chunk.slices = vec![TimeRange::new(5, 15).unwrap()]);
    assert_broken_chunk(boxes, |chunk| {
        // A later generation of the same box, while the earlier one is still open.
        chunk.slices = vec![TimeRange::new(0, 10).unwrap()];
        chunk.generation = Generation(2);
    });
    assert_broken_chunk("names are unique", |chunk| {
        chunk.name = "_dist_hyper_1_1_chunk".to_owned()
    });
}

#[test]
fn nodes_and_ids_that_break_a_rule_are_found() {
    let alone = "names and disks of data nodes are unique";
    let node = |catalog: &mut Catalog| catalog.data_nodes.get_mut(&NodeId(2)).cloned().unwrap();
    assert_broken(alone, |catalog| {
        let (id, mut two) = (NodeId(2), node(catalog));
        two.disk = DiskId([1; 16]);
        catalog.data_nodes.insert(id, two);
    });
    let given = "ids do not exceed the last assigned one";
    assert_broken(given, |catalog| catalog.counters.chunk = ChunkId(1));
    assert_broken(given, |catalog| catalog.counters.table = TableId(0));
    assert_broken(given, |catalog| catalog.counters.node = NodeId(1));
    assert_broken(given, |catalog| catalog.counters.dimension = Default::default());
}

#[test]
fn roles_and_certificates_that_break_a_rule_are_found() {
    let rule = "roles have unique names, and the first superuser stays one";
    let role = |name: &str, id: u32| {
        let mut kept = Kept::default();
        let name = name.to_owned();
        kept.apply(&Command::CreateRole { name: name.clone(), changes: Vec::new() }).unwrap();
        Role { id: RoleId(id), ..kept.catalog.role(&name).unwrap() }
    };
    let harm = |id: u32, role: Role| {
        assert_broken(rule, |catalog| drop(catalog.roles.insert(RoleId(id), role)));
    };
    harm(16_384, role("ann", 16_384));
    harm(10, role("ann", 10));
    let superuser = || whole().role(SUPERUSER).unwrap();
    harm(10, Role { login: false, ..superuser() });
    harm(10, Role { password: Some(verifier("x")), ..superuser() });
    assert_broken(rule, |catalog| {
        catalog.counters.role = RoleId(16_385);
        for id in [16_384, 16_385] {
            catalog.roles.insert(RoleId(id), role("ann", id));
        }
    });
    let rule = "data nodes have certificates of their own that are not revoked";
    assert_broken(rule, |catalog| {
        catalog.revoked.insert(CertificateId([1; 16]), 1);
    });
    assert_broken(rule, |catalog| {
        let node = catalog.data_nodes.get_mut(&NodeId(2)).unwrap();
        node.certificate = Some(CertificateId([1; 16]));
    });
}

#[test]
fn the_write_ids_of_a_group_may_share_a_commit() {
    let mut catalog = whole();
    catalog.writes.get_mut(&WriteId([2; 16])).unwrap().csn = Csn(7);
    assert_eq!(catalog.check(), Ok(()));
}

#[test]
fn transactions_that_break_a_rule_are_found() {
    let rule = "decisions agree with chunks";
    let second = TxnId { access: AccessId(1), boot: Boot(1), seq: 2 };
    let harm = |harm: fn(&mut Csn, &mut Csn)| {
        assert_broken(rule, |catalog| {
            let decided = catalog.decided.get_mut(&second).unwrap();
            let Fate::Committed { csn, links } = &mut decided.fate else { panic!("committed") };
            harm(csn, &mut links[0].prev);
        });
    };
    harm(|csn, _| *csn = Csn(7));
    harm(|csn, _| *csn = Csn(99));
    harm(|csn, prev| *prev = *csn);
    assert_broken(rule, |catalog| {
        catalog.tails.entry(ChunkId(2)).or_default().floor = Csn(99);
    });
    let runs = "runs of ended transactions are maximal and of living boots";
    let run = |ended: &[(u64, u64, u64)]| {
        assert_broken(runs, |catalog| {
            for (boot, first, last) in ended {
                catalog.ended.insert((AccessId(1), Boot(*boot), *first), *last);
            }
        });
    };
    run(&[(2, 1, 2)]);
    run(&[(1, 5, 4)]);
    run(&[(1, 5, 6), (1, 7, 7)]);
}

#[test]
fn an_index_that_lags_is_found() {
    let mut catalog = whole();
    catalog.chunks.remove(&ChunkId(2));
    let broken = catalog.check().unwrap_err();
    assert_eq!(broken.rule, "the index follows from the rows");
    assert_eq!(whole().check(), Ok(()));
}

/// The check that debug builds run after each command finds damage in the changed rows.
#[test]
fn touched_rows_are_checked() {
    let mut catalog = whole();
    let mut chunk = catalog.chunk(ChunkId(1)).unwrap().clone();
    chunk.in_sync.clear();
    let mut step =
        Step { csn: Csn(0), at_ms: 0, clock_ms: 0, wall_ms: 0, changes: Changes::default() };
    catalog.put_chunk(chunk, &mut step);
    assert!(catalog.check_touched(&step.changes).is_err());
    assert_eq!(catalog.check_touched(&Changes::default()), Ok(()));
}
