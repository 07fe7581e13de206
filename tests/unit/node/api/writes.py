"""Writes a value by each route, and finds the pods that get it."""

import base64

from ....fakes.plans import version_in
from .canary_steps import PATH
from .rotation_steps import NAME

PODS = [f"api-{number}" for number in range(12)]
WAYS = ("put", "patch", "apply")


def body(fields, **more):
    return {"fields": {field: base64.b64encode(value).decode() for field, value in fields.items()}, **more}


async def write(api, way, value, query="", **more):
    body = {"fields": {"value": base64.b64encode(value).decode()}, **more}
    if way == "apply":
        return await api.call("POST", f"/v1/apply{query}", {"secrets": [{"name": NAME, **body}]})
    return await api.call(way.upper(), PATH, body)


def holders(api, value):
    """Return the pods to which the store delivers this value."""
    record, now_ms = api.node.store.get(NAME), api.node.clock.wall_ms()

    def delivered(pod):
        due = version_in(record, f"payments/{pod}", now_ms)
        return None if due.deleted else api.node.keyring.open_value(NAME, due.generation, due.write_id, due.sealed)

    return [pod for pod in PODS if delivered(pod) == {"value": value}]
