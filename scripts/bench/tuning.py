"""The forms of queries and the settings with which the other databases are faster. Hypertide runs each query as it is written."""

import re

_LAST_BY_MAXIMUM = "SELECT * FROM cpu WHERE (hostname, time) IN (SELECT hostname, max(time) FROM cpu GROUP BY hostname) ORDER BY hostname"

# Replacements by database and name of the query. PostgreSQL skips through an index only by a recursive query.
FORMS = {
    ("PostgreSQL", "lastpoint"): """
        WITH RECURSIVE newest AS (
            (SELECT * FROM cpu ORDER BY hostname, time DESC LIMIT 1)
            UNION ALL
            SELECT next.* FROM newest,
                LATERAL (SELECT * FROM cpu WHERE hostname > newest.hostname ORDER BY hostname, time DESC LIMIT 1) next)
        SELECT * FROM newest ORDER BY hostname""",
    ("PostgreSQL", "groupby-orderby-limit"): """
        WITH RECURSIVE buckets (bucket, n) AS (
            SELECT date_trunc('minute', max(time)), 1 FROM cpu WHERE time < %(hour12)s
            UNION ALL
            SELECT (SELECT date_trunc('minute', max(time)) FROM cpu WHERE time < bucket), n + 1 FROM buckets WHERE n < 5)
        SELECT bucket, (SELECT max(usage_user) FROM cpu WHERE time >= bucket AND time < least(bucket + '1 minute', %(hour12)s))
        FROM buckets WHERE bucket IS NOT NULL ORDER BY bucket DESC""",
    ("PostgreSQL", "count-distinct"):
        "SELECT region, count(rack) FROM (SELECT region, rack FROM cpu GROUP BY region, rack) racks GROUP BY region",
    ("DuckDB", "lastpoint"): _LAST_BY_MAXIMUM,
    ("ClickHouse", "lastpoint"): _LAST_BY_MAXIMUM,
}

# Unlike `date_trunc`, it needs no calendar.
_DATE_BIN = "date_bin('1 {}', time, '2000-01-01')"
# Without these statistics PostgreSQL expects a group for each time, and sorts instead of hashing.
POSTGRES_STATISTICS = [f"CREATE STATISTICS by_{unit} ON ({_DATE_BIN.format(unit)}) FROM cpu" for unit in ("minute", "hour")]
POSTGRES_SESSION = "SET plan_cache_mode = force_custom_plan; SET jit = off; RESET jit_above_cost; DISCARD PLANS"
# Planning matters below this time, and compiling can pay off above it.
SHORT_QUERY_MS = 50


def choose_form(database: str, name: str, sql: str) -> str:
    sql = FORMS.get((database, name), sql)
    if database != "PostgreSQL":
        return sql
    # For a list of hosts it would scan the index on time; this form reads one range of the other index for each host.
    sql = re.sub(r"FROM cpu WHERE hostname IN \((.*, .*)\) AND (.*) GROUP BY",
                 r"FROM unnest(ARRAY[\1]) host, LATERAL (SELECT * FROM cpu WHERE hostname = host AND \2 OFFSET 0) cpu GROUP BY", sql)
    return re.sub(r"date_trunc\('(\w+)', time\)", _DATE_BIN.format(r"\1"), sql)


def choose_second_setting(milliseconds: float) -> str:
    """Returns the statements that may speed up a query which took this long with `POSTGRES_SESSION`."""
    if milliseconds < SHORT_QUERY_MS:
        return "SET plan_cache_mode = force_generic_plan"
    return "SET jit = on; SET jit_above_cost = 0; DISCARD PLANS"
