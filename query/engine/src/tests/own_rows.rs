//! The rows that a transaction has written, as its own statements see them.

use arrow::array::RecordBatch;
use hypertide_runtime::Error;
use hypertide_sql::parser::one_statement;

use crate::{
    session::{Frame, plan_query::plan_query},
    tests::cluster::Cluster,
};

fn rows(cluster: &Cluster, frame: &Frame) -> usize {
    let reading = async {
        let plan = plan_query(frame, &one_statement("SELECT time FROM h")?, &[]).await?;
        let batches = plan.collect(&frame.ctx).await?;
        Ok::<_, Error>(batches.iter().map(RecordBatch::num_rows).sum())
    };
    cluster.block_on(reading).unwrap()
}

#[test]
fn a_statement_sees_its_transaction_as_it_was_when_the_statement_began() {
    let cluster = Cluster::start(1);
    let mut session = cluster.session();
    for sql in [
        "CREATE TABLE h (time timestamptz NOT NULL)",
        "SELECT create_distributed_hypertable('h', 'time')",
        "BEGIN",
        "INSERT INTO h VALUES ('2024-01-01')",
    ] {
        let answer = cluster.run(&mut session, sql);
        assert!(!answer.contains("ERROR"), "{answer}");
    }
    let frame = cluster.block_on(session.frame()).unwrap();
    cluster.run(&mut session, "INSERT INTO h VALUES ('2024-01-01'), ('2024-03-01')");
    assert_eq!(rows(&cluster, &frame), 1);
    let mut written = frame.clone();
    let writer = session.block.writer_mut().unwrap();
    cluster.block_on(writer.flush_for_reading(frame.deadline)).unwrap();
    let own = writer.written();
    written.ctx = frame.ctx.with_written_rows(own, session.engine.catalog.image());
    assert_eq!(rows(&cluster, &written), 3, "a check of unique keys sees them all");
    cluster.run(&mut session, "DELETE FROM h WHERE time = '2024-01-01'");
    assert_eq!(rows(&cluster, &frame), 1, "a later delete does not count either");
    let frame = cluster.block_on(session.frame()).unwrap();
    assert_eq!(rows(&cluster, &frame), 1);
}
