"""The models of the jobs of SQLAlchemy and Alembic."""

import enum
from datetime import datetime
from decimal import Decimal

from sqlalchemy import (
    CheckConstraint,
    DateTime,
    ForeignKey,
    Identity,
    Index,
    Numeric,
    String,
    func,
    text,
)
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, relationship


class Base(DeclarativeBase):
    pass


class Quantity(enum.Enum):
    WIND = 1
    RAIN = 2


class Sensor(Base):
    __tablename__ = "sensors"
    __table_args__ = (
        CheckConstraint("price >= 0", name="has_price"),
        Index("one_active", "site", unique=True, postgresql_where=text("is_active")),
    )
    id: Mapped[int] = mapped_column(Identity(), primary_key=True)
    name: Mapped[str] = mapped_column(String(30), unique=True, comment="As on the label")
    site: Mapped[str | None] = mapped_column(index=True)
    quantity: Mapped[Quantity]
    price: Mapped[Decimal] = mapped_column(Numeric(8, 2), server_default="0")
    is_active: Mapped[bool] = mapped_column(server_default=text("true"))
    created: Mapped[datetime] = mapped_column(server_default=func.now())
    labels: Mapped[dict[str, str] | None] = mapped_column(JSONB)
    samples: Mapped[list["Sample"]] = relationship(cascade="all, delete", passive_deletes=True)


class Sample(Base):
    __tablename__ = "samples"
    # A hypertable gets this index unless it has it.
    __table_args__ = (Index("samples_time_idx", text("time DESC")),)
    sensor: Mapped[int] = mapped_column(ForeignKey("sensors.id", ondelete="CASCADE"), primary_key=True)
    time: Mapped[datetime] = mapped_column(DateTime(timezone=True), primary_key=True)
    value: Mapped[float]
