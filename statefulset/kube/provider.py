"""`auth-provider` of a kubeconfig, which Kubernetes gave up for exec plugins: left to the `kubernetes` package where
that is installed, since signing in with OpenID Connect takes a client of its own."""

from __future__ import annotations

import os
from collections.abc import Callable

from statefulset import reader
from statefulset.kube.endpoint import Login
from statefulset.kube.errors import ForbiddenError


def login(path: str, context: str, user: str) -> Callable[[], Login]:
    """What to ask for the user's login before each request. `path`: as in KUBECONFIG. Raises ForbiddenError."""
    try:
        from kubernetes.client import Configuration
        from kubernetes.config.kube_config import load_kube_config
    except ImportError:
        raise ForbiddenError(
            f"the kubeconfig cannot be used: {user} signs in by auth-provider, which needs the kubernetes package (pip "
            "install kubernetes). Better let an exec plugin do it, as kubectl oidc-login"
        ) from None
    files = [os.path.expanduser(each) for each in path.split(os.pathsep)]
    if any(os.path.exists(each) and not reader.is_file(each) and each != os.devnull for each in files):
        raise ForbiddenError(  # the package opens it again
            f"the kubeconfig cannot be used: {user} signs in by auth-provider, which needs a file and not a pipe"
        )
    configuration = Configuration()
    try:
        load_kube_config(path, context, configuration, persist_config=False)
    except Exception:  # of four libraries; their words may hold a token
        raise ForbiddenError(
            f"the kubeconfig cannot be used: signing {user} in by auth-provider failed; `kubectl version` may say why"
        ) from None
    return lambda: Login(str(configuration.get_api_key_with_prefix("BearerToken") or ""))
