"""The clients of InfluxDB 1, 2 and 3 write points twice, the second time with gzip, and then a batch with a bad line."""

import os
from collections.abc import Callable
from datetime import timedelta
from importlib.metadata import version
from typing import Any
from urllib.parse import urlsplit

import influxdb
import influxdb_client
import influxdb_client_3
from checks import START, expect, expect_error, sql
from influxdb_client.client.write_api import SYNCHRONOUS

HTTP_URL = os.environ["HTTP_URL"]
ROWS = [(START + timedelta(seconds=n), f"hall {n % 3},a=é", n + 0.5, n, n % 2 == 0, 'a "b" \\') for n in range(30)]
POINTS = [
    {"measurement": "air", "time": time, "tags": {"room": room}, "fields": {"heat": heat, "people": people, "lit": lit, "note": note}}
    for time, room, heat, people, lit, note in ROWS
]


def write_v1(points: list[Any], gzip: bool) -> None:
    address = urlsplit(HTTP_URL)
    client = influxdb.InfluxDBClient(address.hostname, address.port, database="v1", gzip=gzip)
    client.ping()
    client.create_database("v1")
    expect({"name": "v1"} in client.get_list_database(), True)
    client.write_points(points, protocol="line" if isinstance(points[0], str) else "json")


def write_v2(points: list[Any], gzip: bool) -> None:
    with influxdb_client.InfluxDBClient(HTTP_URL, token="hypertide:any", org="any", enable_gzip=gzip) as client:
        expect(client.ping(), True)
        client.write_api(SYNCHRONOUS).write("v2", record=points)


def write_v3(points: list[Any], gzip: bool) -> None:
    options = {"token": "hypertide:any", "database": "v3", "enable_gzip": gzip, "write_use_v2_api": False}
    with influxdb_client_3.InfluxDBClient3(HTTP_URL, **options) as client:
        client.write(points)


def check_client(schema: str, write: Callable[[list[Any], bool], None], error: type[Exception]) -> None:
    for gzip in (False, True):
        write(POINTS, gzip)
        expect(sql(f"SELECT time, room, heat, people, lit, note FROM {schema}.air ORDER BY time"), ROWS)
    with expect_error(error) as caught:
        write(["air heat=1 1", "air heat= 2", 'air heat="high" 3'], False)
    expect("line 2" in str(caught[0]), True)
    expect(sql(f"SELECT _nanos, heat, heat__text FROM {schema}.air WHERE room IS NULL ORDER BY 1"), [(1, 1, None), (3, None, "high")])


print(", ".join(version(name) for name in ("influxdb", "influxdb-client", "influxdb3-python")))
check_client("v1", write_v1, influxdb.exceptions.InfluxDBClientError)
check_client("v2", write_v2, influxdb_client.rest.ApiException)
check_client("v3", write_v3, influxdb_client_3.exceptions.InfluxDBPartialWriteError)
