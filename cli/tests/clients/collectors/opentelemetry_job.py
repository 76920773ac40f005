"""OpenTelemetry's SDK exports each kind of metric twice, over HTTP and gRPC, with and without gzip."""

import os
from importlib.metadata import version

import grpc
from checks import expect, sql
from opentelemetry.exporter.otlp.proto.grpc import metric_exporter as over_grpc
from opentelemetry.exporter.otlp.proto.http import Compression
from opentelemetry.exporter.otlp.proto.http import metric_exporter as over_http
from opentelemetry.sdk.metrics import MeterProvider, export, view
from opentelemetry.sdk.resources import Resource
from scraping import HTTP_URL, ask

GRPC_URL = os.environ["FLIGHT_URL"].replace("grpc:", "http:")
EXPORTERS = {
    "http": over_http.OTLPMetricExporter(f"{HTTP_URL}/v1/metrics", timeout=60),
    "http-gzip": over_http.OTLPMetricExporter(f"{HTTP_URL}/v1/metrics", timeout=60, compression=Compression.Gzip),
    "grpc": over_grpc.OTLPMetricExporter(GRPC_URL, timeout=60),
    "grpc-gzip": over_grpc.OTLPMetricExporter(GRPC_URL, timeout=60, compression=grpc.Compression.Gzip),
}
SAMPLES = [
    ("orders_total", {"pay_method": "card"}, 3),
    ("queue_size_bytes", {}, 512),
    ("target_info", {"host_name": "till"}, 1),
    ("wait_seconds_bucket", {"le": "0.5"}, 1),
    ("wait_seconds_bucket", {"le": "+Inf"}, 2),
    ("wait_seconds_count", {}, 2),
    ("wait_seconds_sum", {}, 3.25),
]


def measure(instance: str) -> export.MetricsData:
    reader = export.InMemoryMetricReader()
    resource = Resource({"service.name": "shop", "service.instance.id": instance, "host.name": "till"})
    views = [
        view.View(instrument_name="wait", aggregation=view.ExplicitBucketHistogramAggregation([0.5])),
        view.View(instrument_name="wait", name="delay", aggregation=view.ExponentialBucketHistogramAggregation()),
    ]
    meter = MeterProvider([reader], resource, views=views).get_meter("shop")
    meter.create_counter("orders").add(3, {"pay.method": "card"})
    meter.create_gauge("queue.size", "By").set(512)
    wait = meter.create_histogram("wait", "s")
    wait.record(0.25)
    wait.record(3)
    return reader.get_metrics_data()


print(version("opentelemetry-sdk"))
for instance, exporter in EXPORTERS.items():
    metrics = measure(instance)
    for _ in range(2):
        expect(exporter.export(metrics), export.MetricExportResult.SUCCESS)
    exporter.shutdown()
    stored = sql(f"SELECT metric, labels, value FROM prometheus.metrics WHERE labels ->> 'instance' = '{instance}' ORDER BY 1, 3")
    expect(stored, [(name, {"job": "shop", "instance": instance, **labels}, value) for name, labels, value in SAMPLES])
expect(sql("SELECT count, sum FROM prometheus.histograms"), [(2, 3.25)] * len(EXPORTERS))
(longest,) = ask(HTTP_URL, "query", query="histogram_quantile(1, sum(delay_seconds))")["result"]
expect(round(float(longest["value"][1]), 1), 3)
