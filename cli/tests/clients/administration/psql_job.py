"""Runs each backslash command of psql that asks the server, and looks for a pattern in its output."""

import re
import subprocess

from checks import IS_HYPERTIDE, create_readings, expect, run, sql

OBJECTS = """
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE sites (id serial PRIMARY KEY, name text CHECK (length(name) > 0), parent int REFERENCES sites, m mood);
CREATE INDEX by_name ON sites (name DESC);
CREATE VIEW names AS SELECT name FROM sites;
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM sites;
COMMENT ON TABLE sites IS 'places';
CREATE ROLE reader;
GRANT SELECT ON sites TO reader;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader;
ALTER ROLE reader SET search_path = public
"""
SIZE = r"\d+ (bytes|kB|MB)"
PATTERNS = {
    r"\conninfo": 'database "hypertide"',
    r"\c postgres": 'database "postgres"',
    r"\l": r"template1\|",
    r"\l+": rf"hypertide\|.*{SIZE}",
    r"\d": r"public\|names\|view",
    r"\dt+": rf"sites\|table.*{SIZE}\|places",
    r"\dtS": r"pg_catalog\|pg_class\|table",
    r"\d readings": r'"readings_pkey" PRIMARY KEY, btree \(device, "time"\)',
    r"\d+ sites": r"(?s)name\|text\|\|\|\|extended.*btree \(name DESC\).*CHECK.*FOREIGN KEY.*Referenced by",
    r"\d+ by_name": r"name\|text\|yes\|name",
    r"\d+ names": "View definition",
    r"\d+ total": r"count\|bigint",
    r"\d sites_id_seq": "Owned by: public.sites.id",
    r"\d pg_index": r"indkey\|int2vector\|\|not null",
    r"\di+": r"by_name\|index",
    r"\dv+": r"names\|view",
    r"\dm+": r"total\|materialized view",
    r"\ds+": r"sites_id_seq\|sequence",
    r"\dn+": r"public\|",
    r"\df+ date_bin": "interval, timestamp with time zone",
    r"\df abs integer": r"abs\|integer\|integer\|func\n\(1 row",
    r"\da bool_or": r"bool_or\|boolean",
    r"\do+ ->>": r"jsonb\|text\|text\|jsonb_object_field_text",
    r"\dC+ json": r"json\|jsonb",
    r"\dT+": r"mood\|mood\|4\|low\nhigh",
    r"\dTS integer": r"pg_catalog\|integer",
    r"\du+": r"reader\|Cannot login",
    r"\dp sites": "reader=r/hypertide",
    r"\ddp": "reader=r/hypertide",
    r"\drds": "search_path=public",
    r"\dx": r"timescaledb\|" if IS_HYPERTIDE else r"plpgsql\|",
    r"\dx+": r"function time_bucket\(" if IS_HYPERTIDE else "language plpgsql",
    r"\db+": rf"pg_default.*{SIZE}",
    r"\dA+": r"btree\|Index\|bthandler",
    r"\dAc+ btree integer": "int4_ops",
    r"\dAf+ btree integer": "integer_ops",
    r"\dOS+": "POSIX",
    r"\dLS+": "internal",
    r"\dconfig+ work_mem": r"work_mem\|4MB",
    r"\sf jsonb_set": "LANGUAGE internal",
    r"\sv names": "CREATE OR REPLACE VIEW public.names",
    r"\copy sites (name) from program 'echo a'": "COPY 1",
    r"\copy (SELECT id, name FROM sites) to stdout csv header": "id,name\n1,a",
    r"SELECT device, value, 'x' FROM readings WHERE value < 2 ORDER BY 1 \crosstabview": r"d1\|\|x",
    r"SELECT 'SELECT 6 * 7' \gexec": "42",
    r"SELECT value FROM readings \gdesc": r"value\|double precision",
    r"\set FETCH_COUNT 7 \\ SELECT value FROM readings ORDER BY 1;": r"299\n\(300 rows",
}
# Hypertide has no objects of these kinds.
EMPTY_LISTS = "dAo+ dAp+ dc+ dd dD+ dE+ des+ det+ deu+ dew+ dF dFd+ dFp dFt+ dl+ dP+ dRp dRs+ dX dy+"
PATTERNS |= {f"\\{command}": r"\(\d+ rows?\)|Did not find" for command in EMPTY_LISTS.split()}

run("psql", "--version")
create_readings()
for statement in OBJECTS.split(";"):
    sql(statement)
failed = []
for command, pattern in PATTERNS.items():
    done = subprocess.run(["psql", "-XA", "-v", "ON_ERROR_STOP=1"], input=command, capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    if done.returncode != 0 or not re.search(pattern, output):
        print(command, output, sep="\n")
        failed.append(command)
print(f"{len(PATTERNS) - len(failed)} of {len(PATTERNS)} commands")
expect(failed, [])
