"""Follows the runbook in docs/audit.md for a pod whose workload has five logins, each with an applier of its own."""

import re
import shlex
import tempfile
import time
from typing import Final

import yaml

from ...lab.host import ROOT
from .servers import login_variables
from .shop import ORIGINAL_PASSWORD, Shop, blocks, document, require
from .workloads import Document

PAGE: Final = (ROOT / "docs" / "audit.md").read_text("utf-8").partition("\n## After a compromise\n")[2]


class Runbook(Shop):
    """Each secret has the login of the Redis user of that name."""

    secrets = ("carts", "orders", "prices", "sessions", "stock")

    def measure(self) -> str:
        self._install()
        pod = self.kubectl("get", "pods", "--selector=app=web", "-o", "jsonpath={.items[0].metadata.name}")
        with tempfile.TemporaryDirectory() as folder:

            def follow(step: int) -> str:
                script = blocks(f"### {step}.", PAGE)[0].replace("--node worker-3", f"--pod shop/{pod}")
                return self.type(f"cd {shlex.quote(folder)}\n{script.replace('field host', 'field user')}")

            follow(1)
            self.kubectl("delete", "pod", pod)
            self.wait_for_rollouts()
            require(f"must be rotated ({len(self.secrets)})" in follow(3), "the exposed secrets are not listed")
            measurements = self._rotate_all()
            require("has been replaced" in follow(5), "an exposed value is still listed")
        for user in self.secrets:
            answer = self.in_database("redis-cli", f"AUTH {user} '{ORIGINAL_PASSWORD}'\n")
            require(self.server.refusal in answer, f"the exposed password of {user} still works")
        return measurements

    def _install(self) -> None:
        self.start_database()
        self.give_applier_a_login()
        for name in self.secrets:
            self.query(f"ACL SETUSER {name} on '>{ORIGINAL_PASSWORD}' ~* +@all")
            self.apply(document("Secret", name, stringData={"user": name, "password": ORIGINAL_PASSWORD}))
            script = re.sub(r"\bdb\b", name, blocks("## 1.")[0] + self.schedule_command())
            self.type(script.replace("shop/applier", f"shop/{name}"))
        self.type(" ".join(["safe grant shop/applier", *(f"shop/{name}" for name in self.secrets)]))
        self.start_appliers([each for name in self.secrets for each in self._applier_of(name)])
        web = self.deployment("web", [each for name in self.secrets for each in login_variables(name, f"_{name}")], 2)
        annotations = yaml.safe_load(blocks("## 2.")[1]) | {"raftsafe.io/replace-secrets": ", ".join(self.secrets)}
        web["spec"]["template"]["metadata"]["annotations"] = annotations
        self.apply(document("ServiceAccount", "web"), web)
        self.wait_for_rollouts()
        self._type_for_each("safe rollout status NAME --wait")

    def _applier_of(self, name: str) -> list[Document]:
        account, deployment = self.applier(SECRET=name)
        template = deployment["spec"]["template"]
        account["metadata"]["name"] = deployment["metadata"]["name"] = template["spec"]["serviceAccountName"] = name
        deployment["spec"]["selector"]["matchLabels"]["app"] = template["metadata"]["labels"]["app"] = name
        template["metadata"]["annotations"]["raftsafe.io/secrets"] = f"{name}, applier"
        return [account, deployment]

    def _type_for_each(self, command: str) -> None:
        require(f"`{command}`" in PAGE, f"the runbook lacks {command}")
        self.type("\n".join(command.replace("NAME", f"shop/{name}") for name in self.secrets))

    def _rotate_all(self) -> str:
        clients, began = [f"web_{name}" for name in self.secrets], time.time()
        self._type_for_each("safe rotate NAME --now")
        typed = time.time() - began
        self._type_for_each("safe rollout status NAME --wait")
        done, failed = time.time() - began, self.failed_logins()
        self.wait_for_visits(*clients)
        self.wait_for_rollouts()
        require(self.failed_logins() == failed, "logins failed after `safe rollout status --wait` had returned")
        starts, ends = zip(*self.outages(clients, began), strict=True)
        restarts = self.store.lab.get("-n", self.namespace, "deployment", "web")["metadata"]["generation"] - 1
        return (
            f"the commands with --now took {typed:.0f} s, and --wait returned after {done:.0f} s; the workload lacked a "
            f"login for {max(ends) - min(starts):.0f} s, and {failed} logins failed; restarts: {restarts}"
        )
