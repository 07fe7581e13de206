"""A real store with generated secrets, and the sidecars that receive them."""

import contextlib

from raftsafe.dev.chaos.links import LinkedCluster
from raftsafe.model.api import routes

from ...fakes import folders
from ...fakes.held import Application


class Cluster(LinkedCluster):
    """`first`: the only node that new sidecars know, if any."""

    first = ""

    def _marked(self, env):
        if "SAFE_NODES" in env and self.first:
            env = env | {"SAFE_NODES": env["SAFE_NODES"].split(",")[self.names.index(self.first)]}
        return super()._marked(env)

    def add_checked_workload(self, name):
        """Add a pod whose check always passes. Without one, a canary waits for a user."""
        application = self._closing.enter_context(contextlib.closing(Application()))
        application.status = 200
        application.listen()
        verify = f"http GET http://127.0.0.1:{application.port}/ watch=1"
        self.add_workload(name, settings={"SAFE_VERIFY": verify, "SAFE_NOTIFY": "none"})

    def run(self, *words, stdin=b""):
        done = self.safe(*words, stdin=stdin)
        assert done.code == 0, done
        return done.out

    def rotation(self, name):
        with self.client(20.0) as client:
            return client.get(routes.GET_SECRET, f"demo/{name}", patient=True).data.rotation

    def value(self, name):
        with self.client(20.0) as client:
            return client.get(routes.VALUE, f"demo/{name}", patient=True).data.fields

    def held(self, name, pod="web"):
        return folders.fields(self.workloads[pod].mount / "..data" / name)
