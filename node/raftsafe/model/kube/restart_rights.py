"""The permissions that safe-control needs to restart pods, as the `resourceAttributes` of an access review."""


def to_restart(namespace: str) -> dict[str, str]:
    """A restart is a patch of the pod template, and the permission to patch Deployments stands for all workloads."""
    return {"group": "apps", "resource": "deployments", "verb": "patch", "namespace": namespace}
