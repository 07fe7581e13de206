"""A real sidecar renders files and notifies its application, against a fake node."""

import asyncio
import json
import os
import signal
import sys
import time

import pytest

from raftsafe.sidecar.render.renderer import TEMPLATES_TIMEOUT_SECONDS
from raftsafe.sidecar.wire import messages as m

pytestmark = pytest.mark.slow

CANARY = b"canary-3f9a"
ENDLESS_SECONDS = 2 * TEMPLATES_TIMEOUT_SECONDS
"""How long to wait until an endless template is stopped, which takes longer on a busy CPU."""


def value(rig, name):
    try:
        return (rig.mount / name).read_bytes()
    except FileNotFoundError, NotADirectoryError:
        return None


def read(folder, name):
    """A file below the descriptor of a folder."""
    with open(os.open(name, os.O_RDONLY, dir_fd=folder), "rb") as file:
        return file.read()


def last_receipt(node):
    nothing = m.Receipt(0, {}, "", 0)  # a loaded machine may not have sent one yet
    return next((peer.receipts()[-1] for peer in reversed(node.peers) if peer.receipts()), nothing)


class App:
    """An application of the pod that counts what it is asked, or answers with `status`, or not at all."""

    def __init__(self):
        self.asked = []
        self.status = 200
        self.hang = False
        self.port = 0

    async def start(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def _serve(self, reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        self.asked.append(head.split(b"\r\n")[0].decode())
        if not self.hang:
            writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % self.status)
            writer.close()

    def url(self, path="/reload"):
        return f"http://127.0.0.1:{self.port}{path}"


async def test_rendered_files_are_in_the_same_generation_as_their_secrets(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"user": b"u1", "password": b"it's 1"})
    template = rig.folder / "app.j2"
    template.write_text("{% for name, fields in secrets | dictsort %}{{ name }}={{ fields.user }};{% endfor %}\n")
    rules = f"app.env=env:db; conf/app.yaml=yaml; app.conf=template:{template}"
    await rig.start("run", SAFE_RENDER=rules)
    await wait_until(lambda: value(rig, "app.env"))
    assert value(rig, "app.env") == b'PASSWORD="it\'s 1"\nUSER=u1\n'
    assert value(rig, "conf/app.yaml") == b'"db":\n  "password": "it\'s 1"\n  "user": "u1"\n'
    assert value(rig, "app.conf") == b"shop/db=u1;\n"
    for version in range(2, 12):
        node.put("shop/db", version, {"user": b"u%d" % version, "password": b"p%d" % version})
        await asyncio.sleep(0.03)
    end = time.monotonic() + 30
    while value(rig, "app.conf") != b"shop/db=u11;\n":
        assert time.monotonic() < end
        base = os.open(rig.mount / "..data", os.O_RDONLY)  # one generation, whatever is swapped meanwhile
        try:
            user = read(base, "db/user")
            assert read(base, "app.conf") == b"shop/db=%s;\n" % user and b"USER=%s\n" % user in read(base, "app.env")
        finally:
            os.close(base)
        await asyncio.sleep(0.01)
    await wait_until(lambda: last_receipt(node).placed == {"shop/db": 11})
    assert last_receipt(node).report.render == ""


async def test_failed_template_keeps_its_old_file_and_reports_the_cause(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"user": CANARY, "password": b"p1"})
    template = (
        "{{ secret('db', 'user') }}:{{ secret('db', 'salt' if secret('db', 'password') == 'p2' else 'password') }}"
    )
    rules = json.dumps([{"path": "app.conf", "format": "template", "template": template}])
    process = await rig.start("run", SAFE_RENDER=rules)
    await wait_until(lambda: value(rig, "app.conf") == CANARY + b":p1")
    node.put("shop/db", 2, {"user": CANARY, "password": b"p2"})
    await wait_until(lambda: last_receipt(node).error == "render_failed")
    said = last_receipt(node).report.render
    cause = "nothing has the computed name or index, which is not shown"  # the field's name depends on a value
    assert said == f"app.conf: line 1: a value is missing or has the wrong type: {cause}"
    assert last_receipt(node).placed == {"shop/db": 2} and last_receipt(node).report.unrendered == ("shop/db",)
    await wait_until(lambda: rig.status()["render"] == said)  # it follows the receipt
    assert rig.status()["error"] == "render_failed"
    assert value(rig, "app.conf") == CANARY + b":p1" and value(rig, "db/password") == b"p2"
    node.put("shop/db", 3, {"user": CANARY, "password": b"p3"})
    await wait_until(lambda: value(rig, "app.conf") == CANARY + b":p3")
    await wait_until(lambda: last_receipt(node).report.render == "" and rig.status()["render"] == "")
    node.put("shop/db", 4, {"user": CANARY})
    await wait_until(lambda: value(rig, "app.conf") is None)  # it held the value of the removed field
    process.send_signal(signal.SIGTERM)
    out, err = await process.communicate()
    assert (
        err.count(b"which is not shown (render_failed); all other files are still updated") == 1
        and CANARY not in out + err
    )


@pytest.mark.parametrize("kind", ["env", "template"])
async def test_revoked_secret_and_its_rendered_files_are_removed_despite_other_failures(rig, wait_until, kind):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": CANARY})
    node.put("shop/api", 1, {"user": b"u1"})
    fails_for_u2 = "{{ secret('api', 'missing' if secret('api', 'user') == 'u2' else 'user') }}"
    text = "{{ secret('db') }} " + fails_for_u2
    more = {"secrets": ["db", "api"]} if kind == "env" else {"template": text}
    template = rig.folder / "strict.j2"
    template.write_text(fails_for_u2)
    strict = {"path": "strict", "format": "template", "template_file": str(template), "secrets": ["api"]}
    rules = json.dumps([{"path": "app.conf", "format": kind, **more}, strict])
    process = await rig.start("run", SAFE_RENDER=rules)
    await wait_until(lambda: CANARY in (value(rig, "app.conf") or b""))
    node.put("shop/api", 2, {"user": b"u2"})  # fails, and is still to be rendered when the word comes
    await wait_until(lambda: last_receipt(node).error == "render_failed")
    assert CANARY in value(rig, "app.conf")
    template.write_text("{{ broken")  # and so does a template that has nothing to do with what is taken away
    node.delete("shop/db")
    await wait_until(lambda: value(rig, "app.conf") is None and value(rig, "db") is None)
    assert value(rig, "strict") == b"u1" and value(rig, "api/user") == b"u2", "one stays as it was, the others go on"
    await wait_until(lambda: last_receipt(node).placed == {"shop/api": 2})
    said = "app.conf was removed: it depends on shop/db, which is no longer delivered"
    assert said in last_receipt(node).report.render
    # On a slow machine what was taken away goes by itself first, and that does not fail.
    await wait_until(lambda: last_receipt(node).error == "render_failed")
    await wait_until(lambda: said in rig.status()["render"])  # it follows the receipt
    await wait_until(lambda: not rig.holds(CANARY))
    template.write_text("{{ secret('api', 'user') }}")
    node.put("shop/api", 3, {"user": b"u3"})
    await wait_until(lambda: value(rig, "strict") == b"u3" and last_receipt(node).error == "")
    assert last_receipt(node).report.render == said
    node.put("shop/db", 2, {"value": b"new"})
    await wait_until(lambda: b"new" in (value(rig, "app.conf") or b"") and last_receipt(node).report.render == "")
    process.send_signal(signal.SIGTERM)
    out, err = await process.communicate()
    assert said.encode() in err and CANARY not in out + err


async def test_revoked_secret_is_removed_despite_a_template_of_all_secrets(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": CANARY})
    node.put("shop/api", 1, {"value": b"a1"})
    template = rig.folder / "t.j2"
    template.write_text("{{ secret('db') }}")
    await rig.start("run", SAFE_RENDER=f"out=template:{template};all=env;api.env=env:api")
    await wait_until(lambda: value(rig, "out") == CANARY)
    assert rig.holds(CANARY)
    template.write_text("{% broken")
    node.delete("shop/db")
    await wait_until(lambda: value(rig, "out") is None and value(rig, "db") is None)
    assert (value(rig, "all"), value(rig, "api.env")) == (b"API=a1\n", b"API=a1\n"), "what can be made is made"
    await wait_until(lambda: last_receipt(node).placed == {"shop/api": 1})
    assert (
        "out was removed, because it may contain a secret that is no longer delivered"
        in last_receipt(node).report.render
    )
    # On a slow machine what was taken away goes by itself first, and that does not fail.
    await wait_until(lambda: last_receipt(node).error == "render_failed")
    await wait_until(lambda: not rig.holds(CANARY))


async def test_revocation_does_not_wait_for_an_unrelated_template(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": CANARY})
    node.put("shop/keep", 1, {"value": b"quick"})
    loop = "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}"
    template = "{% if secret('keep') == 'slow' %}" + loop + "{% endif %}ok"
    rule = {"path": "app.conf", "format": "template", "template": template, "secrets": ["keep"]}
    process = await rig.start("run", SAFE_RENDER=json.dumps([rule]))
    await wait_until(lambda: value(rig, "app.conf") == b"ok")
    node.put("shop/keep", 2, {"value": b"slow"})
    await wait_until(lambda: children(process.pid))
    node.delete("shop/db")
    begin = time.monotonic()
    await wait_until(lambda: value(rig, "db") is None)
    print(f"gone {time.monotonic() - begin:.3f} s after the word")
    assert not any(receipt.error for peer in node.peers for receipt in peer.receipts()), "long before it is given up"
    await wait_until(lambda: last_receipt(node).placed == {"shop/keep": 1})
    assert value(rig, "app.conf") == b"ok"
    node.put("shop/keep", 3, {"value": b"quick"})
    await wait_until(lambda: last_receipt(node).placed == {"shop/keep": 3}, seconds=ENDLESS_SECONDS)
    assert await stopped(process) == 0


async def test_pending_notification_is_sent_once_after_a_sidecar_restart(rig, wait_until):
    app = await App().start()
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})

    async def sidecar(debounce):
        peers = len(node.peers)
        process = await rig.start("run", SAFE_NOTIFY=f"http POST {app.url()} debounce={debounce}")
        await wait_until(lambda: len(node.peers) > peers and node.peers[-1].receipts())
        return process

    first = await sidecar(60)
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: value(rig, "db") == b"v2")
    first.kill()
    await first.wait()
    second = await sidecar(0.1)
    await wait_until(lambda: last_receipt(node).report.notified == 1)
    second.kill()
    await second.wait()
    await sidecar(0.1)
    await asyncio.sleep(0.5)
    assert app.asked == ["POST /reload HTTP/1.1"]


async def test_application_is_notified_after_the_swap_and_the_node_gets_a_report(rig, wait_until):
    app = await App().start()
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    await rig.start("run", SAFE_NOTIFY=f"http POST {app.url()} debounce=0.3")
    await wait_until(lambda: value(rig, "db") == b"v1")
    for version in range(2, 6):
        node.put("shop/db", version, {"value": b"v%d" % version})
    await wait_until(lambda: last_receipt(node).report.notified == 1)
    assert app.asked == ["POST /reload HTTP/1.1"], "one word for a burst, none for the first set"
    app.status = 503
    node.put("shop/db", 6, {"value": b"v6"})
    await wait_until(lambda: "503" in last_receipt(node).report.notify)
    await wait_until(lambda: "503" in rig.status()["notify"])
    assert value(rig, "db") == b"v6"
    app.status = 200
    await wait_until(lambda: last_receipt(node).report.notify == "")
    assert last_receipt(node).report.notified == 2 and last_receipt(node).report.notify_failed == 0


async def test_health_is_checked_after_the_notification(rig, wait_until):
    app = await App().start()
    app.status = 503  # it starts
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    rules = {"SAFE_NOTIFY": f"http POST {app.url()} debounce=0.1 retries=0"}
    rules["SAFE_VERIFY"] = f"http GET {app.url('/healthz')} within=2 delay=0.1"
    await rig.start("run", **rules)
    await wait_until(lambda: "503" in last_receipt(node).report.unwell)
    assert last_receipt(node).report.told == 0, "whoever has not been well yet may still be starting"
    app.status = 200
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: last_receipt(node).report.told == node.index)
    assert last_receipt(node).report.unwell == "" and app.asked[-2:] == [
        "POST /reload HTTP/1.1",
        "GET /healthz HTTP/1.1",
    ]
    asked = len(app.asked)
    node.put("shop/db", 3, {"value": b"v2"})
    await wait_until(lambda: last_receipt(node).placed == {"shop/db": 3})
    assert last_receipt(node).report.told == node.index, "the same bytes are nothing to hear of"
    app.status = 503
    node.put("shop/db", 4, {"value": b"v4"})
    await wait_until(lambda: last_receipt(node).report.told == node.index)
    assert "/reload: the answer was 503" in last_receipt(node).report.unwell
    assert app.asked[asked:] == ["POST /reload HTTP/1.1"], "who was not told is not asked"
    await wait_until(lambda: (rig.status()["told"], "503" in rig.status()["unwell"]) == (node.index, True))


async def test_unresponsive_application_delays_neither_updates_nor_shutdown(rig, wait_until):
    app = await App().start()
    app.hang = True
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    notify = f"http POST {app.url()} debounce=0.1 timeout=60 first=yes"
    process = await rig.start("run", SAFE_NOTIFY=notify)
    await wait_until(lambda: app.asked)
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: value(rig, "db") == b"v2")
    assert await stopped(process) == 0


async def stopped(process):
    """Its exit code. Nothing here may take a second; the bound is of a machine under load."""
    process.send_signal(signal.SIGTERM)
    begin = time.monotonic()
    await process.communicate()
    took = time.monotonic() - begin
    print(f"ended {took:.3f} s after SIGTERM")
    assert took < 5
    return process.returncode


async def test_the_first_set_waits_for_its_rendered_files_and_rotation_does_not(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"old"})
    node.put("shop/key", 1, {"value": b"\xff"})
    await rig.start("run", SAFE_RENDER="app.env=env:db,key", SAFE_SECRETS="shop/db,shop/key")
    await wait_until(lambda: value(rig, "db") == b"old")
    node.put("shop/db", 2, {"value": b"new"})
    await wait_until(lambda: value(rig, "db") == b"new" and last_receipt(node).error == "render_failed")
    assert rig.status()["complete"] is False and value(rig, "app.env") is None
    assert not (rig.mount / "..data" / "..complete").exists(), "what the gate looks for"
    node.put("shop/key", 2, {"value": b"text"})
    await wait_until((rig.mount / "..data" / "..complete").exists)
    assert value(rig, "app.env") == b"DB=new\nKEY=text\n"


async def test_binary_secret_does_not_block_the_start_of_a_pod_that_renders_everything(rig):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    node.put("shop/key", 1, {"value": b"\xff"})
    process = await rig.start("init", SAFE_RENDER="app.env=env")
    _, err = await process.communicate()
    assert process.returncode == 0 and value(rig, "app.env") == b"DB=v1\n"
    assert b"app.env: shop/key field value is not UTF-8" in err and b"until then, app.env omits it" in err
    (rig.folder / "another").mkdir()
    target = str(rig.folder / "another")
    process = await rig.start("init", SAFE_RENDER="app.env=env:db,key", SAFE_DEADLINE="3", SAFE_TARGET=target)
    await process.communicate()
    assert process.returncode == 1, "what is named has to be there"


async def test_sigterm_stops_the_sidecar_during_an_endless_template(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    loop = "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}"
    rules = json.dumps([{"path": "app.conf", "format": "template", "template": loop}])
    process = await rig.start("run", SAFE_RENDER=rules)
    await wait_until(lambda: children(process.pid))
    [child] = children(process.pid)
    assert await stopped(process) == 0
    await wait_until(lambda: not os.path.exists(f"/proc/{child}"), seconds=10)


def children(pid):
    with open(f"/proc/{pid}/task/{pid}/children") as file:
        return file.read().split()


async def test_endless_template_is_killed_and_reported(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    loop = "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}"
    rules = json.dumps([{"path": "app.conf", "format": "template", "template": loop}])
    process = await rig.start("run", SAFE_RENDER=rules)
    await wait_until(lambda: last_receipt(node).error, seconds=ENDLESS_SECONDS)
    error = last_receipt(node).report.render
    assert "app.conf: " in error and ("it took longer" in error or "too much time" in error)
    assert await stopped(process) == 0
    assert value(rig, "db") == b"v1" and rig.status()["complete"] is False, "the application is not to start yet"


@pytest.mark.parametrize("when", ["dialing", "waiting"])
async def test_sigterm_stops_the_sidecar_while_the_store_is_unreachable(rig, wait_until, when):
    if when == "dialing":
        server = await asyncio.start_server(lambda *_: None, "127.0.0.1", 0)  # takes TCP, never speaks TLS
        nodes = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    else:
        nodes = "127.0.0.1:1"
    process = await rig.start("run", SAFE_NODES=nodes)
    await wait_until(lambda: rig.status())
    assert await stopped(process) == 0


async def test_a_process_is_signalled_by_name(rig, wait_until):
    log = rig.folder / "told"
    code = (
        "import signal,sys,time\n"
        f"signal.signal(signal.SIGHUP, lambda *_: open({str(log)!r}, 'a').write('hup\\n'))\n"
        f"open({str(log)!r}, 'w').close()\n"
        "while True: time.sleep(0.05)\n"
    )
    app = rig.folder / "safe-test-app"
    app.symlink_to(sys.executable)
    process = await asyncio.create_subprocess_exec(str(app), "-c", code)
    rig.processes.append(process)
    await wait_until(log.exists)
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"v1"})
    await rig.start("run", SAFE_NOTIFY="signal HUP safe-test-app debounce=0.1")
    await wait_until(lambda: value(rig, "db") == b"v1")
    node.put("shop/db", 2, {"value": b"v2"})
    await wait_until(lambda: log.read_text() == "hup\n")
    await wait_until(lambda: last_receipt(node).report.notified == 1)


async def test_rendered_file_can_take_the_path_of_a_secret(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/db", 1, {"user": b"u1", "password": b"p1"})
    process = await rig.start("run", SAFE_RENDER='[{"path": "db", "format": "json", "secrets": ["shop/db"]}]')
    await wait_until(lambda: value(rig, "db"))
    assert json.loads(value(rig, "db")) == {"user": "u1", "password": "p1"}
    process.kill()
    await process.wait()
    await rig.start("run")  # without it: the secret is where it belongs again
    await wait_until(lambda: value(rig, "db/user") == b"u1")


async def test_warnings_are_logged_and_keep_no_pod_from_starting(rig):
    node = await rig.node("safe-0")
    node.put("shop/odbc", 1, {"uid": CANARY, "pwd": CANARY})
    rules = [
        {"path": "app.env", "format": "env", "secrets": ["odbc"]},
        {"path": "flag", "format": "template", "template": "{{ true|json }}"},
    ]
    process = await rig.start("init", SAFE_RENDER=json.dumps(rules))
    log = (await process.communicate())[1]
    assert process.returncode == 0 and CANARY not in log
    assert (value(rig, "app.env"), value(rig, "flag")) == (b"PWD=%s\nUID=%s\n" % (CANARY, CANARY), b"true")
    assert log.count(b"warning: app.env: UID is a shell variable") == 1
    assert not last_receipt(node).error and not rig.status()["unwell"]


@pytest.mark.parametrize("has_changed", [False, True])
async def test_new_pod_is_not_verified_with_the_files_of_a_stale_node(rig, wait_until, has_changed):
    """An applier acts when it is verified, and a node that was cut off may not know that the pod is one."""
    app, node = await App().start(), await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"replaced"})
    node.stale = True
    await rig.start("run", SAFE_VERIFY=f"http GET {app.url()} delay=0")
    await wait_until(lambda: last_receipt(node).placed == {"shop/db": 1})
    await asyncio.sleep(0.5)
    assert not app.asked
    node.stale = False
    if has_changed:
        node.put("shop/db", 2, {"value": b"current"})
    for peer in node.live():
        peer.write(peer.wire.send(m.Stale(False)))
    await wait_until(lambda: last_receipt(node).report.told == node.index)


async def test_application_is_verified_again_if_the_pod_has_missed_a_version(rig, wait_until):
    """Another pod of the applier may have applied version 2, which version 3 rolls back."""
    app, node = await App().start(), await rig.node("safe-0")
    node.put("shop/db", 1, {"value": b"first"})
    await rig.start("run", SAFE_NOTIFY=f"http POST {app.url()}", SAFE_VERIFY=f"http GET {app.url('/healthz')} delay=0")
    await wait_until(lambda: last_receipt(node).placed and last_receipt(node).report.told == node.index)
    app.asked.clear()
    node.put("shop/db", 3, {"value": b"first"})
    await wait_until(lambda: last_receipt(node).report.told == node.index)
    assert app.asked == ["GET /healthz HTTP/1.1"]
