"""Runs the sidecar's real settings, inventory, renderer and file code on the secrets in GRANTED, without the network,
the template process or notifications.
"""

import asyncio
import dataclasses
from unittest import mock

import msgpack

from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files.inventory import Inventory
from raftsafe.sidecar.render.template import render_all
from raftsafe.sidecar.settings.environment import SettingsError, load
from raftsafe.sidecar.wire import messages as m

from .cases import GRANTED
from .kubelet import CannotStart, readable


class Owner:
    def __init__(self):
        self.result = asyncio.get_running_loop().create_future()

    def on_written(self, update, dropped, swapped, failed, *_):
        self.result.set_result("; ".join((failed or dropped).values()))

    def on_write_failed(self, update, code):
        self.result.set_result(code)

    def on_task_done(self, task):
        if task.exception():
            self.result.set_exception(task.exception())


async def in_this_process(module, request, seconds):
    return msgpack.packb(render_all(*msgpack.unpackb(request)))


def run(container):
    """Raises CannotStart unless the first set is complete."""
    try:
        container.settings = settings = load(container.env, container.argv[1])
    except SettingsError as error:
        raise CannotStart(str(error)) from None
    target = container.path(settings.target)
    target.mkdir(exist_ok=True)
    rules = tuple(
        rule._replace(template_file=readable(container, rule.template_file)) if rule.template_file else rule
        for rule in settings.render
    )
    local = dataclasses.replace(settings, target=str(target), render=rules, notify=None, verify=None, file_group=None)
    with (
        mock.patch("raftsafe.sidecar.child_process.run", in_this_process),
        mock.patch("raftsafe.sidecar.file_writer.log"),
    ):
        asyncio.run(first_set(local))


async def first_set(settings):
    owner = Owner()
    writer = FileWriter(owner, settings, lambda: 0.5)
    inventory = Inventory(settings.secrets, writer.recover(), settings.optional_secrets)
    inventory.start_stream_with_hello()
    for name, fields in GRANTED.items():
        inventory.stage_secret(m.Secret(name, 1, 1, {field: text.encode() for field, text in fields.items()}))
    inventory.commit(m.Sync(1, False, True))
    writer.write(inventory.update(), "shop")
    trouble = await owner.result
    writer.cancel()
    if trouble or not writer.files.manifest.complete:
        raise CannotStart(trouble or "a secret is missing")
