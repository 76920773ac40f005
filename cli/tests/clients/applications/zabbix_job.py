"""Zabbix: installs its database, links a template, takes values, opens and closes a problem, and removes old data."""

import gzip
import json
import os
import re
import shutil
import socket
import struct
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

from administration.web_server import serving
from checks import IS_HYPERTIDE, append, expect, free_port, run, sql, wait_until

SHARE = Path(shutil.which("zabbix_server") or "").resolve().parents[1] / "share"
HERE = Path.cwd()
SERVER = ["zabbix_server", "--config", f"{HERE}/server.conf"]
FRONTEND = f"127.0.0.1:{free_port()}"
TRAPPER, FLOAT, DAY = 2, 0, 86400
NOW = int(time.time())


def free_low_port() -> int:
    """Returns a port below 32768, as Zabbix demands."""
    for port in range(20_000, 32_768):
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise OSError("no port is free")


def install() -> None:
    scripts = ["schema", "images", "data"]
    if IS_HYPERTIDE:
        sql("ALTER DATABASE zabbix SET hypertide.timescaledb_version = '2.9.3'")
        scripts.append("timescaledb")
    for name in scripts:
        script = gzip.decompress((SHARE / f"zabbix-server-pgsql/{name}.sql.gz").read_bytes())
        subprocess.run(["psql", "-q", "-v", "ON_ERROR_STOP=1"], input=script, check=True)
    # Otherwise the plans of PostgreSQL depend on the moment of its autovacuum.
    sql("ANALYZE")


def configure() -> None:
    port = os.environ["PGPORT"]
    settings = f"""DBHost=127.0.0.1 DBPort={port} DBName=zabbix DBUser=zabbix ListenIP=127.0.0.1 AllowRoot=1
        ListenPort={SERVER_PORT} LogFile={HERE}/server.log LogFileSize=0 PidFile={HERE}/pid SocketDir={HERE}""".split()
    # Without these processes, the server connects to nothing but its database.
    pollers = ["Pollers", "PollersUnreachable", "Pingers", "Discoverers", "HTTPPollers", "ProxyPollers", "ODBCPollers"]
    append("server.conf", "\n".join(settings + [f"Start{name}=0" for name in pollers]))
    append(
        "frontend.php",
        f"""<?php $ZBX_SERVER = '127.0.0.1'; $ZBX_SERVER_PORT = '{SERVER_PORT}';
        $DB = ['TYPE' => 'POSTGRESQL', 'SERVER' => '127.0.0.1', 'PORT' => '{port}', 'DATABASE' => 'zabbix',
            'USER' => 'zabbix', 'PASSWORD' => 'unused', 'DOUBLE_IEEE754' => true];""",
    )
    os.environ["ZABBIX_CONFIG"] = f"{HERE}/frontend.php"


def call(method: str, *listed: object, **named: object) -> Any:
    """Calls the API of the frontend."""
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "auth": token, "method": method, "params": listed or named})
    request = Request(f"http://{FRONTEND}/api_jsonrpc.php", body.encode(), {"Content-Type": "application/json"})
    with build_opener(ProxyHandler({})).open(request, timeout=600) as response:
        answer = json.load(response)
    expect(answer.get("error"), None)
    return answer["result"]


def send(values: list[tuple[int, int, int]]) -> None:
    """Sends values of the host `roof`, each after the number of its item and its time."""
    data = [{"host": "roof", "key": f"v{n}", "clock": at, "ns": 0, "value": str(value)} for n, at, value in values]
    body = json.dumps({"request": "sender data", "data": data}).encode()
    with socket.create_connection(("127.0.0.1", SERVER_PORT), timeout=60) as connection:
        connection.sendall(b"ZBXD\1" + struct.pack("<Q", len(body)) + body)
        answer = json.loads(connection.makefile("rb").read()[13:])
    expect(answer["info"].split(";")[0], f"processed: {len(values)}")


def link_template() -> None:
    (template,) = call("template.get", filter={"host": "Linux by Zabbix agent active"}, output=["templateid"])
    hosts = call("host.create", *[{"host": f"h{n}", "groups": groups, "templates": [template]} for n in range(5)])
    each = int(call("item.get", templateids=template["templateid"], countOutput=True))
    expect(int(call("item.get", hostids=hosts["hostids"], countOutput=True)), 5 * each)
    call("host.delete", *hosts["hostids"])


def has_logged(text: str) -> bool:
    expect(server.poll(), None)
    return text in Path("server.log").read_text()


def count_history() -> int:
    return int(call("history.get", history=FLOAT, itemids=items, time_from=NOW - DAY, countOutput=True))


def monitor() -> None:
    wait_until(lambda: has_logged("[trapper #1]"))
    for minute in range(200, 0, -1):
        send([(n, NOW - 60 * minute, n) for n in range(100)])
    wait_until(lambda: count_history() == 20_000)
    send([(0, NOW - 2, 99)])
    wait_until(lambda: [problem["name"] for problem in call("problem.get")] == ["hot"])
    send([(0, NOW - 1, 0)])
    wait_until(lambda: not call("problem.get"))
    # Zabbix keeps a running mean, whose last digit depends on the number of values in an hour.
    expect({round(float(trend["value_avg"]), 9) for trend in call("trend.get", itemids=items[7])}, {7})
    run(*SERVER, "--runtime-control", "housekeeper_execute")
    wait_until(lambda: has_logged("housekeeper [deleted"))
    expect(sql("SELECT count(*) FROM history"), [(20_002,)])


run("zabbix_server", "--version")
install()
SERVER_PORT = free_low_port()
configure()
php = ["php", "-d", "error_reporting=E_ERROR", "-d", "max_execution_time=0", "-S", FRONTEND, "-t", f"{SHARE}/zabbix"]
with serving(subprocess.Popen(php), f"http://{FRONTEND}/robots.txt"):
    token = None
    token = call("user.login", username="Admin", password="zabbix")
    groups = call("hostgroup.get", filter={"name": "Linux servers"}, output=["groupid"])
    call("host.delete", *[host["hostid"] for host in call("host.get")])
    link_template()
    (roof,) = call("host.create", host="roof", groups=groups)["hostids"]
    item = {"hostid": roof, "type": TRAPPER, "value_type": FLOAT}
    items = call("item.create", *[{**item, "name": f"v{n}", "key_": f"v{n}"} for n in range(100)])["itemids"]
    call("trigger.create", description="hot", expression="last(/roof/v0)>50")
    call("housekeeping.update", hk_history_global=1, hk_history="2d")
    # The server would discard values that are so old.
    sql(f"INSERT INTO history SELECT itemid, {NOW - 5 * DAY}, 1, 0 FROM items WHERE hostid = {roof}")
    append("server.log", "")
    server = subprocess.Popen([*SERVER, "--foreground"])
    try:
        monitor()
    finally:
        server.terminate()
        server.wait()
        work, _, shutdown = Path("server.log").read_text().partition("Exiting ...")
        # Its processes end in any order, and complain about each other.
        print(work, re.sub(r".*cannot .*(service|IPC).*\n", "", shutdown))
if IS_HYPERTIDE:
    expect(sql("SELECT count(*) FROM timescaledb_information.jobs WHERE proc_name = 'policy_compression'"), [(7,)])
