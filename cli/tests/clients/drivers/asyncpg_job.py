"""asyncpg: a pool, binary COPY, cursors, types that it looks up, and its statement cache during a migration."""

import asyncio
from datetime import timedelta
from decimal import Decimal

import asyncpg
from checks import DATABASE_URL, START, create_readings, expect, sql


async def follow_migration(connection: asyncpg.Connection) -> None:
    sql("CREATE TABLE limits (low int, high int); INSERT INTO limits VALUES (1, 9)")
    expect(dict(await connection.fetchrow("SELECT * FROM limits")), {"low": 1, "high": 9})
    sql("ALTER TABLE limits DROP low, ADD step int DEFAULT 0")
    expect(dict(await connection.fetchrow("SELECT * FROM limits")), {"high": 9, "step": 0})
    sql("ALTER TABLE limits ADD unit text")
    expect(dict(await connection.fetchrow("SELECT * FROM limits")), {"high": 9, "step": 0, "unit": None})


async def main() -> None:
    async with asyncpg.create_pool(DATABASE_URL, min_size=3, max_size=3) as pool:
        await pool.executemany("INSERT INTO readings VALUES ($1, $2, $3)", [(START, f"m{n}", n) for n in range(20)])
        await pool.copy_records_to_table("readings", records=[(START, f"c{n}", n) for n in range(30)])
        counts = (pool.fetchval("SELECT count(*) FROM readings WHERE device LIKE $1", f"{first}%") for first in "cdm")
        expect(await asyncio.gather(*counts), [30, 300, 20])
        values = (Decimal("1.50"), timedelta(hours=26), [START], b"\0")
        expect(tuple(await pool.fetchrow("SELECT $1::numeric, $2::interval, $3::timestamptz[], $4::bytea", *values)), values)
        async with pool.acquire() as connection:
            async with connection.transaction():
                rows = connection.cursor("SELECT value FROM readings WHERE device = $1 ORDER BY time", "d0")
                expect([row["value"] async for row in rows], list(range(0, 300, 3)))
            await follow_migration(connection)
        sql("CREATE TYPE level AS ENUM ('low', 'high')")
        expect(await pool.fetchval("SELECT $1::level || $2::level[]", "high", ["low"]), ["high", "low"])


print(asyncpg.__version__)
create_readings()
asyncio.run(main())
