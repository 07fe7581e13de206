"""A lab with two registries, in the first of which a release is published."""

import contextlib
import json
import os
import secrets
import ssl
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from raftsafe.install.release.output import Output

from ...lab import control_plane, host, images
from ...lab.host import run, until
from ...lab.lab import Lab
from ...lab.machine import PAUSE
from .builds import SCRIPT

PORTS: Final = {"registry": 5000, "mirror": 5001}
TOOLS: Final = (host.CACHE / "release/bin", host.HELM[3].parent)
NGINX: Final = "localhost/raftsafe-lab/nginx:1"


class Site:
    """The registries run in the lab's hub and end with it. The host and the machines reach them at the same address."""

    def __init__(self, lab: Lab) -> None:
        """Start the registries in a running lab, and create a signing key."""
        self.lab = lab
        (cluster,) = json.loads((lab.folder / "admin.conf").read_text())["clusters"]
        address = str(urlsplit(cluster["cluster"]["server"]).hostname)
        self.registry = f"{address}:{PORTS['registry']}/team/raftsafe"
        self.mirror = f"{address}:{PORTS['mirror']}/team/raftsafe"
        trusted = lab.folder / "trusted.crt"
        system_cas = Path(ssl.get_default_verify_paths().cafile)
        trusted.write_text(system_cas.read_text() + (lab.folder / "ca.crt").read_text())
        self.env = lab.env | {
            "PATH": os.pathsep.join([*map(str, TOOLS), host.PATH]),
            "SSL_CERT_FILE": str(trusted),
            "registry": self.registry,
            "mirror": self.mirror,
            "nginx": f"{address}:{PORTS['registry']}/nginx:stable",
            "key": str(lab.folder / "cosign.pub"),
        }
        """A user's environment, with the variables that the manual's commands use."""
        control_plane.credential(lab.folder, "registry", "/CN=registry", address, f"IP:{address}")
        for name, port in PORTS.items():
            self._start_registry(name, f"{address}:{port}")
        self._password = {"COSIGN_PASSWORD": secrets.token_hex()}
        self.run("env", "-C", lab.folder, "cosign", "generate-key-pair", env=self._password)

    def _start_registry(self, name: str, endpoint: str) -> None:
        folder = self.lab.folder
        tls = {"certificate": str(folder / "registry.crt"), "key": str(folder / "registry.key")}
        storage = {"filesystem": {"rootdirectory": str(folder / name)}}
        config = folder / f"{name}.json"
        config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": endpoint, "tls": tls}}))
        self.lab.hub.start(folder / f"{name}.log", TOOLS[0] / "docker-registry", "serve", config)
        for machine in self.lab.machines:
            machine.trust_registry(endpoint)
        until(lambda: self.run("oras", "repo", "ls", endpoint) == "", f"the {name} answers", seconds=60)

    def run(self, *command: str | Path, env: dict[str, str] | None = None) -> str:
        """Run a command in the hub's network, which has no route to anything outside the lab."""
        return run("nsenter", f"--net={self.lab.hub.proc}/ns/net", *command, env=self.env | (env or {}))

    def package(self, output: Output) -> None:
        """Write the release's files for this registry. That needs the package index, so it runs on the host."""
        run(*SCRIPT, "package", "--registry", self.registry, "--output", output.root)

    def publish(self, output: Output) -> None:
        options = ["--registry", self.registry, "--output", output.root, "--key", self.lab.folder / "cosign.key"]
        self.run(*SCRIPT, "publish", *options, env=self._password)

    def push_nginx(self) -> None:
        """Build an nginx image, and push it as `$nginx`."""
        images.from_dockerfile(Path(__file__).with_name("nginx"), NGINX)
        with self.directory() as layout:
            run("buildah", "push", "--quiet", NGINX, f"oci:{layout}:nginx")
            self.run("oras", "cp", "--from-oci-layout", f"{layout}:nginx", self.env["nginx"])

    def remove_images(self) -> None:
        """Remove all images but the sandbox's from the machines, so that they must pull what they run."""
        for machine in self.lab.machines:
            ctr = ("ctr", "-n", "k8s.io", "images")
            # Each row has a name, a media type and a digest. An image can have several names.
            rows = [row.split() for row in machine.inside.run(*ctr, "list").splitlines()[1:]]
            (sandbox,) = (row[2] for row in rows if row[0] == PAUSE)
            if names := [row[0] for row in rows if row[2] != sandbox]:
                machine.inside.run(*ctr, "remove", "--sync", *names)

    @contextlib.contextmanager
    def directory(self) -> Iterator[Path]:
        """Yield a new, empty directory."""
        with tempfile.TemporaryDirectory(dir=self.lab.folder) as path:
            yield Path(path)
