"""A real store that has a tenant's original login, and the applier behind its sidecar."""

import contextlib
import shutil

from . import applier_process
from .databases import ORIGINAL_PASSWORD
from .postgresql_shop import Shop
from .tenants import OWN_PASSWORD

GENERATED = "--generate", "password=[a-z]{20}", "--overlap", "1h"


def start_sidecar(store, applier):
    """Start the applier's pod, or replace it."""
    if "applier" in store.workloads:
        store.end_workload("applier")
        shutil.rmtree(applier.secrets.readlink())
        applier.secrets.unlink()
    verify = f"{applier.verify} within=1 delay=0"
    applier.secrets.symlink_to(store.start_pod("applier", SAFE_SECRETS="demo/db,demo/applier", SAFE_VERIFY=verify))


@contextlib.contextmanager
def imported(app, files, *settings, **variables):
    """Yield a store that has the original login with these settings, and its applier."""
    variables = {"APPLIER_USER": app.own_user, **app.database.variables, **variables}
    with Shop() as store, applier_process.running(files, **variables) as applier:
        fields = f"{{user: {app.user}, password: '{ORIGINAL_PASSWORD}'}}"
        declared = f"""secrets:
          demo/db: {{fields: {fields}, for: [demo/web, demo/applier]}}
          demo/applier: {{value: {OWN_PASSWORD}, for: [demo/applier]}}"""
        store.run("apply", "-f", "-", stdin=declared.encode())
        store.run("patch", "demo/db", "--applier", "demo/applier", *settings)
        start_sidecar(store, applier)
        yield store, applier
