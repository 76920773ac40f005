//! Scans beside transactions whose decisions have not reached the data node.

use super::cluster::Cluster;

#[test]
fn a_scan_sees_commits_whose_decisions_wait_and_no_pending_rows() {
    let cluster = Cluster::start(1);
    let mut reader = cluster.session();
    let mut writer = cluster.session();
    let count = "SELECT count(*) FROM t WHERE n > 0";
    for sql in ["CREATE TABLE t (n int)", "BEGIN", "INSERT INTO t VALUES (1)"] {
        cluster.run(&mut writer, sql);
    }
    // Reading its row sends it to the data node.
    assert_eq!(cluster.run(&mut writer, count), "count\n1\nSELECT 1\n");
    assert_eq!(cluster.run(&mut reader, count), "count\n0\nSELECT 1\n");
    cluster.run(&mut writer, "COMMIT");
    for _ in 0..8 {
        cluster.run(&mut writer, "INSERT INTO t VALUES (2)");
    }
    assert_eq!(cluster.run(&mut reader, count), "count\n9\nSELECT 1\n");
}
