"""Reads of fresh rows. Each load gets an empty server, verifies answers after the measured time, and returns its rate."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from pgbench import PgbenchScript
from servers import RunningServer
from write_loads import SERIES, START, LoadSize, create_table

PANEL_MINUTES = 360
ROWS_PER_MINUTE = 6
# A value is the sum of its series, its minute and its position in that minute; this is the mean of the positions.
POSITION_MEAN = (ROWS_PER_MINUTE - 1) / 2
PANEL_VARIABLES = f"\\set dev random(0, {SERIES - 1})\n\\set s random(10, 59)\n\\set ms random(100, 999)\n"
LAST_TIME = START + timedelta(minutes=1)
LAST_ROW = "SELECT * FROM m WHERE dev = {} ORDER BY time DESC LIMIT 1"


def fill_panel_table(server: RunningServer) -> None:
    lines: list[str] = []
    for step in range(PANEL_MINUTES * ROWS_PER_MINUTE):
        stamp = str(START + timedelta(minutes=1) * step / ROWS_PER_MINUTE)
        lines += (f"{stamp}\th{dev}\t{dev + sum(divmod(step, ROWS_PER_MINUTE))}\n" for dev in range(SERIES))
    create_table(server, "dev text NOT NULL, a float8", "".join(lines))


def panel_query(server: RunningServer, dev: str, past_hour: str, *, computed: bool = False) -> str:
    """Returns the query of a panel whose three hours reach beyond the newest row by `past_hour`, in minutes and seconds."""
    bucket = "time_bucket('1 minute', time)" if server.is_hypertide else "date_bin('1 minute', time, '2000-01-01')"
    end = f"'{START:%F}T06:{past_hour}+00'"
    series = f"'h' || {dev}" if computed else f"'h{dev}'"
    start = f"timestamptz {end} - interval '3 hours'" if computed else f"'{START:%F}T03:{past_hour}+00'"
    return f"SELECT {bucket} AS minute, avg(a) FROM m WHERE dev = {series} AND time BETWEEN {start} AND {end} GROUP BY 1 ORDER BY 1"


def panel_script(server: RunningServer, clients: int, computed: bool) -> PgbenchScript:
    return PgbenchScript(PANEL_VARIABLES + panel_query(server, ":dev", "00:c:s.:ms", computed=computed), clients, "simple")


def verify_panels(server: RunningServer, computed: bool) -> None:
    for offset, dev in enumerate(range(0, SERIES, 11)):
        minutes = range(180 + offset, PANEL_MINUTES)
        rows = [(START + timedelta(minutes=minute), dev + minute + POSITION_MEAN) for minute in minutes]
        server.expect(panel_query(server, str(dev), f"{offset:02}:00.000", computed=computed), *rows)


def read_panels(server: RunningServer, size: LoadSize, *, computed: bool = False) -> float:
    fill_panel_table(server)
    script = panel_script(server, 16, computed)
    script.warm_up(server)
    result = script.run(server, size.seconds)
    verify_panels(server, computed)
    return result.rate


def read_joined_panels(server: RunningServer, size: LoadSize) -> float:
    """Reads the change from minute to minute, with the name of the series from an ordinary table."""
    fill_panel_table(server)
    server.execute("CREATE TABLE names (dev text PRIMARY KEY, name text)",
                   f"INSERT INTO names SELECT 'h' || n, 'host ' || n FROM generate_series(0, {SERIES - 1}) n", "ANALYZE")

    def query(dev: str, past_hour: str) -> str:
        return (f"SELECT name, avg - lag(avg) OVER (ORDER BY minute) FROM ({panel_query(server, dev, past_hour)}) p, names "
                f"WHERE names.dev = 'h{dev}' ORDER BY minute")

    script = PgbenchScript(PANEL_VARIABLES + query(":dev", "00:c:s.:ms"), 16, "simple")
    script.warm_up(server)
    result = script.run(server, size.seconds)
    for offset, dev in enumerate(range(0, SERIES, 11)):
        name = f"host {dev}"
        server.expect(query(str(dev), f"{offset:02}:00.000"), (name, None), *[(name, 1)] * (179 - offset))
    return result.rate


def read_panels_beside_inserts(server: RunningServer, size: LoadSize, *, computed: bool = False) -> tuple[float, float]:
    """Returns the rates of the panels and of the inserts. The new rows lie in each panel's last minute, and keep its mean."""
    fill_panel_table(server)
    readers = panel_script(server, 2, computed)
    rows = (f"('{START:%F} 05:59:59.:us+00', 'h{dev}', {dev + PANEL_MINUTES - 1 + POSITION_MEAN})" for dev in range(SERIES))
    writers = PgbenchScript(f"\\set us 100000 + :n % 900000\nINSERT INTO m VALUES {', '.join(rows)}", 2, "simple")
    readers.warm_up(server)
    with ThreadPoolExecutor() as pool:
        read, written = pool.map(lambda script: script.run(server, size.seconds), [readers, writers])
    verify_panels(server, computed)
    server.expect("SELECT count(*) FROM m", ((PANEL_MINUTES * ROWS_PER_MINUTE + written.statements) * SERIES,))
    return read.rate, written.rate


def fill_many_series(server: RunningServer, series: int) -> None:
    stamps = enumerate([str(START), str(LAST_TIME)])
    rows = "".join(f"{stamp}\t{dev}\t{dev + step}\n" for step, stamp in stamps for dev in range(series))
    create_table(server, "dev int NOT NULL, a float8", rows)


def read_last_row(server: RunningServer, size: LoadSize, *, computed: bool = False) -> float:
    fill_many_series(server, size.many_series)
    query = LAST_ROW.format(":dev * 2 / 2" if computed else ":dev")
    script = PgbenchScript(f"\\set dev random(0, {size.many_series - 1})\n{query}", 1, "prepared")
    result = script.run(server, size.seconds)
    for dev in range(0, size.many_series, size.many_series // 10 + 1):
        server.expect(LAST_ROW.format(dev), (LAST_TIME, dev, dev + 1))
    return result.rate


def read_all_last_rows(server: RunningServer, size: LoadSize) -> float:
    fill_many_series(server, size.many_series)
    # PostgreSQL reads its index backwards instead of sorting.
    order = "dev" if server.is_hypertide else "dev DESC"
    cursor = server.connection.cursor(binary=True)
    began = time.perf_counter()
    runs = 0
    while (seconds := time.perf_counter() - began) < size.seconds:
        cursor.execute(f"SELECT DISTINCT ON (dev) * FROM m ORDER BY {order}, time DESC")
        runs += 1
    series = range(size.many_series) if server.is_hypertide else reversed(range(size.many_series))
    if cursor.fetchall() != [(LAST_TIME, dev, dev + 1) for dev in series]:
        sys.exit("the last rows of the series are wrong")
    return runs / seconds
