"""vmagent writes its scrapes of node_exporter to Hypertide and to a Prometheus."""

import json
from pathlib import Path
from shutil import which
from subprocess import Popen

from administration.web_server import serving
from checks import run
from scraping import (
    HTTP_URL,
    free_address,
    prometheus,
    scrape_and_compare,
    scrape_config,
)

# The program of Debian does not know its version.
(package,) = Path(which("vmagent")).parents[1].glob("victoria-metrics_*.deb")
run("dpkg-deb", "--field", str(package), "Version")
with prometheus("receiver", {}, "--web.enable-remote-write-receiver") as receiver:
    target, address = free_address(), free_address()
    Path("scrape.yml").write_text(json.dumps(scrape_config(target)))
    urls = [f"-remoteWrite.url={url}/api/v1/write" for url in (HTTP_URL, receiver)]
    # One queue keeps the scrapes in order.
    agent = Popen(["vmagent", f"-httpListenAddr={address}", "-promscrape.config=scrape.yml", "-remoteWrite.queues=1", *urls])
    with serving(agent, f"http://{address}/health"):
        scrape_and_compare(receiver, target)
