"""PgBouncer in transaction mode: six clients share two connections, and log in with a password that it reads from pg_shadow."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import psycopg
from checks import append, create_readings, expect, expect_error, free_port, sql

PORT = free_port()


def connect(password: str) -> psycopg.Connection:
    return psycopg.connect(port=PORT, user="application", password=password, prepare_threshold=None)


def write(client: int) -> None:
    with connect("secret") as connection:
        connection.execute(f"SET application_name = 'client {client}'")
        for n in range(10):
            connection.commit()
            connection.execute("INSERT INTO readings VALUES (to_timestamp(%s), current_setting('application_name'))", (n,))


print(subprocess.check_output(["pgbouncer", "--version"], text=True).split()[1])
create_readings()
sql("CREATE ROLE application LOGIN PASSWORD 'secret'; GRANT INSERT ON readings TO application")
append(
    "pgbouncer.ini",
    f"""
    [databases]
    * = host={os.environ["PGHOST"]} port={os.environ["PGPORT"]} auth_user={os.environ["PGUSER"]}
    [pgbouncer]
    listen_addr = 127.0.0.1
    listen_port = {PORT}
    unix_socket_dir =
    auth_type = scram-sha-256
    pool_mode = transaction
    default_pool_size = 2
    """,
)
user = "postgres" if os.geteuid() == 0 else None
with subprocess.Popen(["pgbouncer", "pgbouncer.ini"], stderr=subprocess.PIPE, text=True, user=user) as pooler:
    try:
        expect(any("process up" in line for line in pooler.stderr or []), True)
        with ThreadPoolExecutor(6) as clients:
            list(clients.map(write, range(6)))
        with expect_error(psycopg.OperationalError):
            connect("wrong")
    finally:
        pooler.terminate()
        print(pooler.communicate()[1])
counts = sql("SELECT device, count(*) FROM readings WHERE value IS NULL GROUP BY 1 ORDER BY 1")
expect(counts, [(f"client {client}", 10) for client in range(6)])
