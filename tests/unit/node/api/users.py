"""Sends requests as other users."""

from raftsafe.node.kube.reviews import User

ALL_RIGHTS = ("*", "*", "*", "*")
CONTROL = "system:serviceaccount:raftsafe:safe-control"


def log_in(api, name, *rights):
    """Make Kubernetes authenticate the following requests as this user."""

    async def authenticate(token):
        return User(name)

    api.node.authorizer.authenticate = authenticate
    api.node.authorizer.rights[name] = set(rights or [ALL_RIGHTS])
