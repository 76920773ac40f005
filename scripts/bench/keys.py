#!/usr/bin/env python3
"""Measures reads and writes of ordinary tables by their keys and indexes with pgbench, on Hypertide and on PostgreSQL."""

import argparse
import os
import statistics
import sys
import time
from contextlib import ExitStack
from typing import NamedTuple
from urllib.request import urlopen

import loads
import page
import servers
import tpcb
from pgbench import PgbenchScript
from servers import RunningServer
from write_loads import LoadSize

FLUSH_SECONDS_MAX = 180
SCHEMA = [
    "CREATE TABLE customers (id int PRIMARY KEY, email text, name text)",
    "INSERT INTO customers SELECT n, 'User' || n || '@example.com', md5(n::text) FROM generate_series(1, {rows}) n",
    "CREATE UNIQUE INDEX ON customers (lower(email))",
    "CREATE TABLE orders (id int PRIMARY KEY, customer int, total float8, note text)",
    "INSERT INTO orders SELECT n, 1 + n::bigint * 7919 % ({rows} / 20), n % 977, left(md5(n::text), 12) FROM generate_series(1, {rows}) n",
    "CREATE INDEX ON orders (customer)",
    "CREATE TABLE items (id int PRIMARY KEY, order_id int, amount int)",
    "INSERT INTO items SELECT n, 1 + n::bigint * 104729 % {rows}, n % 9 FROM generate_series(1, {rows}) n",
    "CREATE TABLE events (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), kind int)",
    "INSERT INTO events (kind) SELECT n % 9 FROM generate_series(1, {rows}) n",
    "CREATE TABLE accounts (id int PRIMARY KEY, balance int)",
    "INSERT INTO accounts SELECT n, 0 FROM generate_series(1, 50000) n",
    "CREATE TABLE latest (device int PRIMARY KEY, value float8)",
    "CREATE TABLE readings (device int, value float8)",
    """CREATE FUNCTION keep_latest() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       INSERT INTO latest VALUES (NEW.device, NEW.value) ON CONFLICT (device) DO UPDATE SET value = excluded.value;
       RETURN NULL; END $$""",
    "CREATE TRIGGER keep_latest AFTER INSERT ON readings FOR EACH ROW EXECUTE FUNCTION keep_latest()",
    "CREATE TABLE jobs (id int PRIMARY KEY, payload text)",
    "INSERT INTO jobs SELECT n, 'job' FROM generate_series(1, 100000) n",
    "CREATE TABLE tasks (id int PRIMARY KEY, state text, priority int, due int)",
    "INSERT INTO tasks SELECT n, CASE WHEN n % 7 < 3 THEN 'ready' ELSE 'done' END, n % 3, n::bigint * 7919 % {rows} FROM generate_series(1, {rows}) n",
    "CREATE INDEX ON tasks (state, priority, due)",
    """CREATE FUNCTION clamp(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
       IF n > 5000 THEN RETURN 5000; END IF; RETURN n; END $$""",
    "CREATE SEQUENCE numbers",
    "CREATE TABLE notes (id bigint PRIMARY KEY, item int REFERENCES items ON DELETE CASCADE, body text)",
    "CREATE INDEX ON notes (item)",
    """CREATE FUNCTION name_of(k int) RETURNS text LANGUAGE plpgsql STABLE AS $$ BEGIN
       RETURN (SELECT name FROM customers WHERE id = k); END $$""",
    """CREATE PROCEDURE raise_total(k int) LANGUAGE plpgsql AS $$ BEGIN UPDATE orders SET total = total + 1 WHERE id = k; END $$""",
    "CREATE TABLE profiles (id int PRIMARY KEY, tenant int, name text, updated timestamptz)",
    "INSERT INTO profiles SELECT n, 1, 'old' FROM generate_series(1, 50000) n",
    "CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.updated := now(); RETURN NEW; END $$",
    "CREATE TRIGGER touch BEFORE UPDATE ON profiles FOR EACH ROW EXECUTE FUNCTION touch()",
    "ALTER TABLE profiles ENABLE ROW LEVEL SECURITY",
    "CREATE POLICY own ON profiles USING (tenant = current_setting('app.tenant')::int)",
    "CREATE ROLE tenant IN ROLE pg_read_all_data, pg_write_all_data",
    "CREATE TABLE owners (id int PRIMARY KEY)",
    "INSERT INTO owners SELECT generate_series(1, 50000)",
    "CREATE TABLE visits (id bigserial PRIMARY KEY, owner int REFERENCES owners)",
    "CREATE TABLE payments (time timestamptz NOT NULL, account int, amount int)",
    "CREATE TABLE prices (id int PRIMARY KEY, amount numeric(10, 2), label text)",
    "INSERT INTO prices SELECT n, 1, 'old' FROM generate_series(1, 50000) n",
    "CREATE TABLE audit (id bigserial PRIMARY KEY, action text, was jsonb, became jsonb)",
    """CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       INSERT INTO audit (action, was, became) VALUES (TG_OP, to_jsonb(OLD), to_jsonb(NEW)); RETURN NULL; END $$""",
    "CREATE TRIGGER audit AFTER UPDATE ON prices FOR EACH ROW EXECUTE FUNCTION audit()",
    "CREATE TABLE counts (device int PRIMARY KEY, n bigint)",
    "INSERT INTO counts SELECT generate_series(1, 1000), 0",
    "CREATE TABLE pings (device int, value float8)",
    """CREATE FUNCTION count_ping() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       UPDATE counts SET n = n + 1 WHERE device = NEW.device; RETURN NULL; END $$""",
    "CREATE TRIGGER count_ping AFTER INSERT ON pings FOR EACH ROW EXECUTE FUNCTION count_ping()",
    "CREATE TABLE mails (id int PRIMARY KEY, sent boolean, due int)",
    "INSERT INTO mails SELECT n, n <= 90000, n FROM generate_series(1, 200000) n",
    "CREATE INDEX ON mails (due) WHERE NOT sent",
    "CREATE TABLE sensors (id int PRIMARY KEY, name text UNIQUE, scale float8)",
    "INSERT INTO sensors SELECT n, 'sensor-' || n, 1 + n % 3 FROM generate_series(1, 1000) n",
    "CREATE TABLE samples (name text, sensor int, value float8)",
    """CREATE FUNCTION resolve_sensor() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
       SELECT id, NEW.value * scale INTO NEW.sensor, NEW.value FROM sensors WHERE name = NEW.name; RETURN NEW; END $$""",
    "CREATE TRIGGER resolve_sensor BEFORE INSERT ON samples FOR EACH ROW EXECUTE FUNCTION resolve_sensor()",
    "CREATE TABLE lines (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), account int, amount int)",
    """CREATE PROCEDURE book(first int) LANGUAGE plpgsql AS $$ BEGIN FOR n IN first..first + 49 LOOP
       INSERT INTO lines (account, amount) VALUES (n, 1); UPDATE accounts SET balance = balance + 1 WHERE id = n;
       END LOOP; END $$""",
    "CREATE TABLE products (id int PRIMARY KEY, doc jsonb)",
    "INSERT INTO products SELECT n, jsonb_build_object('sku', 's' || n, 'size', n % 9) FROM generate_series(1, {rows}) n",
    "CREATE INDEX ON products ((doc ->> 'sku'))",
    "ANALYZE",
]


class KeyLoad(NamedTuple):
    """Statements of pgbench, in which `:k` is a random key."""

    name: str
    text: str
    # The share of PostgreSQL's rate that Hypertide aims at.
    goal: float | None = None
    clients: int = 8


# Precedes a query that has few variants, so that it measures an index and not the lookup cache. Other servers lack the setting.
UNCACHED = "\\if :round = 1\nSELECT set_config(name, 'off', false) FROM pg_settings WHERE name = 'hypertide.enable_lookup_cache';\n\\endif\n"
LOADS = [
    KeyLoad("a row by its primary key", "SELECT * FROM customers WHERE id = :k", 0.2),
    KeyLoad("20 scattered rows by an index", "\\set customer 1 + (:k - 1) / 20\nSELECT * FROM orders WHERE customer = :customer", 0.15),
    KeyLoad("a row by a unique index on `lower(email)`", "SELECT * FROM customers WHERE lower(email) = 'user:k@example.com'", 0.15),
    KeyLoad("one row through three tables, joined by their keys",
            "SELECT c.name, o.total, i.amount FROM items i JOIN orders o ON o.id = i.order_id "
            "JOIN customers c ON c.id = o.customer WHERE i.id = :k", 0.15),
    KeyLoad("INSERT with a random UUID as key, RETURNING", "INSERT INTO events (kind) VALUES (1) RETURNING id", 0.15),
    KeyLoad("INSERT into the table with `lower(email)`",
            "\\set id :timed * 1000000000 + 100000000 + :n\nINSERT INTO customers VALUES (:id, 'User:id@example.com', 'new')", 0.15),
    KeyLoad("UPDATE by key", "UPDATE orders SET total = total + 1 WHERE id = :k", 0.15),
    KeyLoad("BEGIN, SELECT, UPDATE, COMMIT; 50,000 rows",
            "\\set id random(1, 50000)\nBEGIN;\nSELECT balance FROM accounts WHERE id = :id;\n"
            "UPDATE accounts SET balance = balance + 1 WHERE id = :id;\nCOMMIT", 0.15),
    KeyLoad("upsert of the last value of one of 1,000 devices",
            "\\set device random(1, 1000)\n"
            "INSERT INTO latest VALUES (:device, :k) ON CONFLICT (device) DO UPDATE SET value = excluded.value", 0.15),
    KeyLoad("100 rows whose AFTER trigger does that upsert, 2 clients",
            "INSERT INTO readings SELECT :client_id * 100 + d, :k FROM generate_series(1, 100) d", 0.1, clients=2),
    KeyLoad("take the oldest of 100,000 jobs by SKIP LOCKED, 4 clients",
            "DELETE FROM jobs WHERE id = (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING payload", 0.1, clients=4),
    KeyLoad("a PL/pgSQL function of one IF over 10,000 rows, 1 client", "SELECT sum(clamp(id)) FROM accounts WHERE id <= 10000", 0.5, clients=1),
    KeyLoad("`nextval`", "SELECT nextval('numbers')"),
    KeyLoad("a PL/pgSQL function that reads a row by key", "SELECT name_of(:k)"),
    KeyLoad("a procedure that updates a row by key", "CALL raise_total(:k)"),
    KeyLoad("a row by key, with `current_user` and a changing comment", "SELECT name, current_user FROM customers WHERE id = :k /* request :k */"),
    KeyLoad("INSERT with `nextval` and a subquery", "INSERT INTO notes VALUES (nextval('numbers'), :k, (SELECT name FROM customers WHERE id = :k))"),
    KeyLoad("INSERT with a serial key and a foreign key", "\\set id random(1, 50000)\nINSERT INTO visits (owner) VALUES (:id)"),
    KeyLoad("UPDATE by key, whose trigger sets the time", "\\set id random(1, 50000)\nUPDATE profiles SET name = 'new' WHERE id = :id"),
    KeyLoad("DELETE by key with a cascade", "DELETE FROM items WHERE id = :k"),
    KeyLoad("a block with an UPDATE that also assigns a unique key", "BEGIN;\nUPDATE customers SET email = 'User:k@example.com', name = 'new' WHERE id = :k;\nCOMMIT"),
    KeyLoad("a block with an UPDATE by key and a further condition", "BEGIN;\nUPDATE orders SET total = total + 1 WHERE id = :k AND total >= 0;\nCOMMIT"),
    KeyLoad("a block with an UPDATE by `lower(email)`", "BEGIN;\nUPDATE customers SET name = 'new' WHERE lower(email) = 'user:k@example.com';\nCOMMIT"),
    KeyLoad("a block with an UPDATE from VALUES",
            "BEGIN;\nUPDATE orders o SET total = v.total FROM (VALUES (:k, 1)) v (id, total) WHERE o.id = v.id;\nCOMMIT"),
    KeyLoad("a block with a MERGE that updates",
            "BEGIN;\nMERGE INTO orders o USING (VALUES (:k)) v (id) ON o.id = v.id "
            "WHEN MATCHED THEN UPDATE SET total = total + 1 WHEN NOT MATCHED THEN INSERT VALUES (v.id);\nCOMMIT"),
    KeyLoad("a block with an UPDATE under row security, whose trigger sets the time",
            "\\set id random(1, 50000)\nBEGIN;\nSET LOCAL ROLE tenant;\nSET LOCAL app.tenant = 1;\n"
            "UPDATE profiles SET name = 'new' WHERE id = :id;\nCOMMIT"),
    KeyLoad("a block with an INSERT into a table without a key, and then an UPDATE",
            "\\set id random(1, 50000)\nBEGIN;\nINSERT INTO payments VALUES (now(), :id, 1);\n"
            "UPDATE accounts SET balance = balance + 1 WHERE id = :id;\nCOMMIT"),
    KeyLoad("a row by EXECUTE",
            "\\if :round = 1\nPREPARE find (int) AS SELECT * FROM customers WHERE id = $1;\n\\endif\nEXECUTE find (:k)"),
    KeyLoad("the 10 greatest values of an indexed column that may be NULL", UNCACHED + "SELECT * FROM orders ORDER BY customer DESC LIMIT 10"),
    KeyLoad("two rows by an OR of two indexes", "SELECT * FROM customers WHERE id = :k / 2 OR lower(email) = 'user:k@example.com'"),
    KeyLoad("the 10 rows after a pair of values", "SELECT * FROM orders WHERE (customer, id) > (:k / 20, :k) ORDER BY customer, id LIMIT 10"),
    KeyLoad("the 10 newest rows of a join",
            UNCACHED + "SELECT o.*, c.name FROM orders o JOIN customers c ON c.id = o.customer ORDER BY o.id DESC LIMIT 10"),
    KeyLoad("a row by `ctid`", "SELECT * FROM customers WHERE ctid IN (SELECT ctid FROM customers WHERE id = :k)"),
    KeyLoad("a row by the prefix of a regular expression", "SELECT * FROM customers WHERE lower(email) ~ '^user:k@'"),
    KeyLoad("a row by an indexed member of a document", "SELECT * FROM products WHERE doc ->> 'sku' = 's:k'"),
    KeyLoad("300 rows by a list of keys",
            UNCACHED + f"\\set end random(10, 99)\nSELECT * FROM customers WHERE id IN ({', '.join(f'{start}:end' for start in range(100, 1000, 3))})"),
    KeyLoad("take the next ready task by priority and SKIP LOCKED, 4 clients",
            "UPDATE tasks SET state = 'done' WHERE id = "
            "(SELECT id FROM tasks WHERE state = 'ready' ORDER BY priority, due LIMIT 1 FOR UPDATE SKIP LOCKED)", clients=4),
    KeyLoad("take the next unsent mail by a partial index, 4 clients",
            "UPDATE mails SET sent = true WHERE id = (SELECT id FROM mails WHERE NOT sent ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED)", clients=4),
    KeyLoad("UPDATE of 50 rows whose AFTER trigger logs them as JSON, 2 clients",
            "\\set id random(1, 49950)\nUPDATE prices SET amount = amount + 1 WHERE id BETWEEN :id AND :id + 49", clients=2),
    KeyLoad("100 rows whose AFTER trigger raises a counter, 2 clients",
            "INSERT INTO pings SELECT :client_id * 100 + d, :k FROM generate_series(1, 100) d", clients=2),
    KeyLoad("one of 1,000 rows that do not change, by its name", "\\set id random(1, 1000)\nSELECT * FROM sensors WHERE name = 'sensor-:id'"),
    KeyLoad("100 rows whose BEFORE trigger looks up such a row, 2 clients",
            "INSERT INTO samples SELECT 'sensor-' || 1 + (:k + d) % 1000, NULL, d FROM generate_series(1, 100) d", clients=2),
    KeyLoad("a search of 5,000 rows for a new pattern", "SELECT * FROM customers WHERE id <= 5000 AND email ILIKE '%:k%' LIMIT 10"),
    KeyLoad("INSERT of the records of a document",
            """INSERT INTO lines (account, amount) SELECT * FROM jsonb_to_recordset('[{"a": :k, "b": 1}, {"a": 1, "b": 2}]') r (a int, b int)"""),
    KeyLoad("a block with 10 INSERTs", "BEGIN;\n" + "INSERT INTO lines (account, amount) VALUES (:k, 1);\n" * 10 + "COMMIT"),
    KeyLoad("a procedure whose loop runs 50 INSERTs and UPDATEs, 1 client", "\\set id random(1, 49950)\nCALL book(:id)", clients=1),
]
TPCB_NAME = "pgbench's own script, 16 clients over all access nodes"
TPCB_GOAL = 0.15
# The goals of other spellings of loads on hypertables, by their names in `loads.py`.
SPELLINGS = {"upsert-select": 0.5, "panel-computed": 1, "panel-computed-mixed": 0.7, "last-computed": 0.1}


def count_unflushed(server: RunningServer) -> float:
    """Returns the number of rows that data nodes hold only in memory."""
    rows = 0.0
    for address in servers.read_endpoints(server.directory, "http").values():
        with urlopen(f"http://{address}/metrics", timeout=60) as metrics:
            rows += sum(float(line.split()[-1]) for line in metrics if line.startswith(b"hypertide_rows_in_memory"))
    return rows


def await_flush(server: RunningServer) -> None:
    """Waits until the loaded rows lie in segments, as those of an application do. Each table's last ones take a minute."""
    deadline = time.monotonic() + FLUSH_SECONDS_MAX
    while count_unflushed(server) > 0:
        if time.monotonic() > deadline:
            sys.exit("the rows were not flushed")
        time.sleep(1)


def measure_rates(running: list[RunningServer], chosen: list[KeyLoad], options: argparse.Namespace) -> list[list[float]]:
    """Fills the tables, and returns the transactions per second of each load on each server. Several servers take turns."""
    for server in running:
        server.execute(*(statement.replace("{rows}", str(options.rows)) for statement in SCHEMA))
    for server in running:
        if server.is_hypertide:
            await_flush(server)
    rates = []
    for load in chosen:
        script = PgbenchScript(f"\\set k random(1, {options.rows})\n{load.text}", load.clients, "simple")
        for server in running:
            script.warm_up(server)
        own = [script.run(server, options.seconds).rate for server in running]
        if len(running) > 1:
            again = [script.run(server, options.seconds, 2).rate for server in reversed(running)]
            own = [statistics.mean(pair) for pair in zip(own, reversed(again), strict=True)]
        rates.append(own)
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1_000_000, help="rows of each large table")
    parser.add_argument("--seconds", type=int, default=3, help="length of each load on each server")
    parser.add_argument("--only", default="", metavar="TEXT", help="runs the loads whose name contains this text")
    parser.add_argument("--baseline", metavar="BINARY",
                        help="also runs the loads on ordinary tables, except pgbench's own script, with this older binary, in turns")
    options = parser.parse_args()
    chosen = [load for load in LOADS if options.only in load.name]
    spellings = {name: goal for name, goal in SPELLINGS.items() if options.only in name}
    runs_tpcb = options.only in TPCB_NAME
    if not chosen and not spellings and not runs_tpcb:
        parser.error(f"no load has {options.only!r} in its name")
    if options.baseline and not chosen:
        parser.error("--baseline compares neither pgbench's own script nor the loads on hypertables, and no other load is chosen")
    servers.clean_up_on_sigterm()
    binary = os.environ["HYPERTIDE_BIN"]
    results = []
    if chosen:
        with ExitStack() as cleanup:
            clusters = [servers.start_hypertide(own, cleanup) for own in (binary, options.baseline) if own]
            hypertide = measure_rates(clusters, chosen, options)
        if options.baseline:
            page.print_baseline("Each second", {load.name: (new, old) for load, (new, old) in zip(chosen, hypertide, strict=True)})
        with ExitStack() as cleanup:
            postgres = measure_rates([servers.start_postgres(cleanup)], chosen, options)
        results = [(load.name, own[0], other[0], load.goal) for load, own, other in zip(chosen, hypertide, postgres, strict=True)]
    if runs_tpcb:
        results.append((TPCB_NAME, *tpcb.measure_both(binary, tpcb.TpcbRun(options.seconds)), TPCB_GOAL))
    size = LoadSize(options.seconds, options.rows)
    results += [(name, loads.measure(name, binary, size)[0], loads.measure(name, None, size)[0], goal) for name, goal in spellings.items()]
    print("\n| Each second | Hypertide | PostgreSQL | Ratio | Goal |\n|---|--:|--:|--:|--:|")
    for name, own, other, goal in results:
        print(f"| {name} | {own:,.{int(own < 10)}f} | {other:,.0f} | {own / other:.3f} | {goal or ''} |")
    if shares := [own / other / goal for _, own, other, goal in results if goal]:
        print(f"\nGeometric mean of ratio over goal: {statistics.geometric_mean(shares):.2f}")


if __name__ == "__main__":
    main()
