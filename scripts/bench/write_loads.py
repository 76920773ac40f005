"""Small writes. Each load gets an empty server, verifies the rows that it wrote, and returns its rate."""

import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from pgbench import PgbenchScript
from servers import RunningServer

START = datetime(2026, 1, 1, tzinfo=UTC)
SERIES = 100
COLUMNS = "dev text NOT NULL, a float8, b float8, c float8"
SERIAL_COLUMNS = f"{COLUMNS}, id bigserial, CHECK (a >= 0)"
INSERT = "INSERT INTO m (time, dev, a, b, c) VALUES "
# The series are texts of digits, since the random values of pgbench are numbers.
SINGLE_ROW = f"\\set dev random(1, {SERIES})\n{INSERT}(now(), :dev, 0.5, 0, 1.25)"
TRANSACTION_ROWS = 1000
BATCH_ROWS = 500
UPSERT_ROWS = 200


@dataclass(frozen=True)
class LoadSize:
    seconds: int
    many_series: int


def create_table(server: RunningServer, columns: str, rows: str = "", *, has_key: bool = False) -> None:
    """Creates the table `m`, with `rows` in the text format of COPY."""
    key = ", PRIMARY KEY (dev, time)" if has_key else ""
    server.execute(f"CREATE TABLE m (time timestamptz NOT NULL, {columns}{key})")
    if server.is_hypertide:
        server.execute("SELECT create_distributed_hypertable('m', 'time', 'dev', replication_factor => 2)")
    if rows:
        with server.connection.cursor().copy("COPY m FROM STDIN") as copy:
            copy.write(rows)
    if not server.is_hypertide:
        # Descending indexes would be slower to append to.
        server.execute("CREATE INDEX ON m (time)")
        if not has_key:
            server.execute("CREATE INDEX ON m (dev, time)")
        if rows:
            server.execute("VACUUM ANALYZE m")


def expect_rows(server: RunningServer, rows: int, *, serial: bool = False) -> None:
    server.expect("SELECT count(*), sum(a + b + c) FROM m", (rows, rows * 1.75))
    if serial:
        server.expect("SELECT count(DISTINCT id) FROM m", (rows,))


def insert_single_rows(server: RunningServer, size: LoadSize, *, clients: int, serial: bool = False) -> float:
    create_table(server, SERIAL_COLUMNS if serial else COLUMNS)
    script = PgbenchScript(SINGLE_ROW, clients, "prepared")
    before = script.warm_up(server)
    result = script.run(server, size.seconds)
    expect_rows(server, before + result.statements, serial=serial)
    return result.rate


def execute_many(server: RunningServer, size: LoadSize, *, serial: bool = False) -> float:
    def insert(first: int, count: int) -> float:
        rows = [(START + timedelta(milliseconds=n), f"h{n % SERIES}", 0.5, 0.0, 1.25) for n in range(first, first + count)]
        began = time.perf_counter()
        with server.connection.transaction():
            server.connection.cursor().executemany(INSERT + "(%s, %s, %s, %s, %s)", rows)
        return time.perf_counter() - began

    create_table(server, SERIAL_COLUMNS if serial else COLUMNS)
    insert(0, SERIES)
    timed_rows = 0
    seconds = 0.0
    while seconds < size.seconds:
        seconds += insert(SERIES + timed_rows, TRANSACTION_ROWS)
        timed_rows += TRANSACTION_ROWS
    expect_rows(server, SERIES + timed_rows, serial=serial)
    return timed_rows / seconds


def insert_batches(server: RunningServer, size: LoadSize) -> float:
    create_table(server, COLUMNS)
    # The first row gives each statement another text.
    rows = ["(now(), 'h0', 0.5, -:n, :next.25)"]
    rows += [f"(now(), 'h{dev}', 0.5, 0, 1.25)" for dev in range(1, BATCH_ROWS)]
    script = PgbenchScript(f"\\set next :n + 1\n{INSERT}{', '.join(rows)}", 4, "simple")
    before = script.warm_up(server)
    result = script.run(server, size.seconds)
    expect_rows(server, (before + result.statements) * BATCH_ROWS)
    return result.rate


def upsert_batches(server: RunningServer, size: LoadSize, *, updates: bool, ordered: bool = False, selected: bool = False) -> float:
    """Writes all series at a new time in each statement. Only the first one of each client conflicts, with the warm-up."""
    create_table(server, "dev int NOT NULL, a float8", has_key=True)
    # Only two fields of the time vary, since each costs pgbench time. They keep their numbers of digits.
    tick = ":n" if ordered else "permute(:n, 14 * 900000, 1)"
    clock = f"\\set tick {tick}\n\\set hour 10 + :tick / 900000\n\\set us 100000 + :tick % 900000\n"
    # Times ascend only for each client, so in order each has its own series.
    last_digit = ":client_id" if ordered else ""
    stamp = f"'{START:%F} :hour:00:00.:us+00'"
    rows = "VALUES " + ", ".join(f"({stamp}, {dev}{last_digit}, :timed)" for dev in range(1, UPSERT_ROWS + 1))
    if selected:
        rows = f"SELECT timestamptz {stamp}, dev, :timed FROM generate_series(1, {UPSERT_ROWS}) dev"
    action = "UPDATE SET a = excluded.a" if updates else "NOTHING"
    script = PgbenchScript(f"{clock}INSERT INTO m {rows} ON CONFLICT (time, dev) DO {action}", 4, "simple")
    conflicts = script.warm_up(server)
    result = script.run(server, size.seconds)
    written = result.statements if updates else result.statements - conflicts
    server.expect("SELECT count(*), sum(a) FROM m", (result.statements * UPSERT_ROWS, written * UPSERT_ROWS))
    return result.rate
