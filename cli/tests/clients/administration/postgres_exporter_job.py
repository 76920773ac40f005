"""Scrapes postgres_exporter with its default collectors, and checks the figures."""

import os
import re
import subprocess
from pathlib import Path

from checks import DATABASE_URL, create_readings, expect, free_port, run, sql
from web_server import fetch, serving

PROGRAM = "prometheus-postgres-exporter"

run(PROGRAM, "--version")
create_readings()
sql("DELETE FROM readings WHERE value < 10")
address = f"127.0.0.1:{free_port()}"
os.environ["DATA_SOURCE_NAME"] = f"{DATABASE_URL}?sslmode=disable"
with open("exporter.log", "w") as log:
    exporter = subprocess.Popen([PROGRAM, f"--web.listen-address={address}"], stderr=log)
with serving(exporter, f"http://{address}/"):
    page = fetch(f"http://{address}/metrics")


def metric(name: str, label: str = "") -> float:
    (value,) = re.findall(rf"^{name}\b.*{label}.* (\S+)$", page, re.MULTILINE)
    return float(value)


expect(re.findall(r".*(?:level=(?:error|warn)|err=).*", Path("exporter.log").read_text()), [])
expect(metric("pg_up"), 1)
expect(metric("pg_exporter_last_scrape_error"), 0)
for collector in ("bgwriter", "database"):
    expect(metric("pg_scrape_collector_success", f'collector="{collector}"'), 1)
DATABASE = f'datname="{os.environ["PGDATABASE"]}"'
# PostgreSQL also counts the rows of its catalog.
for name, least in [("tup_inserted", 300), ("tup_deleted", 10), ("xact_commit", 3), ("numbackends", 1)]:
    expect((name, metric(f"pg_stat_database_{name}", DATABASE) >= least), (name, True))
expect(metric("pg_database_size_bytes", DATABASE) > 0, True)
expect(metric("pg_stat_activity_count", f'{DATABASE}.*state="active"') >= 1, True)
expect(metric("pg_settings_deadlock_timeout_seconds"), 1)
