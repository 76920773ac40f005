#!/usr/bin/env python3
"""Runs pgbench's built-in script over all access nodes and on PostgreSQL. No transaction may fail, and the sums must be equal."""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import NamedTuple

import servers
from pgbench import parse_report
from servers import RunningServer, find_program, output, url_of

BALANCES = [("accounts", "aid", "abalance"), ("tellers", "tid", "tbalance"), ("branches", "bid", "bbalance")]


class TpcbRun(NamedTuple):
    seconds: int = 30
    scale: int = 10
    clients: int = 16
    protocol: str = "simple"


def measure_rate(server: RunningServer, options: TpcbRun) -> float:
    """Fills the tables, runs one pgbench for each access node, and returns their transactions per second."""
    pgbench = find_program("pgbench")
    addresses = list(servers.read_endpoints(server.directory, "pg").values()) if server.is_hypertide else [server.address]
    addresses = addresses[:options.clients]
    start = time.perf_counter()
    output(pgbench, "-i", "-s", options.scale, url_of(server.address))
    loaded = time.perf_counter()

    def run_share(number: int) -> int:
        clients = len(range(number, options.clients, len(addresses)))
        # Without -n, each pgbench would truncate the history that the others write.
        report = output(pgbench, "-n", "-c", clients, "-T", options.seconds, "-M", options.protocol, "--random-seed", "rand",
                        url_of(addresses[number]), seconds=options.seconds + servers.COMMAND_SECONDS_MAX)
        return parse_report(report).statements

    with ThreadPoolExecutor(len(addresses)) as pool:
        transactions = sum(pool.map(run_share, range(len(addresses))))
    rate = transactions / (time.perf_counter() - loaded)
    check_balances(server, transactions)
    print(f"{'Hypertide' if server.is_hypertide else 'PostgreSQL':10} {rate:8,.0f} transactions/s; {transactions:,} committed, "
          f"none failed, sums equal; pgbench -i took {loaded - start:.1f} s", flush=True)
    return rate


def check_balances(server: RunningServer, transactions: int) -> None:
    """Compares the sum of each table, and each changed balance, with the history."""
    server.expect("SELECT count(*) FROM pgbench_history", (transactions,))
    for table, key, balance in BALANCES:
        server.expect(f"SELECT sum({balance}) FROM pgbench_{table}", *server.query("SELECT sum(delta) FROM pgbench_history"))
        due = server.query(f"SELECT {key}, sum(delta) FROM pgbench_history GROUP BY 1 HAVING sum(delta) <> 0 ORDER BY 1")
        server.expect(f"SELECT {key}, {balance} FROM pgbench_{table} WHERE {balance} <> 0 ORDER BY 1", *due)


def measure_both(binary: str, options: TpcbRun) -> tuple[float, float]:
    """Returns the rates of Hypertide and of PostgreSQL, each on new servers."""
    with ExitStack() as cleanup:
        hypertide = measure_rate(servers.start_hypertide(binary, cleanup), options)
    with ExitStack() as cleanup:
        return hypertide, measure_rate(servers.start_postgres(cleanup), options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.set_defaults(**TpcbRun()._asdict())
    parser.add_argument("--scale", type=int, help="branches, each with 100,000 accounts")
    parser.add_argument("--clients", type=int, help="clients in all")
    parser.add_argument("--seconds", type=int, help="length of the run on each server")
    parser.add_argument("--protocol", choices=["simple", "extended", "prepared"])
    options = TpcbRun(**vars(parser.parse_args()))
    servers.clean_up_on_sigterm()
    hypertide, postgres = measure_both(os.environ["HYPERTIDE_BIN"], options)
    print(f"Hypertide has {hypertide / postgres:.1%} of PostgreSQL's rate")


if __name__ == "__main__":
    main()
