"""A real store with generated secrets, and the sidecars that receive them."""

from raftsafe.dev.chaos.links import LinkedCluster
from raftsafe.model.api import routes

from ...fakes import folders


class Cluster(LinkedCluster):
    """`first`: the only node that new sidecars know, if any."""

    first = ""

    def _marked(self, env):
        if "SAFE_NODES" in env and self.first:
            env = env | {"SAFE_NODES": env["SAFE_NODES"].split(",")[self.names.index(self.first)]}
        return super()._marked(env)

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
