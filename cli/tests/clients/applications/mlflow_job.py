"""MLflow: runs its migrations, tracks and searches runs, registers a model, and collects deleted runs."""

import os
from pathlib import Path

import mlflow
from checks import DATABASE_URL, expect, run, sql
from mlflow.entities import Metric, Param

URL = DATABASE_URL.replace("postgresql:", "postgresql+psycopg2:")

print(mlflow.__version__)
os.environ["MLFLOW_TRACKING_URI"] = URL
client = mlflow.MlflowClient()
experiment = client.create_experiment("forecast", Path("artifacts").resolve().as_uri())
runs = [client.create_run(experiment, run_name=f"r{n}").info.run_id for n in range(10)]
for n, run_id in enumerate(runs):
    batch = [Metric("rate", step / 2, step, step) for step in range(200)]
    client.log_batch(run_id, batch, [Param("parity", str(n % 2))])
    for step in range(30):
        client.log_metric(run_id, "loss", 100 - n - step, step=step)
    client.set_tag(run_id, "site", "Roof")
    client.set_terminated(run_id)

condition = "metrics.loss < 68 AND params.parity = '1' AND tags.site ILIKE 'ro%'"
found = client.search_runs([experiment], condition, order_by=["metrics.loss"])
expect([(own.info.run_name, own.data.metrics["loss"]) for own in found], [("r9", 62), ("r7", 64), ("r5", 66)])
expect(sum(metric.value for metric in client.get_metric_history(runs[0], "rate")), 9950)

client.create_registered_model("weather")
for run_id in runs[-2:]:
    client.create_model_version("weather", f"runs:/{run_id}/model", run_id)
client.set_registered_model_alias("weather", "best", "2")
client.rename_registered_model("weather", "climate")
expect(client.get_model_version_by_alias("climate", "best").run_id, runs[-1])
expect(len(client.search_model_versions("name = 'climate'")), 2)

client.delete_run(runs[0])
run("mlflow", "gc", "--backend-store-uri", URL)
expect(sql("SELECT count(*), count(DISTINCT run_uuid) FROM metrics"), [(9 * 230, 9)])
