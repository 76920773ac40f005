"""Times the idioms of time series on four weeks of readings, and on ten times that history."""

import argparse
import os
import sys
import time
import urllib.request
from contextlib import ExitStack

import page
import servers
from everyday import DEVICES, are_equal, time_on_server
from servers import RunningServer

END = "timestamptz '2025-01-21'"
WEEKS = {"short": 4, "long": 40}
NEWEST = "ORDER BY time DESC LIMIT"
RANKED = "SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY device ORDER BY time DESC) AS n FROM readings) r"
# Each has the same answer for both histories.
IDIOMS = {
    "last rows by DISTINCT ON": "SELECT DISTINCT ON (device) * FROM readings ORDER BY device, time DESC",
    "the same with a condition": "SELECT DISTINCT ON (device) * FROM readings WHERE value > 50 AND status = 'ok' ORDER BY device, time DESC",
    "the same with a computed condition": "SELECT DISTINCT ON (device) * FROM readings WHERE abs(value - 50) > 9 ORDER BY device, time DESC",
    "the same over a join": """
        SELECT DISTINCT ON (d.id) d.name, r.value FROM devices d JOIN readings r ON r.device = d.id ORDER BY d.id, r.time DESC""",
    "last rows by `last()`": "SELECT device, last(value, time), max(time) FROM readings GROUP BY 1",
    "the same by names from a join": "SELECT d.name, last(value, time) FROM readings r JOIN devices d ON d.id = r.device GROUP BY 1",
    "last times by an outer join": "SELECT d.name, max(time) FROM devices d LEFT JOIN readings r ON d.id = r.device GROUP BY 1",
    "last rows by LATERAL": f"SELECT * FROM devices d, LATERAL (SELECT * FROM readings WHERE device = d.id {NEWEST} 1) r",
    "last five by LATERAL": f"SELECT * FROM devices d LEFT JOIN LATERAL (SELECT * FROM readings WHERE device = d.id {NEWEST} 5) r ON true",
    "last rows by a subquery": f"SELECT name, (SELECT value FROM readings WHERE device = d.id {NEWEST} 1) FROM devices d",
    "last rows by `row_number()`": f"{RANKED} WHERE n = 1",
    "last three by `row_number()`": f"{RANKED} WHERE n <= 3",
    "last rows by a join with `max()`": "SELECT * FROM readings JOIN (SELECT device, max(time) AS time FROM readings GROUP BY 1) l USING (device, time)",
    "last rows by IN": "SELECT * FROM readings WHERE (device, time) IN (SELECT device, max(time) FROM readings GROUP BY 1)",
    "last rows by a correlated `max()`": "SELECT * FROM readings r WHERE time = (SELECT max(time) FROM readings WHERE device = r.device)",
    "last row of one series": f"SELECT * FROM readings WHERE device = 7 {NEWEST} 1",
    "the last hour of data": "SELECT avg(value) FROM readings WHERE time > (SELECT max(time) FROM readings) - interval '1 hour'",
    "all series at a moment": "SELECT DISTINCT ON (device) * FROM readings WHERE time <= '2025-01-19 12:00' ORDER BY device, time DESC",
    "value at each alarm by LATERAL": f"""
        SELECT * FROM alarms a, LATERAL (SELECT value FROM readings WHERE device = a.device AND time <= a.time {NEWEST} 1) r""",
    "the same by ASOF JOIN": "SELECT id, value FROM alarms a ASOF LEFT JOIN readings r USING (device, time)",
    "rows around alarms": """
        SELECT a.id, avg(value) FROM alarms a JOIN readings r
        ON r.device = a.device AND r.time BETWEEN a.time - interval '1 hour' AND a.time + interval '1 hour' GROUP BY 1""",
    "hours from a series": f"""
        SELECT h, count(time) FROM generate_series({END} - interval '1 day', {END}, interval '1 hour') h
        LEFT JOIN readings ON time >= h AND time < h + interval '1 hour' GROUP BY 1""",
    "a page by time and series": "SELECT * FROM readings WHERE (time, device) < ('2025-01-19', 250) ORDER BY time DESC, device DESC LIMIT 100",
    "a page by series and time": "SELECT * FROM readings WHERE (device, time) < (250, '2025-01-19') ORDER BY device DESC, time DESC LIMIT 100",
    "the same, ascending": "SELECT * FROM readings WHERE (device, time) > (250, '2025-01-15') ORDER BY device, time LIMIT 100",
    "a page with names from a join": f"SELECT time, name, value FROM readings JOIN devices d ON d.id = device WHERE name LIKE '%7' {NEWEST} 100",
}


def load_history(server: RunningServer, schema: str) -> None:
    """Makes a plain hypertable with an index, and a reading of each device every 15 minutes."""
    server.execute(
        f"CREATE SCHEMA {schema}", f"SET search_path = {schema}", "SET timezone = 'UTC'",
        "CREATE TABLE devices (id int PRIMARY KEY, name text)",
        f"INSERT INTO devices SELECT n, 'device-' || n FROM generate_series(0, {DEVICES - 1}) n",
        "CREATE TABLE alarms (id int PRIMARY KEY, time timestamptz, device int)",
        f"INSERT INTO alarms SELECT n, {END} - n * interval '17 minutes', n * 37 % {DEVICES} FROM generate_series(1, 1000) n",
        "CREATE TABLE readings (time timestamptz NOT NULL, device int, value float8, status text)",
        "SELECT create_hypertable('readings', 'time')", "CREATE INDEX ON readings (device, time DESC)")
    rows = 7 * 24 * 4 * DEVICES
    for week in range(WEEKS[schema], 0, -1):
        server.execute(f"""
            INSERT INTO readings SELECT {END} - n * (interval '15 minutes' / {DEVICES}), n % {DEVICES}, n % 1009 * 37 % 1000 / 10.0::float8,
                                        CASE WHEN n % 7 = 0 THEN 'idle' ELSE 'ok' END
            FROM generate_series({week * rows}, {(week - 1) * rows + 1}, -1) n""")
    server.execute("ALTER TABLE readings SET (timescaledb.compress)",
                   f"SELECT compress_chunk(chunk) FROM show_chunks('readings', older_than => {END} - interval '1 week') chunk")


def wait_for_segments(server: RunningServer) -> None:
    """Waits until no data node has rows in memory, where the history that was loaded last would have more."""
    for address in servers.read_endpoints(server.directory, "http").values():
        for _ in range(servers.COMMAND_SECONDS_MAX):
            with urllib.request.urlopen(f"http://{address}/metrics", timeout=10) as answer:
                if not any(line.startswith(b"hypertide_rows_in_memory") and float(line.split()[-1]) for line in answer):
                    break
            time.sleep(1)
        else:
            sys.exit(f"{address} keeps rows in memory")


def measure(server: RunningServer) -> None:
    print(page.format_table(["ms", *(f"{weeks} weeks" for weeks in WEEKS.values()), "Ratio"], []), end="")
    for name, sql in IDIOMS.items():
        results = []
        for schema in WEEKS:
            server.execute(f"SET search_path = {schema}")
            results.append(time_on_server(server, sql))
        (short, expected), (long, rows) = results
        if not rows or not are_equal(rows, expected):
            sys.exit(f"{name}: the long history gave {rows[:3]}, and the short one {expected[:3]}")
        print(f"| {name} | {page.format_number(short * 1000)} | {page.format_number(long * 1000)} | {long / short:.2f} |", flush=True)


def main() -> None:
    argparse.ArgumentParser(prog="scripts/bench.sh history", description=__doc__).parse_args()
    servers.clean_up_on_sigterm()
    with ExitStack() as cleanup:
        server = servers.start_hypertide(os.environ["HYPERTIDE_BIN"], cleanup, access_nodes=1)
        for schema in WEEKS:
            load_history(server, schema)
        wait_for_segments(server)
        measure(server)


if __name__ == "__main__":
    main()
