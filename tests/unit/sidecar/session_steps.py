"""Drives a session one event at a time."""

from raftsafe.sidecar.actions import Send
from raftsafe.sidecar.files.inventory import FilesUpdate, SavedState
from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.session import Session
from raftsafe.sidecar.settings.environment import Node, Settings
from raftsafe.sidecar.wire import messages as m

NODES = tuple(Node(f"safe-{n}", 8400) for n in range(3))
ROUTES = [Route(node, f"10.0.0.{n}") for n, node in enumerate(NODES)]
ROUTE = ROUTES[1]
CHANCE = 0.5


def of(kind, actions):
    return [action for action in actions if isinstance(action, kind)]


def sent(kind, actions):
    return [action.message for action in of(Send, actions) if isinstance(action.message, kind)]


def made(nodes=NODES, saved=None, mode="run", **options):
    return Session(Settings(mode, "/x", nodes, pod="web-0", **options), "i", saved or SavedState())


def live(session, now=0.0, index=10, heartbeat_ms=2000, stale=False, remaining=None):
    session.start(now, CHANCE)
    session.on_connected(now, ROUTE, "token", remaining)
    session.on_message(now, CHANCE, m.Welcome(3, "safe-1", index, heartbeat_ms, stale))
    return session


def secret(name="a/b", version=1, index=5):
    return m.Secret(name, version, index, {"value": b"canary"})


def deliver(session, *messages, now=1.0):
    actions = []
    for message in messages:
        for action in session.on_message(now, CHANCE, message):
            actions.append(action)
            if isinstance(action, FilesUpdate):
                actions += session.on_written(now, 1000, action)
    return actions


def sync(index=10, full=True, stale=False):
    return m.Sync(index, stale, full)
