//! Cold chunks.

use super::*;

pub(super) const COLD: &str = "SELECT count(*) FROM timescaledb_osm.tiered_chunks";
pub(super) const TIER: &str = "SELECT tier_chunk(c) FROM show_chunks('m') c";

#[tokio::test(flavor = "multi_thread")]
async fn cold_chunks_are_read_changed_moved_and_brought_back() {
    let cluster = Cluster::start(1, 2);
    let client = cluster.connect("a1").await;
    fill(&client).await;
    assert_eq!(format_answer(&client, TIER).await, "ERROR 55000\n");
    archive(&cluster, &["start"]);
    execute(&client, "SELECT add_tiering_policy('m', move_after => interval '30 days')").await;
    wait_for_answer(&client, COLD, "3\n").await;
    let local = "SELECT sum(bytes) FROM hypertide.nodes";
    assert_eq!(format_answer(&client, local).await, "0\n");
    assert!(refusal(&cluster, &["stop"]).contains("cold chunks"));
    assert_eq!(format_answer(&client, "SELECT disable_tiering('m')").await, "ERROR 55000\n");
    cluster.verb("add-data", &[]);
    execute(&client, "SELECT set_replication_factor('m', 3)").await;
    cluster.wait_whole();
    cluster.verb("kill", &["d1"]);
    cluster.verb("kill", &["d2"]);
    assert_eq!(format_answer(&client, SUMS).await, FILLED);
    cluster.verb("start", &[]);
    cluster.wait_whole();
    assert_eq!(format_answer(&client, local).await, "0\n");
    assert_eq!(
        format_answer(&client, "INSERT INTO m VALUES ('2020-01-01Z', 0)").await,
        "ERROR 23505\n"
    );
    execute(&client, "INSERT INTO m VALUES ('2020-01-01Z', 99, 5);\nUPDATE m SET v = v + 1 WHERE id = 3;\nDELETE FROM m WHERE v = 2000").await;
    let changed = "3000|4496805|95968\n";
    assert_eq!(format_answer(&client, SUMS).await, changed);
    cluster.check_chunks();
    archive(&cluster, &["sync"]);
    let (_restored, other) = restore(&folder_of(&cluster), &["--access", "1", "--data", "1"]).await;
    execute(
        &client,
        "SELECT untier_chunk(c) FROM show_chunks('m') c;\nSELECT disable_tiering('m')",
    )
    .await;
    archive(&cluster, &["stop"]);
    fs::remove_dir_all(folder_of(&cluster)).unwrap();
    cluster.verb("stop", &[]);
    cluster.verb("start", &[]);
    for client in [cluster.connect("a1").await, other] {
        assert_eq!(format_answer(&client, SUMS).await, changed);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_object_is_an_error_for_its_readers_alone() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    fill(&client).await;
    execute(&client, "ALTER TABLE m SET (timescaledb.compress = false);\nCREATE ROLE ann").await;
    archive(&cluster, &["start"]);
    for sql in [
        TIER,
        "SELECT hypertide_archive_stop()",
        "SELECT hypertide_archive_start('/elsewhere')",
        "TABLE hypertide.archive",
    ] {
        assert_eq!(
            format_answer(&cluster.connect("a1").await, &format!("SET ROLE ann; {sql}")).await,
            "ERROR 42501\n"
        );
    }
    execute(&client, TIER).await;
    wait_for_answer(&client, COLD, "3\n").await;
    let (from, away) = (folder_of(&cluster), cluster.dir().join("away"));
    fs::rename(&from, &away).unwrap();
    cluster.verb("restart", &["d1"]);
    assert_eq!(format_answer(&client, SUMS).await, "ERROR 57P03\n");
    assert_eq!(
        format_answer(
            &client,
            "INSERT INTO m VALUES ('2021-01-01'); DELETE FROM m WHERE t > '2020-06-01' RETURNING 1"
        )
        .await,
        "1\n"
    );
    let object = files_in(&away.join("lines")).remove(0);
    let (good, object) =
        (fs::read(&object).unwrap(), Path::new(&from).join(object.strip_prefix(&away).unwrap()));
    fs::rename(&away, &from).unwrap();
    let mut changed = good.clone();
    changed[good.len() / 2] ^= 1;
    for bad in [Some(&changed[..]), Some(&good[..100]), None] {
        bad.map_or_else(|| fs::remove_file(&object), |bytes| fs::write(&object, bytes)).unwrap();
        assert_eq!(format_answer(&client, SUMS).await, "ERROR XX001\n");
    }
    fs::write(&object, good).unwrap();
    assert_eq!(format_answer(&client, SUMS).await, FILLED);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_base_is_written_again_and_cold_chunks_outlast_their_catalog() {
    let cluster = Cluster::start(1, 1);
    let client = cluster.connect("a1").await;
    fill(&client).await;
    execute(&client, "ALTER TABLE m SET (timescaledb.compress = false)").await;
    archive(&cluster, &["start"]);
    archive(&cluster, &["sync"]);
    fs::write(&files_in(&cluster.dir().join("archive/lines"))[0], "wrong").unwrap();
    execute(&client, TIER).await;
    wait_for_answer(&client, COLD, "3\n").await;
    cluster.verb("stop", &[]);
    assert!(printed(&cluster.run(&["catalog", "rebuild"]), true).contains("3 cold chunks"));
    cluster.verb("start", &[]);
    let client = cluster.connect("a1").await;
    assert_eq!(format_answer(&client, &format!("{COLD}; {SUMS}")).await, format!("3\n{FILLED}"));
    assert!(refusal(&cluster, &["start"]).contains("another cluster"));
    archive(
        &cluster,
        &["start", "--to", cluster.dir().join("second").to_str().unwrap(), "--every", "1s"],
    );
    archive(&cluster, &["sync"]);
    fs::remove_dir_all(folder_of(&cluster)).unwrap();
    cluster.verb("restart", &["d1"]);
    wait_for_answer(&client, SUMS, FILLED).await;
}
