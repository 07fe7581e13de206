"""Certificates, etcd, the API server, controllers, the scheduler and DNS. They run in the hub, which is never powered
off.
"""

import base64
import contextlib
import json
import secrets
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from .host import LabError, run, until
from .namespaces import Namespaces
from .network import Families

KEY: Final = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
STORAGE_CLASS: Final = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "raftsafe.io/lab",
    "volumeBindingMode": "WaitForFirstConsumer",
}
COREFILE: Final = """\
.:53 {
    bind %s
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        kubeconfig admin.conf lab
        ttl 30
    }
    cache 30
}
"""


def credential(folder: Path, name: str, subject: str, server: str, names: str = "") -> None:
    """Writes a key, a certificate and a kubeconfig: `name`.key, .crt and .conf. `server`: the API server's address."""
    (folder / "extensions").write_text(f"subjectAltName={names or f'DNS:{name}'}\n")
    request = run("openssl", "req", "-new", *KEY, "-keyout", folder / f"{name}.key", "-subj", subject)
    signing = ["-CA", folder / "ca.crt", "-CAkey", folder / "ca.key", "-set_serial", str(secrets.randbits(63))]
    output = ["-days", "365", "-extfile", folder / "extensions", "-out", folder / f"{name}.crt"]
    run("openssl", "x509", "-req", *signing, *output, stdin=request)

    def data(file: str) -> str:
        return base64.b64encode((folder / file).read_bytes()).decode()

    host = f"[{server}]" if ":" in server else server
    cluster = {"server": f"https://{host}:6443", "certificate-authority-data": data("ca.crt")}
    user = {"client-certificate-data": data(f"{name}.crt"), "client-key-data": data(f"{name}.key")}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "lab",
        "contexts": [{"name": "lab", "context": {"cluster": "lab", "user": name}}],
        "clusters": [{"name": "lab", "cluster": cluster}],
        "users": [{"name": name, "user": user}],
    }
    (folder / f"{name}.conf").write_text(json.dumps(config, indent=1))


def make_credentials(folder: Path, families: Families, outside: str) -> None:
    """`outside`: the API server's address for the host."""
    ca = ["-keyout", folder / "ca.key", "-out", folder / "ca.crt", "-subj", "/CN=lab", "-days", "365"]
    run("openssl", "req", "-x509", *KEY, *ca)
    run("openssl", "genrsa", "-out", folder / "tokens.key", "2048")
    names = ",".join(f"DNS:kubernetes{each}" for each in ("", ".default.svc", ".default.svc.cluster.local"))
    hub = families[0].hub
    credential(folder, "api", "/CN=kube-apiserver", hub, f"{names},IP:{families[0].api_service},IP:{hub},IP:{outside}")
    credential(folder, "admin", "/O=system:masters/CN=admin", outside)
    credential(folder, "manager", "/CN=system:kube-controller-manager", hub)
    credential(folder, "scheduler", "/CN=system:kube-scheduler", hub)
    credential(folder, "proxy", "/CN=system:kube-proxy", hub)
    (folder / "Corefile").write_text(COREFILE % hub)


API: Final = {
    "etcd": "--data-dir=etcd --unsafe-no-fsync",
    "kube-apiserver": """
        --etcd-servers=http://127.0.0.1:2379 --advertise-address={hub} --service-cluster-ip-range={services}
        --tls-cert-file=api.crt --tls-private-key-file=api.key --client-ca-file=ca.crt
        --authorization-mode=Node,RBAC --allow-privileged --enable-aggregator-routing
        --service-account-key-file=tokens.key --service-account-signing-key-file=tokens.key
        --service-account-issuer=https://kubernetes.default.svc.cluster.local
        --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key
        --kubelet-certificate-authority=ca.crt --kubelet-preferred-address-types=InternalIP""",
}
CLIENTS: Final = {
    "kube-controller-manager": """
        --kubeconfig=manager.conf --leader-elect=false --use-service-account-credentials --root-ca-file=ca.crt
        --service-account-private-key-file=tokens.key --flex-volume-plugin-dir=plugins
        --cluster-signing-cert-file=ca.crt --cluster-signing-key-file=ca.key""",
    "kube-scheduler": "--kubeconfig=scheduler.conf --leader-elect=false",
    "coredns": "-conf Corefile",
}


def start(hub: Namespaces, programs: Mapping[str, str], families: Families, flags: Mapping[str, Sequence[str]]) -> None:
    for program, usual in programs.items():
        words = usual.format(hub=families[0].hub, services=",".join(each.services for each in families)).split()
        hub.start(hub.folder / f"{program}.log", program, *words, *flags.get(program, ()))


@contextlib.contextmanager
def stopped(hub: Namespaces, program: str) -> Iterator[None]:
    """Kill one program of the hub, and start it with the same arguments after the block."""
    words = kill(hub, program)
    try:
        yield
    finally:
        hub.start(hub.folder / f"{program}.log", *words)


def kill(inside: Namespaces, program: str) -> list[str]:
    """Kill one program of the hub or of a machine, and return its arguments. A machine restarts its programs."""
    process, words = _find_process(inside, program)
    inside.run("sh", "-c", f"kill -9 {process.name}")
    until(lambda: not process.exists(), f"{program} ends", pause=0.1)
    return words


def _find_process(hub: Namespaces, program: str) -> tuple[Path, list[str]]:
    """Return a program's directory in the hub's /proc, which shows only the lab's processes, and its arguments."""
    for process in hub.path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            words = (process / "cmdline").read_text(errors="replace").split("\0")[:-1]
            if words[:1] == [program]:
                return process, words
    raise LabError(f"{program} is not running in the lab")
