"""Reads the metrics of a running store, or destroys all of its data."""

import http.client
import shutil
import ssl
from collections import Counter
from urllib.parse import urlsplit

from prometheus_client.parser import text_string_to_metric_families

from raftsafe.dev.harness import DevCluster


def scraped(cluster: DevCluster) -> Counter[str]:
    """Of all nodes together; those with one label by its value too."""
    found: Counter[str] = Counter()
    context = ssl.create_default_context(cafile=str(cluster.folders.ca_file))
    headers = {"Authorization": f"Bearer {cluster.folders.admin_token.read_text().strip()}"}
    for server in cluster.servers():
        address = urlsplit(server)
        connection = http.client.HTTPSConnection(address.hostname or "", address.port, context=context, timeout=30)
        connection.request("GET", "/metrics", headers=headers)
        for family in text_string_to_metric_families(connection.getresponse().read().decode()):
            found.update({" ".join([sample.name, *sample.labels.values()]): sample.value for sample in family.samples})
        connection.close()
    return found


def lose_everything(cluster: DevCluster) -> None:
    cluster.kill_all()
    for name in cluster.names:
        data = cluster.folders.node_data(name)
        for entry in data.iterdir():
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
