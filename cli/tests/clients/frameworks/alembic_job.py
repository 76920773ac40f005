"""Alembic: generates and applies two migrations, finds nothing to change after each, and takes both back."""

from pathlib import Path

import alembic
from alembic import command
from alembic.config import Config
from checks import SQLALCHEMY_URL, expect, make_hypertable, sql
from sensor_models import Sample, Sensor
from sqlalchemy import Column, Index, Integer, Numeric, String


def migrate() -> None:
    command.revision(config, autogenerate=True)
    command.upgrade(config, "head")
    command.check(config)


print(alembic.__version__)
command.init(Config("alembic.ini"), "migrations")
environment = Path("migrations/env.py")
models = "from sensor_models import Base\ntarget_metadata = Base.metadata"
text = environment.read_text().replace("target_metadata = None", models)
environment.write_text(text.replace("connection=connection", "connection=connection, compare_server_default=True"))
config = Config("alembic.ini")
config.set_main_option("sqlalchemy.url", SQLALCHEMY_URL)
migrate()
make_hypertable("samples")
sql("INSERT INTO sensors (name, quantity) VALUES ('roof', 'RAIN'); INSERT INTO samples VALUES (1, now(), 1.5)")
command.check(config)

Sensor.__table__.c.name.type = String(100)
Sample.__table__.c.value.type = Numeric(10, 2)
Sample.__table__.append_column(Column("quality", Integer, nullable=False, server_default="5"))
Index("by_quality", Sample.__table__.c.quality)
migrate()
expect(sql("SELECT value::text, quality FROM samples"), [("1.50", 5)])
command.downgrade(config, "-1")
expect(sql("SELECT value::text FROM samples"), [("1.5",)])
command.downgrade(config, "base")
expect(sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'"), [("alembic_version",)])
