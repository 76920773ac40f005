"""Uses pgAdmin in Chromium: the tree, the tabs of each object, the dashboard, a table's rows and the query tool.

SCREENSHOT_DIR names a directory that receives a picture of each step.
"""

import os
import re
import subprocess
from importlib.metadata import version
from pathlib import Path
from typing import Any

from checks import create_readings, expect, free_port, sql
from playwright.sync_api import FrameLocator, Page, Response, sync_playwright
from web_server import serving

PORT = free_port()
URL = f"http://127.0.0.1:{PORT}"
OBJECTS = """
CREATE SCHEMA other;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE sites (id serial PRIMARY KEY, name varchar(20) UNIQUE CHECK (name <> ''), parent int REFERENCES sites, m mood);
CREATE INDEX by_parent ON sites (parent DESC, name);
INSERT INTO sites (name) VALUES ('harbour');
CREATE VIEW names AS SELECT name FROM sites;
CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM sites;
COMMENT ON TABLE sites IS 'places';
GRANT SELECT ON sites TO PUBLIC
"""
# Parts of the SQL tabs, by the label of the object.
DEFINITIONS = {
    os.environ["PGDATABASE"]: "CREATE DATABASE",
    "sites": "REFERENCES public.sites (id)",
    "readings": 'PRIMARY KEY (device, "time")',
    "by_parent": "parent DESC NULLS FIRST",
    "names": "VIEW public.names",
    "total": "count(*)",
    "mood": "('low', 'high')",
    "sites_id_seq": "MAXVALUE 2147483647",
}
KINDS_WITH_STATISTICS = {"database", "table", "column", "index", "primary_key", "unique_constraint", "sequence", "tablespace"}
failures: list[str] = []


def start_pgadmin() -> subprocess.Popen[bytes]:
    settings = {
        "SERVER_MODE": False,
        "DATA_DIR": str(Path("pgadmin").resolve()),
        "DEFAULT_SERVER_PORT": PORT,
        "MASTER_PASSWORD_REQUIRED": False,
        "USE_OS_SECRET_STORAGE": False,
        "AUTO_DISCOVER_SERVERS": False,
        "UPGRADE_CHECK_ENABLED": False,
        "SHOW_GRAVATAR_IMAGE": False,
        "LLM_ENABLED": False,
    }
    Path("config_local.py").write_text("".join(f"{name} = {value!r}\n" for name, value in settings.items()))
    return subprocess.Popen(["pgadmin4"], env={**os.environ, "PYTHONPATH": os.getcwd(), "PYTHON_KEYRING_BACKEND": "keyring.backends.fail.Keyring"})


class ServerApi:
    """Sends the requests of pgAdmin's page, in the session of the browser."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.headers = {"X-pgA-CSRFToken": page.evaluate("pgAdmin.csrf_token")}
        self.definitions: dict[str, str] = {}
        self.requests = 0

    def ask(self, path: str, body: object = None) -> Any:
        method = "GET" if body is None else "POST"
        response = self.page.request.fetch(URL + path, method=method, data=body, headers=self.headers, timeout=120_000)
        self.requests += 1
        if not response.ok:
            failures.append(f"{path}: {response.text()}")
            return {"data": []}
        return response.json()

    def visit_children(self, kind: str, ids: str) -> None:
        """Opens all tabs of the objects below a node. Of each kind, the first two stand for all."""
        for child in self.ask(f"/browser/{kind}/children/{ids}")["data"]:
            child_kind = child["_type"].removeprefix("coll-")
            if child_kind in ("catalog", "dbms_job_scheduler"):
                continue
            nodes = self.ask(f"/browser/{child_kind}/nodes/{ids}/")["data"]
            self.ask(f"/browser/{child_kind}/obj/{ids}/")
            if child_kind in ("database", "schema"):
                nodes = [node for node in nodes if node["label"] in (os.environ["PGDATABASE"], "public")]
            for node in nodes if child_kind in ("constraints", "type") else nodes[:2]:
                self.visit(node, f"{ids}/{node['_id']}")

    def visit(self, node: dict[str, Any], ids: str) -> None:
        kind = node["_type"]
        self.definitions.setdefault(node["label"], str(self.ask(f"/browser/{kind}/sql/{ids}")))
        tabs = ["obj"] if kind == "aggregate" else ["obj", "dependency", "dependent"]
        for tab in tabs + ["stats"] * (kind in KINDS_WITH_STATISTICS):
            self.ask(f"/browser/{kind}/{tab}/{ids}")
        if node["inode"]:
            self.visit_children(kind, ids)


def note_failure(response: Response) -> None:
    if response.status >= 500:
        failures.append(f"{response.url}: {response.text()}")


def photograph(page: Page, name: str) -> None:
    if directory := os.environ.get("SCREENSHOT_DIR"):
        page.screenshot(path=f"{directory}/{name}.png")


def open_node(page: Page, label: str) -> None:
    entry = page.locator(".file-entry").filter(has=page.locator(".file-name", has_text=re.compile(f"^{label}$")))
    entry.first.click()
    if entry.first.locator(".directory-toggle.open").count() == 0:
        entry.first.locator(".directory-toggle").click()


def open_tab(page: Page, name: str, selector: str) -> None:
    page.get_by_role("tab").get_by_text(name, exact=True).first.click()
    page.locator(selector).filter(visible=True).first.wait_for()
    photograph(page, name.lower())


def open_tool(page: Page, button: str, number: int) -> FrameLocator:
    page.get_by_role("button", name=button, exact=True).first.click()
    return page.locator("iframe").nth(number).content_frame


def connect(page: Page) -> None:
    # pgAdmin opens an only child, such as the server, by itself. It always asks for a password.
    open_node(page, "Servers")
    page.locator("input[type=password]:visible").fill("unused")
    page.get_by_text("OK", exact=True).click()


def browse(page: Page) -> None:
    for label in ("Databases", os.environ["PGDATABASE"]):
        open_node(page, label)
    open_tab(page, "Dashboard", "canvas")
    open_tab(page, "State", "text=pgAdmin 4 - DB")
    for label in ("Schemas", "public", "Tables", "sites"):
        open_node(page, label)
    open_tab(page, "Properties", "textarea:has-text('places')")
    open_tab(page, "SQL", "text=sites_parent_fkey")
    open_tab(page, "Statistics", "text=Tuples inserted")


def edit_rows(page: Page) -> None:
    grid = open_tool(page, "All Rows", 0)
    grid.get_by_role("gridcell", name="harbour").dblclick()
    grid.locator("textarea:focus").fill("summit")
    grid.get_by_role("button", name="OK", exact=True).click()
    with page.expect_response(re.compile("/sqleditor/save/")):
        grid.get_by_role("button", name="Save Data Changes").click()
    photograph(page, "rows")
    expect(sql("SELECT name FROM sites"), [("summit",)])


def query(page: Page) -> None:
    with page.expect_response(re.compile("/sqleditor/initialize/sqleditor/")):
        tool = open_tool(page, "Query Tool", 1)
    tool.locator(".cm-content").first.fill("SELECT device, sum(value) FROM readings GROUP BY 1 ORDER BY 1")
    tool.get_by_role("button", name="Execute script").click()
    tool.get_by_role("gridcell", name="14850").wait_for()
    photograph(page, "query")
    tool.get_by_role("button", name="Explain", exact=True).click()
    tool.locator("svg image").first.wait_for()
    photograph(page, "explain")


def use_pgadmin(page: Page) -> None:
    page.goto(f"{URL}/browser/")
    page.wait_for_selector(".file-entry")
    api = ServerApi(page)
    login = {"host": "PGHOST", "port": "PGPORT", "db": "PGDATABASE", "username": "PGUSER"}
    server = {key: os.environ[name] for key, name in login.items()}
    api.ask("/browser/server/obj/1/", {**server, "name": "tested", "gid": 1, "role": None, "connection_params": []})
    expect(failures, [])
    connect(page)
    browse(page)
    edit_rows(page)
    query(page)
    api.visit_children("server", "1/1")
    api.ask("/browser/server/stats/1/1")
    for table in ("activity", "locks", "prepared", "config"):
        api.ask(f"/dashboard/{table}/1")
    print(api.requests, "requests for the tabs of objects")
    for label, part in DEFINITIONS.items():
        if part not in api.definitions.get(label, ""):
            failures.append(f"the SQL of {label} lacks {part}: {api.definitions.get(label)}")


print("pgAdmin", version("pgadmin4"))
create_readings()
sql(OBJECTS)
with serving(start_pgadmin(), f"{URL}/misc/ping"), sync_playwright() as playwright:
    only_local = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    browser = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=[only_local, "--no-proxy-server"])
    window = browser.new_page(viewport={"width": 1400, "height": 1200})
    window.set_default_timeout(90_000)
    window.on("response", note_failure)
    try:
        use_pgadmin(window)
    finally:
        print(*failures, sep="\n")
        photograph(window, "last")
expect(len(failures), 0)
