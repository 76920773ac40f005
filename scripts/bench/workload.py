"""Tables and queries of the comparison. The rows of `cpu` come from `hypertide bench gen`: 100 hosts, one row each in 10 s."""

from datetime import datetime, timedelta, timezone

HOSTS = 100
START = datetime(2016, 1, 1, tzinfo=timezone.utc)
TAGS = "hostname region datacenter rack os arch team service service_version service_environment".split()
METRICS = [f"usage_{name}" for name in "user system idle nice iowait irq softirq steal guest guest_nice".split()]

CPU_COLUMNS = ", ".join([f"{tag} text" for tag in TAGS] + [f"{metric} double precision" for metric in METRICS])
CREATE_HOSTS = "CREATE TABLE hosts (name text, site text, cores int, PRIMARY KEY (name))"
FILL_HOSTS = "INSERT INTO hosts VALUES " + ", ".join(f"('host_{n}', 'site_{n % 20}', {2 << n % 4})" for n in range(HOSTS))


def parameters(random, rows):
    """Returns random values for all parameters of the queries."""
    seconds = rows // HOSTS * 10
    start = START + timedelta(seconds=random.randrange(max(seconds - 48 * 3600, 1)))
    values = {f"host{at}": f"host_{host}" for at, host in enumerate(random.sample(range(HOSTS), 8))}
    values |= {f"hour{hours}": start + timedelta(hours=hours) for hours in (0, 1, 8, 12, 48)}
    return values | {"site": f"site_{random.randrange(20)}"}


def _hosts(count):
    return f"hostname IN ({', '.join(f'%(host{at})s' for at in range(count))})"


def _hours(count):
    return f"time >= %(hour0)s AND time < %(hour{count})s"


def _each(function, metrics):
    return ", ".join(f"{function}({metric})" for metric in METRICS[:metrics])


def _maxima(unit, metrics, hosts, hours):
    return (f"SELECT date_trunc('{unit}', time) AS bucket, {_each('max', metrics)} FROM cpu "
            f"WHERE {_hosts(hosts)} AND {_hours(hours)} GROUP BY bucket ORDER BY bucket")


def _averages(metrics, where):
    return (f"SELECT date_trunc('hour', time) AS bucket, hostname, {_each('avg', metrics)} FROM cpu {where} "
            "GROUP BY bucket, hostname ORDER BY bucket, hostname")


_JOINED = "cpu JOIN hosts ON hosts.name = cpu.hostname"

# Queries by group and name. Each has exactly one right answer.
QUERIES = {
    "Short statements": {
        "constant": "SELECT 1",
        "row-by-key": "SELECT * FROM hosts WHERE name = %(host0)s",
        "last-row-of-host": "SELECT * FROM cpu WHERE hostname = %(host0)s ORDER BY time DESC LIMIT 1",
        "newest-10": "SELECT * FROM cpu ORDER BY time DESC, hostname LIMIT 10",
    },
    "The 15 query types of TSBS": {
        **{f"single-groupby-{metrics}-{hosts}-{hours}": _maxima("minute", metrics, hosts, hours)
           for metrics in (1, 5) for hosts, hours in ((1, 1), (1, 12), (8, 1))},
        "cpu-max-all-1": _maxima("hour", 10, 1, 8),
        "cpu-max-all-8": _maxima("hour", 10, 8, 8),
        "double-groupby-1": _averages(1, f"WHERE {_hours(12)}"),
        "double-groupby-5": _averages(5, f"WHERE {_hours(12)}"),
        "double-groupby-all": _averages(10, f"WHERE {_hours(12)}"),
        "high-cpu-1": f"SELECT * FROM cpu WHERE usage_user > 90 AND {_hours(12)} AND {_hosts(1)}",
        "high-cpu-all": f"SELECT * FROM cpu WHERE usage_user > 90 AND {_hours(12)}",
        "lastpoint": "SELECT DISTINCT ON (hostname) * FROM cpu ORDER BY hostname, time DESC",
        "groupby-orderby-limit": "SELECT date_trunc('minute', time) AS bucket, max(usage_user) FROM cpu "
                                 "WHERE time < %(hour12)s GROUP BY bucket ORDER BY bucket DESC LIMIT 5",
    },
    "Averages over two days": {
        "double-groupby-1-48": _averages(1, f"WHERE {_hours(48)}"),
        "double-groupby-all-48": _averages(10, f"WHERE {_hours(48)}"),
    },
    "The two queries of the demo": {
        "hour-by-host": _averages(1, "") + " LIMIT 100",
        "hour-of-one-host": _averages(1, f"WHERE {_hosts(1)}") + " LIMIT 100",
    },
    "Joins and selective filters, in the manner of RTABench": {
        "join-one-site": f"SELECT hostname, avg(usage_user) FROM {_JOINED} WHERE site = %(site)s GROUP BY hostname",
        "join-all-sites": f"SELECT site, sum(usage_user * cores) FROM {_JOINED} WHERE {_hours(12)} GROUP BY site",
        "semi-join": f"SELECT name FROM hosts WHERE name IN (SELECT hostname FROM cpu WHERE usage_idle < 1 AND {_hours(1)})",
    },
    "Scans of all rows, in the manner of ClickBench": {
        "count-filtered": "SELECT count(*) FROM cpu WHERE usage_user > 50",
        "count-distinct": "SELECT region, count(DISTINCT rack) FROM cpu GROUP BY region",
        "count-like": "SELECT count(*) FROM cpu WHERE datacenter LIKE '%%east%%'",
        "top-groups": "SELECT service, team, count(*) AS n FROM cpu GROUP BY service, team ORDER BY n DESC, service, team LIMIT 10",
    },
}
