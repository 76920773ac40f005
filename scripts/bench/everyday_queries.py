"""Queries as people write them, on the tables of `everyday.py`. The readings cover 2025-01-01 to 2025-01-21."""

from typing import NamedTuple


class EverydayQuery(NamedTuple):
    name: str
    sql: str
    # The spelling for DuckDB, if it needs another one.
    duckdb: str = ""


LAST_DAY = "time >= '2025-01-20' AND time < '2025-01-21'"
GRAFANA_HOUR = "floor(extract(epoch FROM time) / 3600) * 3600"

QUERIES = [
    EverydayQuery("average by day", "SELECT date_trunc('day', time), avg(value) FROM readings GROUP BY 1"),
    EverydayQuery("Grafana's hours", f"SELECT {GRAFANA_HOUR}, avg(value) FROM readings GROUP BY 1 ORDER BY 1"),
    EverydayQuery("Grafana's panel of a day", f"""
        SELECT floor(extract(epoch FROM time) / 300) * 300, status, max(value) FROM readings WHERE {LAST_DAY} GROUP BY 1, 2 ORDER BY 1"""),
    EverydayQuery("profile by weekday and hour", """
        SELECT extract(dow FROM time), extract(hour FROM time), avg(value) FROM readings GROUP BY 1, 2"""),
    EverydayQuery("rows of a date", "SELECT count(*), avg(value) FROM readings WHERE time::date = '2025-01-15'"),
    EverydayQuery("range in seconds", """
        SELECT count(*), max(value) FROM readings WHERE extract(epoch FROM time) BETWEEN 1737331200 AND 1737334800"""),
    EverydayQuery("days as text", "SELECT to_char(time, 'YYYY-MM-DD'), count(*) FROM readings GROUP BY 1",
                  "SELECT strftime(time, '%Y-%m-%d'), count(*) FROM readings GROUP BY 1"),
    EverydayQuery("local days", "SELECT date_trunc('day', time AT TIME ZONE 'Europe/Berlin'), sum(value) FROM readings GROUP BY 1",
                  "SELECT date_trunc('day', time::timestamptz AT TIME ZONE 'Europe/Berlin'), sum(value) FROM readings GROUP BY 1"),
    EverydayQuery("gross revenue", "SELECT sum(price * 1.19) FROM readings"),
    EverydayQuery("balance of each device", "SELECT device, sum(amount), round(avg(amount), 2), max(amount) FROM readings GROUP BY 1"),
    EverydayQuery("revenue by status", """
        SELECT status, sum(price * quantity), sum(CASE WHEN amount > 50 THEN amount - 50 ELSE 0 END) FROM readings GROUP BY 1"""),
    EverydayQuery("histogram of prices", "SELECT floor(price / 10), count(*) FROM readings GROUP BY 1"),
    EverydayQuery("rounded floats", "SELECT round(value::numeric, 0), count(*) FROM readings GROUP BY 1"),
    EverydayQuery("documents that contain a tag", """SELECT count(*) FROM readings WHERE tags @> '{"site": "s1"}'""",
                  """SELECT count(*) FROM readings WHERE json_contains(tags, '{"site": "s1"}')"""),
    EverydayQuery("groups by a tag", "SELECT tags->>'firmware', avg(value) FROM readings GROUP BY 1"),
    EverydayQuery("a number in documents", "SELECT device, max((payload->>'battery')::float8) FROM readings GROUP BY 1"),
    EverydayQuery("rows of a UUID", "SELECT time, value FROM readings WHERE visit = md5('77777')::uuid"),
    EverydayQuery("distinct UUIDs", "SELECT date_trunc('day', time), count(DISTINCT visit) FROM readings GROUP BY 1"),
    EverydayQuery("search in messages", "SELECT count(*) FROM readings WHERE message ILIKE '%timeout%ab%'"),
    EverydayQuery("words of messages", "SELECT split_part(message, ' ', 1), count(*) FROM readings GROUP BY 1"),
    EverydayQuery("the last hour of data", """
        SELECT device, avg(value) FROM readings WHERE time > (SELECT max(time) FROM readings) - interval '1 hour' GROUP BY 1"""),
    EverydayQuery("since the last alarm", """
        WITH last AS (SELECT max(time) AS at FROM alarms) SELECT count(*), min(value) FROM readings, last WHERE time >= last.at"""),
    EverydayQuery("last rows by DISTINCT ON", "SELECT DISTINCT ON (device) device, time, value FROM readings ORDER BY device, time DESC"),
    EverydayQuery("last rows by LATERAL", """
        SELECT d.name, r.* FROM devices d, LATERAL (SELECT time, value FROM readings WHERE device = d.id ORDER BY time DESC LIMIT 1) r"""),
    EverydayQuery("last rows by row_number", """
        SELECT device, time, value
        FROM (SELECT device, time, value, row_number() OVER (PARTITION BY device ORDER BY time DESC) AS n FROM readings) r WHERE n = 1"""),
    EverydayQuery("last rows by a join", """
        SELECT r.device, r.value FROM readings r
        JOIN (SELECT device, max(time) AS time FROM readings GROUP BY 1) last ON r.device = last.device AND r.time = last.time"""),
    EverydayQuery("value at each alarm", """
        SELECT a.id, r.value FROM alarms a,
        LATERAL (SELECT value FROM readings WHERE device = a.device AND time <= a.time ORDER BY time DESC LIMIT 1) r"""),
    EverydayQuery("rows around alarms", """
        SELECT a.level, count(*), avg(r.value) FROM alarms a JOIN readings r
        ON r.device = a.device AND r.time BETWEEN a.time - interval '30 minutes' AND a.time + interval '30 minutes' GROUP BY 1"""),
    EverydayQuery("hours from a series", """
        SELECT h, count(r.time) FROM generate_series(timestamptz '2025-01-19', '2025-01-20', interval '1 hour') s (h)
        LEFT JOIN readings r ON r.time >= h AND r.time < h + interval '1 hour' GROUP BY 1""", """
        SELECT h, count(r.time) FROM generate_series(timestamp '2025-01-19', timestamp '2025-01-20', interval '1 hour') s (h)
        LEFT JOIN readings r ON r.time >= h AND r.time < h + interval '1 hour' GROUP BY 1"""),
    EverydayQuery("a page by key", """
        SELECT time, device, value FROM readings WHERE (time, device) > ('2025-01-10', 250) ORDER BY time, device LIMIT 100""", """
        SELECT time, device, value FROM readings WHERE (time, device) > (timestamp '2025-01-10', 250) ORDER BY time, device LIMIT 100"""),
    EverydayQuery("moving average", """
        SELECT max(mean) FROM (SELECT avg(value) OVER (PARTITION BY device ORDER BY time ROWS 11 PRECEDING) AS mean FROM readings) r"""),
    EverydayQuery("changes of status", """
        SELECT count(*) FROM (SELECT status, lag(status) OVER (PARTITION BY device ORDER BY time) AS earlier FROM readings) r
        WHERE status <> earlier"""),
    EverydayQuery("percentiles by day", """
        SELECT date_trunc('day', time), percentile_cont(0.95) WITHIN GROUP (ORDER BY value) FROM readings GROUP BY 1"""),
    EverydayQuery("sites of one kind", """
        SELECT d.site, avg(r.value) FROM readings r JOIN devices d ON d.id = r.device WHERE d.kind = 'k3' GROUP BY 1"""),
    EverydayQuery("devices without recent faults", f"""
        SELECT name FROM devices d WHERE NOT EXISTS (SELECT 1 FROM readings WHERE device = d.id AND status = 'fault' AND {LAST_DAY})"""),
]


def greatest(expression: str, duckdb: str = "") -> EverydayQuery:
    return EverydayQuery(expression, f"SELECT max({expression}) FROM readings", duckdb and f"SELECT max({duckdb}) FROM readings")


def counted(condition: str, duckdb: str = "") -> EverydayQuery:
    return EverydayQuery(condition, f"SELECT count(*) FROM readings WHERE {condition}", duckdb and f"SELECT count(*) FROM readings WHERE {duckdb}")


def aggregated(call: str) -> EverydayQuery:
    return EverydayQuery(call, f"SELECT {call} FROM readings GROUP BY device")


# Each computes one function, cast or aggregate for all rows.
FUNCTIONS = [
    *map(greatest, [
        "price + amount", "price * quantity", "price / 3", "amount % 7", "round(price, 2)", "abs(amount)", "floor(amount)",
        "price::float8", "amount::int", "quantity::numeric", "value::numeric(12, 2)", "price::text", "coalesce(amount, 0)",
        "greatest(price, amount)", "value * quantity + 1", "round(value)", "sqrt(abs(value))", "ln(abs(value) + 1)", "power(value, 2)",
        "value::int", "value::text", "quantity % 3", "quantity::text", "CASE WHEN value > 50 THEN value ELSE 0 END",
        "extract(epoch FROM time)", "extract(hour FROM time)", "extract(month FROM time)", "date_part('doy', time)",
        "date_trunc('minute', time)", "date_trunc('month', time)", "time::date", "time::time", "time + interval '1 day'",
        "time::text", "length(message)", "lower(message)", "upper(status)", "substr(message, 3, 8)",
        "left(message, 5)", "message || status", "replace(message, 'a', 'bb')", "trim(message)", "strpos(message, 'ab')",
        "md5(message)", "regexp_replace(message, '[0-9]+', '#')", "visit::text", "tags->>'site'", "payload->>'battery'",
    ]),
    *map(counted, [
        "price > 50", "amount BETWEEN 10 AND 20", "amount = price", "message LIKE '%abc%'", "status IN ('fault', 'idle')",
        "tags->>'site' = 's1'", "(payload->>'signal')::int < -80",
    ]),
    greatest("time - '2025-01-01'", "time - timestamp '2025-01-01'"),
    counted("message ~ 'time.*[0-9]{3}'", "regexp_matches(message, 'time.*[0-9]{3}')"),
    counted("payload ? 'error'", "json_exists(payload, 'error')"),
    *map(aggregated, [
        "sum(price)", "avg(price)", "max(price)", "sum(amount)", "min(amount)", "stddev(price)", "avg(quantity)", "sum(quantity)",
        "stddev(value)", "corr(value, quantity)", "max(message)", "count(DISTINCT status)", "count(DISTINCT price)",
        "bool_or(value > 99)", "count(*) FILTER (WHERE status = 'fault')",
    ]),
]
