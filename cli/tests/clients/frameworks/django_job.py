"""Django, as a role that is no superuser: migrates a new project, changes a model, and runs its tests in their own database."""

import os
from pathlib import Path

import django
from checks import IS_HYPERTIDE, append, expect, run, sql

MODELS = """
    class Station(models.Model):
        name = models.CharField(max_length=20, unique=True)
        height = models.IntegerField(default=0)
        labels = models.JSONField(default=dict)
        keepers = models.ManyToManyField("auth.User")

        class Meta:
            constraints = [models.UniqueConstraint(models.functions.Lower("name"), name="one_spelling")]

    class Reading(models.Model):
        pk = models.CompositePrimaryKey("station", "time")
        station = models.ForeignKey(Station, models.CASCADE)
        time = models.DateTimeField()
        value = models.IntegerField()
"""
HYPERTABLE = """
    from django.db import migrations

    class Migration(migrations.Migration):
        dependencies = [("weather", "0001_initial")]
        operations = [migrations.RunSQL("SELECT create_hypertable('weather_reading', 'time')", migrations.RunSQL.noop)]
"""
TESTS = """
    from datetime import UTC, datetime
    from django.contrib.auth.models import User
    from django.db import IntegrityError, transaction
    from django.db.models import Sum
    from django.db.models.functions import TruncDay
    from django.test import TransactionTestCase
    from .models import Reading, Station

    class Queries:
        def test_readings(self):
            station, _ = Station.objects.update_or_create(name="Roof", defaults={"labels": {"floor": 3}})
            times = [datetime(2024, 1, day, hour, tzinfo=UTC) for day in (1, 20) for hour in range(10)]
            Reading.objects.bulk_create(Reading(station=station, time=time, value=time.day) for time in times)
            days = Reading.objects.filter(station__labels__floor=3).values(day=TruncDay("time")).annotate(sum=Sum("value"))
            self.assertEqual([day["sum"] for day in days.order_by("day")], [10, 200])
            self.assertEqual([row.time for row in Reading.objects.order_by("time").iterator(chunk_size=7)], times)
            with self.assertRaises(IntegrityError), transaction.atomic():
                Station.objects.create(name="ROOF")
            self.assertEqual(station.delete()[0], 21)

        def test_admin(self):
            self.client.force_login(User.objects.create_superuser("keeper"))
            self.assertContains(self.client.get("/admin/auth/user/?q=keep"), "1 user")

    class RolledBack(Queries, TestCase):
        pass

    class Committed(Queries, TransactionTestCase):
        reset_sequences = True
"""


def manage(*arguments: str) -> str:
    return run("python", "manage.py", *arguments)


print(django.__version__)
sql("CREATE ROLE application LOGIN CREATEDB; GRANT CREATE ON SCHEMA public TO application")
run("django-admin", "startproject", "project", ".")
manage("startapp", "weather")
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"], "USER": "application"}
append("project/settings.py", f"DATABASES['default'] = {database}\nINSTALLED_APPS += ['weather']\n")
append("weather/models.py", MODELS)
append("weather/tests.py", TESTS)
manage("makemigrations")
if IS_HYPERTIDE:
    append("weather/migrations/0002_hypertable.py", HYPERTABLE)
manage("migrate")
expect(sql("SELECT count(*) FROM auth_permission"), [(32,)])

sql("INSERT INTO weather_station VALUES (1, 'roof', 30, '{}')")
sql("INSERT INTO weather_reading (station_id, time, value) VALUES (1, now(), 7)")
models = Path("weather/models.py")
models.write_text(models.read_text().replace("IntegerField", "FloatField").replace("max_length=20", "max_length=50"))
manage("makemigrations")
manage("migrate")
expect(sql("SELECT height / 4, value / 2 FROM weather_station, weather_reading"), [(7.5, 3.5)])
expect("name = models.CharField(unique=True, max_length=50)" in manage("inspectdb", "weather_station"), True)

expect("Ran 4 tests" in manage("test", "--noinput"), True)
expect(sql("SELECT datname FROM pg_database WHERE datname LIKE 'test%'"), [])
manage("migrate", "weather", "zero")
expect(sql("SELECT tablename FROM pg_tables WHERE tablename LIKE 'weather%'"), [])
