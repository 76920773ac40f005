"""Prometheus writes its scrapes of node_exporter, and a second one reads them back."""

from checks import expect, run, wait_until
from scraping import (
    HTTP_URL,
    ask,
    free_address,
    prometheus,
    read_samples,
    scrape_and_compare,
    scrape_config,
)

# One shard keeps the scrapes in order.
REMOTE_WRITE = {
    "url": f"{HTTP_URL}/api/v1/write",
    "queue_config": {"batch_send_deadline": "1s", "max_shards": 1},
    "metadata_config": {"send_interval": "2s"},
}

run("prometheus", "--version")
target = free_address()
with prometheus("writer", {**scrape_config(target), "remote_write": [REMOTE_WRITE]}) as writer:
    end = scrape_and_compare(writer, target)
    wait_until(lambda: ask(HTTP_URL, "metadata"))
    expect(ask(HTTP_URL, "metadata", metric="node_load1"), {"node_load1": [{"type": "gauge", "unit": "", "help": "1m load average."}]})
    samples = read_samples(writer, end)
with prometheus("reader", {"remote_read": [{"url": f"{HTTP_URL}/api/v1/read"}]}) as reader:
    expect(read_samples(reader, end), samples)
    expect(ask(reader, "query", query="node_load1", time=end)["result"], [])
