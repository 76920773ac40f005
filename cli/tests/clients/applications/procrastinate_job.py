"""procrastinate: installs its schema, and works off jobs with locks and retries. Only notifications wake its worker."""

import asyncio
import logging

import procrastinate
from checks import DATABASE_URL, WAIT_SECONDS_MAX, expect, expect_error, sql, wait_until

print(procrastinate.__version__)
logging.basicConfig(level=logging.WARNING)
app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=DATABASE_URL))
noted: list[int] = []


@app.task(name="note")
async def note(number: int) -> None:
    noted.append(number)


@app.task(name="flaky", retry=2, pass_context=True)
async def flaky(context: procrastinate.JobContext) -> None:
    if context.job.attempts == 0:
        raise RuntimeError("the first attempt fails")


async def wait_for_successes(count: int) -> None:
    query = "SELECT count(*) FROM procrastinate_jobs WHERE status = 'succeeded'"
    await asyncio.to_thread(wait_until, lambda: sql(query) == [(count,)])


async def main() -> None:
    async with app.open_async():
        await app.schema_manager.apply_schema_async()
        unique = await note.configure(queueing_lock="once").defer_async(number=-1)
        with expect_error(procrastinate.exceptions.AlreadyEnqueued):
            await note.configure(queueing_lock="once").defer_async(number=-2)
        expect(await app.job_manager.cancel_job_by_id_async(unique), True)
        await flaky.defer_async()
        await note.configure(lock="in order").batch_defer_async(*[{"number": n} for n in range(20)])
        await app.run_worker_async(wait=False)
        expect(noted, list(range(20)))

        work = app.run_worker_async(concurrency=4, fetch_job_polling_interval=10 * WAIT_SECONDS_MAX)
        worker = asyncio.create_task(work)
        for start in (20, 110):
            for number in range(start, start + 90):
                await note.defer_async(number=number)
            await wait_for_successes(start + 91)
        worker.cancel()
        with expect_error(asyncio.CancelledError):
            await worker
        expect(sorted(noted), list(range(200)))

        tasks = await app.job_manager.list_tasks_async()
        expect({task["name"]: task["succeeded"] for task in tasks}, {"flaky": 1, "note": 200})
        expect(list(await app.job_manager.get_stalled_jobs()), [])
        await app.job_manager.delete_old_jobs(nb_hours=0, include_cancelled=True)
        expect(sql("SELECT count(*) FROM procrastinate_events"), [(0,)])


asyncio.run(main())
