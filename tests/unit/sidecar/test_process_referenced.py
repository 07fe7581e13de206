"""A real sidecar, with the settings that the webhook gives a pod that asks for only the secrets that it references."""

import pytest

from raftsafe.sidecar.settings import replacement

from ..control.injector.webhook import container, env, injected, pod


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize(("secrets", "gets_other"), [("(referenced)", False), ("", True)])
async def test_a_pod_with_only_an_optional_reference_starts_without_other_values(rig, exists, secrets, gets_other):
    asked = pod(
        {"raftsafe.io/replace-secrets": "db", "raftsafe.io/secrets": secrets},
        containers=[{"name": "web", "image": "web:1", "volumeMounts": [{"name": "db", "mountPath": "/db"}]}],
        volumes=[{"name": "db", "secret": {"secretName": "db", "optional": True}}],
    )
    given = env(container(injected(asked), "raftsafe-sidecar"))
    plan = replacement.parse(given["SAFE_REPLACE"])._replace(files=f"{rig.mount}/files")
    node = await rig.node("safe-0")
    node.put("shop/other", 1, {"value": b"other-value"})
    if exists:
        node.put("shop/db", 1, {"value": b"own-value"})
    sidecar = await rig.start(
        "init",
        replacement.ARGUMENT,
        SAFE_TARGET=f"{rig.mount}/all",
        SAFE_REPLACE=replacement.unparse(plan),
        SAFE_SECRETS=given.get("SAFE_SECRETS", ""),
    )
    assert await sidecar.wait() == 0
    assert (bool(rig.holds(b"own-value")), bool(rig.holds(b"other-value"))) == (exists, gets_other)
