"""dbt: builds a seed, a view, a table, an incremental model and a snapshot twice, with tests, grants and documentation."""

import json
import os
from importlib.metadata import version
from pathlib import Path

from checks import append, create_readings, expect, run, sql

FILES = {
    "dbt_project.yml": """
        name: weather
        profile: weather
        flags: {send_anonymous_usage_stats: false}
        models: {+grants: {select: [analyst]}, +persist_docs: {relation: true, columns: true}}
    """,
    "profiles.yml": """
        weather:
          outputs:
            default: {{type: postgres, host: {PGHOST}, port: {PGPORT}, user: {PGUSER}, password: '',
                      dbname: {PGDATABASE}, schema: analytics, threads: 4}}
    """.format(**os.environ),
    "seeds/devices.csv": "device,site\nd0,roof\nd1,roof\nd2,cellar\n",
    "models/located.sql": "SELECT * FROM public.readings JOIN {{ ref('devices') }} USING (device)",
    "models/sites.sql": """
        {{ config(materialized='table', indexes=[{'columns': ['site'], 'unique': true}]) }}
        SELECT site, count(*) AS readings FROM {{ ref('located') }} GROUP BY site
    """,
    "models/hourly.sql": """
        {{ config(materialized='incremental', unique_key='hour') }}
        SELECT date_trunc('hour', time) AS hour, count(*) AS readings FROM {{ ref('located') }}
        {% if is_incremental() %} WHERE time >= (SELECT max(hour) FROM {{ this }}) {% endif %}
        GROUP BY 1
    """,
    "models/schema.yml": """
        models:
          - {name: hourly, description: Readings by hour, columns: [{name: hour, data_tests: [unique, not_null]}]}
        snapshots:
          - {name: history, relation: ref('sites'), config: {unique_key: site, strategy: check, check_cols: all}}
    """,
}

print(version("dbt-core"))
create_readings()
sql("CREATE ROLE analyst")
for path, text in FILES.items():
    append(path, text)
run("dbt", "build")
sql("INSERT INTO readings VALUES ('2024-01-01 04:59:30Z', 'd2', 0), ('2024-01-01 05:00Z', 'd2', 0)")
run("dbt", "build")
expect(sql("SELECT array_agg(readings ORDER BY hour) FROM analytics.hourly"), [([60, 60, 60, 60, 61, 1],)])
expect(sql("SELECT readings, dbt_valid_to IS NULL FROM analytics.history ORDER BY 1"), [(100, False), (102, True), (200, True)])
expect(sql("SELECT has_table_privilege('analyst', 'analytics.sites', 'SELECT')"), [(True,)])
run("dbt", "docs", "generate")
hourly = json.loads(Path("target/catalog.json").read_text())["nodes"]["model.weather.hourly"]
expect((hourly["metadata"]["comment"], list(hourly["columns"])), ("Readings by hour", ["hour", "readings"]))
