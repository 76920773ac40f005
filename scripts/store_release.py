#!/usr/bin/env python3
"""Stores the files that a release writes as test data, in cli/tests/releases/NAME.

Runs the statements in scripts/release/ on an open and on a secured cluster, records
the answers, and kills the nodes. Needs psql. Takes about three minutes, because some
catalog rows appear only two minutes after a commit.

Each access node of a stored cluster reaches the same catalog in another way:

    a1  has a catalog file from before the first statement, and replays the whole log
    a2  installs its raft snapshot, and replays the log behind it
    a3  reads its catalog file, which is at most a second old
"""

import argparse
import hashlib
import json
import os
import shutil
import struct
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent / "release"
RELEASES = SCRIPTS.parent.parent / "cli" / "tests" / "releases"
WAIT_SECONDS_MAX = 300
# A longer answer is recorded as its number of rows, its first row and its SHA-1.
ANSWER_ROWS_MAX = 100

# Tags of the kinds of catalog row. Tokens and revoked certificates need TLS.
# No row has the tag 29.
SECURED_ROW_TAGS = {13, 14}
OPEN_ROW_TAGS = set(range(1, 34)) - SECURED_ROW_TAGS - {29}
# Raft commands, and changes inside them, that the logs must hold. SetDiskState,
# AdvanceTime and DropJoin need a fault of a disk, a clock or a transfer.
SECURED_COMMANDS = "SetFirstPassword AddToken UseToken DeleteDataNode RevokeCertificates"
OPEN_COMMANDS = """
    RegisterAccess RemoveAccess RegisterData AlterDataNode AttachDataNode DetachDataNode
    SetDraining BlockNewChunks SetHealth NodeReset Shrink Return StartJoin FinishJoin
    RemoveReplicas AcceptLoss Seal OrderCopy CancelOrder SetRebalancing
    CreateTable CreateHypertable DropTables TruncateTables SetReplicationFactor
    SetMinInSync AlterTable AddColumn DropColumn RenameColumn Rename SetDefault AddKey
    AddCheck DropKey SetNullable ChangeRelation CreateView RenameView DropViews
    CreateSequence AlterSequence DropSequences SetComment MoveSequence Take Set
    EnsureChunks DropChunks Commit Abort Progress ReserveIds CommitStaged
    SetCompression AskCompression SetChunkCompressed AddJob RemoveJob
    CreateRole AlterRole DropRole ReassignOwned
    RaiseVersion ChangeObject ChangeDimension RequireChunks AlterJob FinishJob
    ChangeLocks InScope ChangeDatabase SetSchema ChangeAccess ReplaceChunks
    Routine Redefine SetDomain Trigger EnableForeignKeys AddRoutineJob ClaimJob
    SetNowFunction
"""

# The settings of whoever runs the script must not select another cluster.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("HYPERTIDE_", "PG"))
} | {"PGTZ": "UTC", "PGCLIENTENCODING": "UTF8"}


def require(condition: bool, failure: str) -> None:
    if not condition:
        raise SystemExit(f"store_release: {failure}")


def run_program(command: list[str], **variables: str) -> str:
    """Runs a program, which must succeed, and returns its standard output."""
    done = subprocess.run(
        command,
        env=ENVIRONMENT | variables,
        capture_output=True,
        encoding="utf-8",
        timeout=WAIT_SECONDS_MAX,
        check=False,
    )
    require(done.returncode == 0, f"{' '.join(command)}\n{done.stderr}")
    return done.stdout


def wait_until(what: str, condition: Callable[[], bool], pause: float = 0.3) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(pause)


def read_with_tail(database: Path) -> bytes:
    """Returns a database, followed by its tail file without the headers of the sectors."""
    path = database.with_suffix(".tail")
    tail = path.read_bytes() if path.exists() else b""
    bodies = (tail[at + 20 : at + 512] for at in range(0, len(tail), 512))
    return database.read_bytes() + b"".join(bodies)


@dataclass(frozen=True)
class LocalCluster:
    """A cluster of the release. Statements go to a3, which never restarts."""

    binary: str
    dir: Path

    def run(self, *arguments: str, **variables: str) -> str:
        command = [self.binary, *arguments, "--dir", str(self.dir)]
        return run_program(command, **variables)

    def psql_command(self) -> list[str]:
        endpoints = json.loads((self.dir / "a3" / "endpoints.json").read_text())
        host, port = endpoints["nodes"][0]["pg"].split(":")
        server = f"host={host} port={port} user=hypertide dbname=hypertide"
        if (self.dir / "password").exists():
            server += f" password={(self.dir / 'password').read_text().strip()}"
        return ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", server]

    def query(self, statement: str) -> str:
        return run_program([*self.psql_command(), "-c", statement]).strip()

    def run_script(self, name: str) -> None:
        print(f"{self.dir.name}: {name}", flush=True)
        run_program([*self.psql_command(), "-f", str(SCRIPTS / name)])

    def count_chunks(self) -> dict[str, int]:
        status = json.loads(self.run("cluster", "status", "--format", "json"))
        return dict(status["chunks"])

    def is_whole(self) -> bool:
        chunks = self.count_chunks()
        return chunks["in_sync"] == chunks["total"] and chunks["joining"] == 0

    def has_logged(self, command: str) -> bool:
        # In MessagePack, a variant is a map of one entry, whose key is a short string.
        variant = bytes([0x81, 0xA0 + len(command)]) + command.encode()
        return variant in read_with_tail(self.dir / "a1" / "raft.redb")

    def kill_nodes(self) -> None:
        # Access nodes first, so that they do not record the others as dead.
        for endpoints in sorted(self.dir.glob("[ad][0-9]/endpoints.json")):
            self.run("cluster", "kill", endpoints.parent.name)


def copy_catalog_files(cluster: LocalCluster) -> dict[Path, bytes]:
    """Returns the present content of the catalog files of a1 and a2."""
    files = {}
    for node in ["a1", "a2"]:
        cluster.run("cluster", "kill", node)
        (path,) = (cluster.dir / node).glob("catalog.*.redb")
        files[path] = path.read_bytes()
        cluster.run("cluster", "restart", node)
    return files


def fail_nodes(cluster: LocalCluster) -> None:
    """Causes the commands that follow from failures and replacements of nodes."""
    cluster.run_script("before_failures.sql")
    cluster.run("cluster", "kill", "d1")
    cluster.query("INSERT INTO lossy VALUES (2)")
    cluster.query("INSERT INTO sealed VALUES (2)")
    # The second row of `lossy` is only on the disk that d2 loses here.
    cluster.run("cluster", "kill", "d2")
    shutil.rmtree(cluster.dir / "d2")
    cluster.run("cluster", "start")
    wait_until("a damaged chunk", lambda: cluster.count_chunks()["damaged"] > 0)
    cluster.run(
        "chunk", "accept-loss", cluster.query("SELECT show_chunks('lossy')"), "--yes"
    )
    wait_until("the repair", cluster.is_whole)
    cluster.run("cluster", "add-access")
    cluster.run("node", "remove", "a4")
    cluster.run("cluster", "add-data")
    cluster.run("node", "remove", "d4")


def copy_under_writes(cluster: LocalCluster) -> None:
    """Makes a replica join, as it does only if its chunk changes during the copy."""

    def write_row() -> bool:
        cluster.query("INSERT INTO busy VALUES (1)")
        return cluster.has_logged("FinishJoin")

    cluster.query("SELECT set_rebalancing(false, 65536)")
    cluster.query("SELECT set_replication_factor('busy', 2)")
    wait_until("a joining replica", write_row, pause=0.05)
    cluster.query("SELECT set_rebalancing(false, 50000000)")
    cluster.query("DROP TABLE busy")


def join_by_token(cluster: LocalCluster) -> None:
    """Leaves an unused token, a used one, and a revoked certificate."""
    cluster.run("token", "create")
    cluster.run("cert", "revoke", "--of-role", "hypertide")
    token = cluster.run("token", "create").strip()
    command = [cluster.binary, "data", "--name", "guest", "--join", token]
    command += ["--rpc", "127.0.0.1:0", "--http", "127.0.0.1:0"]
    command += ["--dir", str(cluster.dir / "guest.removed")]
    listed = "SELECT node_name FROM timescaledb_information.data_nodes"
    with subprocess.Popen(command, env=ENVIRONMENT) as guest:
        try:
            wait_until("the new data node", lambda: "guest" in cluster.query(listed))
            cluster.query("SELECT delete_data_node('guest')")
        finally:
            guest.kill()


def read_row_tags(node: Path) -> set[int]:
    """Returns the tags of the catalog rows in the raft snapshots of an access node."""
    tags = set()
    for path in node.glob("snap-*.snap"):
        try:
            snapshot = path.read_bytes()
        except FileNotFoundError:
            continue  # The node has replaced it by a newer one.
        metadata_bytes, rows = struct.unpack_from("<IQ", snapshot, 12)
        at = 56 + metadata_bytes
        for _ in range(rows):
            key_bytes, value_bytes, tag = struct.unpack_from("<IIB", snapshot, at)
            tags.add(tag)
            at += 8 + key_bytes + value_bytes
    return tags


def take_raft_snapshot(cluster: LocalCluster, tags: set[int]) -> None:
    """Lets a2 write raft snapshots until one has these kinds of row."""

    def extend_log() -> bool:
        cluster.query("SELECT setval('ticket', 500)")
        return tags <= read_row_tags(cluster.dir / "a2")

    config = cluster.dir.with_suffix(".toml")
    config.write_text("snapshot-entries = 10\n")
    cluster.run("cluster", "restart", "a2", HYPERTIDE_CONFIG=str(config))
    wait_until("a raft snapshot with every kind of row", extend_log, pause=1)
    cluster.run("cluster", "restart", "a2")


def list_chunk_files(cluster: LocalCluster, condition: str) -> list[Path]:
    """Returns the files of the chunks of table `m` that meet the condition."""
    numbers = cluster.query(
        "SELECT chunk_id FROM timescaledb_information.chunks "
        f"WHERE hypertable_name = 'm' AND {condition}"
    ).split()
    require(bool(numbers), f"table m has no chunk with {condition}")
    return [
        path for path in cluster.dir.glob("d?/chunks/*.redb") if path.stem in numbers
    ]


def record_answers(cluster: LocalCluster, script: str) -> dict[str, str]:
    """Runs each line of a script. A line that must fail ends in `-- SQLSTATE`."""
    answers = {}
    for line in (SCRIPTS / script).read_text(encoding="utf-8").splitlines():
        if not line or line.startswith("--"):
            continue
        statement, _, state = line.partition(" -- ")
        command = [*cluster.psql_command(), "-c", statement]
        if state:
            command += ["-v", "ON_ERROR_STOP=0", "-c", r"\echo ERROR :SQLSTATE"]
        answer = run_program(command)
        require(not state or answer == f"ERROR {state}\n", f"{line}: {answer}")
        rows = answer.splitlines()
        if len(rows) > ANSWER_ROWS_MAX:
            digest = hashlib.sha1(answer.encode()).hexdigest()
            answer = f"{len(rows)} rows, {rows[0]} ... {digest}"
        answers[statement] = answer
    return answers


@contextmanager
def open_transaction(cluster: LocalCluster, statement: str) -> Iterator[None]:
    """Runs a statement with one result row in a transaction that never commits."""
    pipe = subprocess.PIPE
    command = cluster.psql_command()
    with subprocess.Popen(command, env=ENVIRONMENT, stdin=pipe, stdout=pipe) as psql:
        assert psql.stdin and psql.stdout
        psql.stdin.write(b"BEGIN ISOLATION LEVEL REPEATABLE READ;\n")
        psql.stdin.write(f"{statement};\n".encode())
        psql.stdin.flush()
        require(bool(psql.stdout.readline()), f"{statement} failed")
        yield


def has_flushed_deletes(cluster: LocalCluster) -> bool:
    """Returns true if the files of a compressed and a plain chunk have tombstones."""
    # The bounds of the named rows, `time IN (...)`, in MessagePack.
    bounds = b"\xa4time\x81\xa2In"
    return all(
        any(bounds in path.read_bytes() for path in list_chunk_files(cluster, state))
        for state in ["is_compressed", "NOT is_compressed"]
    )


def fill_cluster(cluster: LocalCluster, secured: bool) -> None:
    (join_by_token if secured else fail_nodes)(cluster)
    cluster.run_script("tables.sql")
    if not secured:
        copy_under_writes(cluster)
        cluster.run_script("commands.sql")
        cluster.run_script("objects.sql")
        cluster.run_script("routines.sql")


def finish_cluster(cluster: LocalCluster, secured: bool) -> dict[str, str]:
    """Writes the last changes, kills the nodes, and returns their last answers."""
    cluster.run_script("deletes.sql")
    # A temporary schema and a lock have their rows only while their session lasts.
    holder = "CREATE TEMP TABLE t (a int); COMMIT; SELECT pg_try_advisory_lock(7)"
    with open_transaction(cluster, holder):
        take_raft_snapshot(cluster, SECURED_ROW_TAGS if secured else OPEN_ROW_TAGS)
    wait_until("the flush", lambda: has_flushed_deletes(cluster), pause=2)
    wait_until("all replicas", cluster.is_whole)
    cluster.run_script("journal.sql")
    answers = record_answers(cluster, "tables.queries")
    if not secured:
        answers |= record_answers(cluster, "commands.queries")
        answers |= record_answers(cluster, "objects.queries")
        answers |= record_answers(cluster, "routines.queries")
        cluster.run("backup", "create", "--to", str(cluster.dir / "backup"))
    newest = list_chunk_files(cluster, "range_start > '2024-01-20'")
    require(not newest, "the last rows have left the journal")
    require(has_flushed_deletes(cluster), "the data nodes have purged the deletes")
    pending = "INSERT INTO m VALUES ('2024-01-03', 'pending'); SELECT count(*) FROM m"
    with open_transaction(cluster, pending):
        cluster.kill_nodes()
    return answers


def check_files(cluster: LocalCluster, secured: bool) -> None:
    """Checks that the killed cluster has every command, every row and a tombstone."""
    folder = cluster.dir
    commands = (SECURED_COMMANDS if secured else OPEN_COMMANDS).split()
    missing = [command for command in commands if not cluster.has_logged(command)]
    require(not missing, f"the log lacks the commands {missing}")
    require(not read_row_tags(folder / "a1"), "a1 has a raft snapshot")
    tags = (SECURED_ROW_TAGS if secured else OPEN_ROW_TAGS) - read_row_tags(
        folder / "a2"
    )
    require(not tags, f"the raft snapshot lacks the rows with the tags {tags}")
    journals = [read_with_tail(path) for path in folder.glob("d?/journal.redb")]
    require(any(b"HTdl" in journal for journal in journals), "no journal has a delete")


def pack_cluster(folder: Path, archive: Path) -> None:
    """Archives a cluster without logs, and without paths or users of this machine."""

    def select_entry(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        path = Path(entry.name)
        # Of a removed node, the tests need only the address.
        removed = ".removed" in str(path.parent) and path.name != "endpoints.json"
        if removed or path.name in ("log", "spill"):
            return None
        if entry.isfile():
            content = (folder / path).read_bytes()
            require(bytes(folder.parent) not in content, f"{path} names its directory")
        entry.uid = entry.gid = entry.mtime = 0
        entry.uname = entry.gname = ""
        return entry

    for path in folder.rglob("endpoints.json"):
        path.write_text(path.read_text().replace(str(folder), "@CLUSTER@"))
    with tarfile.open(archive, "w:xz") as tar:
        tar.add(folder, ".", filter=select_entry)


def store_cluster(cluster: LocalCluster, secured: bool, target: Path) -> None:
    options = ["--data", "1", "--secure"] if secured else ["--data", "3"]
    try:
        cluster.run("cluster", "start", "--access", "3", "--base-port", "0", *options)
        early_catalogs = copy_catalog_files(cluster)
        fill_cluster(cluster, secured)
        # An exported snapshot keeps the data nodes from purging later deletes.
        with open_transaction(cluster, "SELECT pg_export_snapshot()"):
            answers = finish_cluster(cluster, secured)
    except SystemExit:
        for log in sorted(cluster.dir.glob("*/log")):
            print(*log.read_text().splitlines()[-10:], sep="\n")
        raise
    finally:
        if (cluster.dir / "endpoints.json").exists():
            cluster.run("cluster", "stop")
    # A crash can leave a catalog file behind the log and behind the raft snapshot.
    for path, content in early_catalogs.items():
        require(path.exists(), f"the node has replaced {path}")
        path.write_bytes(content)
    check_files(cluster, secured)
    pack_cluster(cluster.dir, target / f"{cluster.dir.name}.tar.xz")
    text = json.dumps(answers, indent=1, ensure_ascii=False) + "\n"
    (target / f"{cluster.dir.name}.answers.json").write_text(text, encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("binary", type=Path, help="the program of the release")
    parser.add_argument("name", help="name of the release, such as its commit")
    arguments = parser.parse_args()
    binary = str(arguments.binary.resolve())
    target = RELEASES / arguments.name
    require(shutil.which(binary) is not None, f"{binary} is not a program")
    require(not target.exists(), f"{target} exists, and a stored release never changes")
    with tempfile.TemporaryDirectory() as temporary:
        scratch = Path(temporary).resolve()
        draft = scratch / "draft"
        draft.mkdir()
        with ThreadPoolExecutor() as pool:
            secured = LocalCluster(binary, scratch / "secured")
            storing = pool.submit(store_cluster, secured, True, draft)
            store_cluster(LocalCluster(binary, scratch / "open"), False, draft)
            storing.result()
        shutil.copytree(draft, target)
    print(f"stored {target}")


if __name__ == "__main__":
    main()
