"""Declares and rotates a generated secret through the admin API."""

import base64

from raftsafe.node.store.command_bytes import encode

NAME = "payments/db"
PATH = f"/v1/secrets/{NAME}"
RECIPE = {"generate": {"key": "bytes:32"}, "rotate_every": "30d", "overlap": "1h"}
USER = {"user": base64.b64encode(b"app").decode()}
OTHER = {"user": base64.b64encode(b"other").decode()}


def row(api):
    fields = api.node.value(NAME)
    return fields["key.previous"], fields["key"], fields["key.next"]


async def rotate(api, **body):
    return await api.call("POST", f"{PATH}/rotate", body)


async def apply(api, query="", **declared):
    answer = await api.call("POST", f"/v1/apply{query}", {"secrets": [{"name": NAME, **declared}]})
    return answer.json["secrets"][0]["result"] if answer.status == 200 else answer.code


async def propose(api, kind, **more):
    index = api.node.store.get(NAME).index
    command = kind(rid=index.to_bytes(16, "big"), t=7, actor="node", name=NAME, index=index, **more)
    await api.node.raft.propose(encode(command, api.node.store.level), 1.0)
