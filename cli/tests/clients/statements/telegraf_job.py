"""The steps of Telegraf's output plugin: three agents create and extend the same tables under a lock, and copy their metrics."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import psycopg
from checks import DATABASE_URL, IS_HYPERTIDE, START, expect, sql

COLUMNS = "SELECT column_name FROM information_schema.columns WHERE table_schema = 'public' AND table_name = %s"


def ensure_field(connection: psycopg.Connection, field: str) -> None:
    with connection.transaction():
        connection.execute("SELECT pg_advisory_xact_lock(%s)", (1 << 62,))
        if not connection.execute(COLUMNS, ("mem",)).fetchall():
            connection.execute("CREATE TABLE mem_tag (tag_id bigint, host text, PRIMARY KEY (tag_id))")
            connection.execute("COMMENT ON COLUMN mem_tag.host IS 'tag'")
            connection.execute("CREATE TABLE mem (time timestamp without time zone, tag_id bigint)")
            if IS_HYPERTIDE:
                connection.execute("SELECT create_hypertable('\"public\".\"mem\"', 'time', chunk_time_interval => INTERVAL '7d')")
                connection.execute("ALTER TABLE mem SET (timescaledb.compress, timescaledb.compress_segmentby = 'tag_id')")
        if (field,) not in connection.execute(COLUMNS, ("mem",)).fetchall():
            connection.execute(f"ALTER TABLE mem ADD COLUMN IF NOT EXISTS {field} double precision")


def write_batch(connection: psycopg.Connection, agent: int, field: str) -> None:
    connection.execute('CREATE TEMP TABLE mem_tag_temp (LIKE "public"."mem_tag") ON COMMIT DROP')
    with connection.cursor().copy("COPY mem_tag_temp (tag_id, host) FROM STDIN BINARY") as copy:
        copy.set_types(["int8", "text"])
        copy.write_row((agent, f"host {agent}"))
    connection.execute("INSERT INTO mem_tag SELECT * FROM mem_tag_temp ORDER BY tag_id ON CONFLICT (tag_id) DO NOTHING")
    # The driver learns the types from a prepared query.
    connection.execute(f"SELECT time, tag_id, {field} FROM mem LIMIT 0")
    with connection.cursor().copy(f"COPY mem (time, tag_id, {field}) FROM STDIN BINARY") as copy:
        copy.set_types(["timestamp", "int8", "float8"])
        for n in range(50):
            copy.write_row((START.replace(tzinfo=None) + timedelta(seconds=n), agent, 1.0))


def run_agent(agent: int) -> None:
    with psycopg.connect(DATABASE_URL, autocommit=True) as connection:
        for field in ["used", "free", "cached"]:
            with connection.transaction():
                ensure_field(connection, field)
                write_batch(connection, agent, field)
            with connection.transaction(), connection.transaction():
                write_batch(connection, agent, field)


print("statements only")
with ThreadPoolExecutor(3) as agents:
    list(agents.map(run_agent, range(3)))
sums = sql("SELECT host, sum(used), sum(free), sum(cached) FROM mem JOIN mem_tag USING (tag_id) GROUP BY 1 ORDER BY 1")
expect(sums, [(f"host {agent}", 100, 100, 100) for agent in range(3)])
expect(sql("SELECT col_description('mem_tag'::regclass, 2)"), [("tag",)])
