"""A real sidecar, with the settings that the webhook gives a pod that asks for only the secrets that it references."""

import json

import pytest

from raftsafe.sidecar.settings import replacement

from ..control.injector.webhook import container, env, injected, pod


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("secrets", ["(referenced)", ""])
async def test_a_pod_with_only_an_optional_reference_starts_without_other_values(rig, exists, secrets):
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
    assert (bool(rig.holds(b"own-value")), bool(rig.holds(b"other-value"))) == (exists, False)


@pytest.mark.parametrize("exists", [True, False])
async def test_a_template_can_test_for_an_optional_secret(rig, exists):
    template = "{{ secret('db') }}{% if 'other/extra' in secrets %} and more{% endif %}"
    asked = pod({"raftsafe.io/render": json.dumps([{"path": "a", "format": "template", "template": template}])})
    given = env(container(injected(asked), "raftsafe-sidecar"))
    node = await rig.node("safe-0")
    for name in ("shop/db", "shop/admin", *["other/extra"] * exists):
        node.put(name, 1, {"value": name.encode()})
    sidecar = await rig.start("init", **{key: given[key] for key in given if key.endswith(("_SECRETS", "_RENDER"))})
    assert await sidecar.wait() == 0
    assert (rig.mount / "a").read_text() == "shop/db" + " and more" * exists
    assert not rig.holds(b"shop/admin")
