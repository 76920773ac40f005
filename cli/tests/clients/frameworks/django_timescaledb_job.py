"""django-timescaledb: its migrations create a hypertable, convert a table with rows and change an interval; then its queries."""

import os
from importlib.metadata import version
from pathlib import Path

from checks import append, expect, run, sql

MODELS = """
    from timescale.db.models.fields import TimescaleDateTimeField
    from timescale.db.models.models import TimescaleModel

    class Reading(TimescaleModel):
        value = models.FloatField()

    class Event(models.Model):
        time = models.DateTimeField()
"""
TESTS = """
    from datetime import UTC, datetime
    from django.db.models import Sum
    from .models import Reading

    class Queries(TestCase):
        def test_buckets(self):
            start, end = (datetime(2024, 1, day, tzinfo=UTC) for day in (1, 4))
            Reading.objects.bulk_create(Reading(time=start.replace(day=day, hour=hour), value=day) for day in (1, 3) for hour in (5, 6))
            days = Reading.timescale.time_bucket("time", "1 day").annotate(sum=Sum("value"))
            self.assertEqual([day["sum"] for day in days], [6, 2])
            days = Reading.timescale.time_bucket_gapfill("time", "1 day", start, end).annotate(sum=Sum("value"))
            self.assertEqual([day["sum"] for day in days.order_by("bucket")], [2, None, 6])
"""


def migrate() -> dict[str, str]:
    """Returns the chunk interval of each hypertable."""
    run("python", "manage.py", "makemigrations")
    run("python", "manage.py", "migrate")
    return dict(sql("SELECT hypertable_name, time_interval::text FROM timescaledb_information.dimensions"))


print(version("django-timescaledb"))
run("django-admin", "startproject", "project", ".")
run("python", "manage.py", "startapp", "weather")
database = {"ENGINE": "timescale.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
append("project/settings.py", f"DATABASES['default'] = {database}\nINSTALLED_APPS += ['weather']\n")
append("weather/models.py", MODELS)
append("weather/tests.py", TESTS)
expect(migrate(), {"weather_reading": "1 day"})

sql("INSERT INTO weather_event (time) VALUES ('2024-01-01'), ('2024-02-01')")
models = Path("weather/models.py")
plain = models.read_text()
for interval in "2 days", "5 days":
    models.write_text(plain.replace("models.DateTimeField()", f"TimescaleDateTimeField(interval='{interval}')"))
    expect(migrate(), {"weather_reading": "1 day", "weather_event": interval})
expect(sql("SELECT id FROM weather_event ORDER BY time"), [(1,), (2,)])
expect("Ran 1 test" in run("python", "manage.py", "test", "--noinput"), True)
