"""Which files are rendered again, from which inputs, and what remains after a failure."""

import json
import os

import pytest

from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.tree import WriteError
from raftsafe.sidecar.render import renderer as module
from raftsafe.sidecar.render.renderer import Renderer, render_templates
from raftsafe.sidecar.render.template import MAX_CPU_SECONDS
from raftsafe.sidecar.settings.render_rules import MAX_TEMPLATE_CHARACTERS, RenderRule, parse, parse_env
from raftsafe.sidecar.wire.messages import Secret

pytestmark = pytest.mark.slow


def secret(name, version=1, **fields):
    return Secret(name, version, version, fields or {"value": b"v%d" % version})


class Pod:
    def __init__(self, root, text):
        self.root = root
        self.files = Generations(str(root))
        self.files.recover()
        self.renderer = Renderer(parse(text), self.files)
        self.known = dict(self.files.manifest.floors)

    async def write(self, *secrets, gone=(), complete=True, partial=False):
        changes = {one.name: one for one in secrets} | dict.fromkeys(gone)
        self.known |= dict.fromkeys(changes, 1)
        plan = await render_templates(self.renderer.plan(changes, "shop", self.known, partial), "shop")
        self.dropped, self.failures = plan.dropped, plan.failures
        swapped = self.files.apply(FilesUpdate(changes, 1, complete, self.known), "shop", plan.rendered)
        self.unrendered = self.renderer.unrendered(plan)
        return swapped

    def anew(self, *secrets):
        """Paths that a change of these would render again."""
        plan = self.renderer.plan({one.name: one for one in secrets}, "shop")
        return {path for path, each in plan.rendered.items() if each.data is not None} | {s[0] for s in plan.templates}


async def test_only_changed_files_are_rendered(memory):
    pod = Pod(memory, "db.env=env:db; api.json=json:api; all.yaml=yaml")
    assert await pod.write(secret("shop/db"), secret("shop/api"))
    assert pod.anew() == set()
    assert pod.anew(secret("shop/api", 2)) == {"api.json", "all.yaml"}
    before = (memory / "db.env").stat().st_ino
    assert await pod.write(secret("shop/api", 2))
    assert (memory / "db.env").stat().st_ino == before, "the same file, linked"
    assert (memory / "api.json").read_text() == '{\n  "api": "v2"\n}\n'
    assert (memory / "all.yaml").read_text() == '"api": "v2"\n"db": "v1"\n', "the other value was read from the files"
    assert not await pod.write()


async def test_changed_rule_renders_the_file_again(memory):
    await Pod(memory, "x=env:db; y=json").write(secret("shop/db"))
    pod = Pod(memory, "x=json:db")
    assert await pod.write()
    assert json.loads((memory / "x").read_text()) == {"db": "v1"} and not os.path.lexists(memory / "y")


async def test_changed_template_renders_the_file_again(memory, tmp_path):
    template = tmp_path / "t.j2"
    template.write_text("one {{ secret('db') }}")
    pod = Pod(memory, f"x=template:{template}")
    await pod.write(secret("shop/db"))
    assert (memory / "x").read_text() == "one v1"
    template.write_text("two {{ secret('db') }}")
    assert await pod.write()
    assert (memory / "x").read_text() == "two v1"


async def test_deleted_rendered_file_is_recreated(memory):
    await Pod(memory, "x=env").write(secret("shop/db"))
    (memory / "..data" / "x").unlink()
    again = Pod(memory, "x=env")
    assert await again.write() and (memory / "x").read_text() == "DB=v1\n"


async def test_removed_secret_is_absent_from_the_next_rendering(memory):
    pod = Pod(memory, "x=env; y=env:db")
    await pod.write(secret("shop/db"), secret("shop/api"))
    await pod.write(gone=["shop/api"])
    assert (memory / "x").read_text() == "DB=v1\n"
    await pod.write(gone=["shop/db"])
    assert (memory / "x").read_text() == "" and not os.path.lexists(memory / "y") and not os.path.lexists(memory / "db")


TAKEN = {
    "env": "f=env:db,api",
    "template": '[{"path": "f", "format": "template", "template": "{{ secret(\'db\') }}{{ secret(\'api\') }}"}]',
}


@pytest.mark.parametrize("kind", TAKEN)
async def test_file_is_dropped_with_its_secret_and_returns_with_it(memory, kind):
    pod = Pod(memory, TAKEN[kind])
    await pod.write(secret("shop/db"), secret("shop/api"))
    assert b"v1" in (memory / "f").read_bytes()
    assert await pod.write(gone=["shop/db"])
    assert pod.dropped == {"f": "f was removed: it depends on shop/db, which is no longer delivered"}
    assert sorted(name for name in os.listdir(memory) if not name.startswith("..")) == ["api"]
    assert not list((memory / "..data").glob("f")), "nothing of it in the generation"
    assert await pod.write(secret("shop/api", 2)), "what is still there goes on changing"
    assert (memory / "api").read_text() == "v2" and pod.dropped
    pod = Pod(memory, TAKEN[kind])
    assert not await pod.write() and pod.dropped, "known after a restart, from the manifest"
    assert await pod.write(secret("shop/db", 2)) and not pod.dropped
    assert (memory / "f").read_bytes().count(b"v2") == 2


async def test_secret_that_never_existed_does_not_count_as_removed(memory):
    pod = Pod(memory, "f=env:db,other")
    await pod.write(secret("shop/db"))
    assert pod.failures == {"f": "f: shop/other is not in place"} == pod.dropped


async def test_partial_update_keeps_unaffected_files(memory, tmp_path):
    template = tmp_path / "t.j2"
    template.write_text("one")
    rule = {"path": "f", "format": "template", "template_file": str(template), "secrets": ["api"]}
    text = json.dumps([rule, {"path": "g", "format": "env", "secrets": ["db"]}])
    pod = Pod(memory, text)
    await pod.write(secret("shop/db"), secret("shop/api"))
    template.write_text("{{ broken")
    assert await pod.write(gone=["shop/db"], partial=True)
    assert not pod.failures, "it was not asked for"
    assert (memory / "f").read_text() == "one" and not os.path.lexists(memory / "g")
    more = Pod(memory, json.dumps([rule, {**rule, "path": "h"}]))
    assert not await more.write(partial=True) and not os.path.lexists(memory / "h"), "nothing new either"


BROKEN = {
    "syntax": "{% broken",
    "undefined": "{{ missing }}",
    "too large": "{{ 'x' * 2000000 }}",
    "no end": "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}",
    "no file": None,
}


@pytest.mark.parametrize(
    ("kind", "partial"),
    [
        *((kind, True) for kind in BROKEN if kind != "no end"),
        ("syntax", False),
        pytest.param("no end", True, marks=pytest.mark.slow),
        pytest.param("no end", False, marks=pytest.mark.slow),
    ],
)
async def test_failed_template_is_dropped_if_it_may_hold_a_removed_secret(memory, tmp_path, kind, partial):
    template = tmp_path / "t.j2"
    template.write_text("{{ secret('db') }}")
    text = json.dumps(
        [
            {"path": "f", "format": "template", "template_file": str(template)},
            {"path": "g", "format": "template", "template": "{{ secrets | length }}"},
            {"path": "all", "format": "env"},
            {"path": "api.env", "format": "env", "secrets": ["api"]},
        ]
    )
    pod = Pod(memory, text)
    await pod.write(secret("shop/db"), secret("shop/api"))
    assert (memory / "f").read_text() == "v1"
    if BROKEN[kind] is None:
        template.unlink()
    else:
        template.write_text(BROKEN[kind])
    assert await pod.write(gone=["shop/db"], partial=partial)
    assert sorted(name for name in os.listdir(memory) if not name.startswith("..")) == ["all", "api", "api.env", "g"]
    assert (memory / "all").read_text() == "API=v1\n" and (memory / "g").read_text() == "1", "the others are made"
    assert (
        list(pod.dropped) == ["f"]
        and "f was removed, because it may contain a secret that is no longer delivered" in pod.dropped["f"]
    )
    template.write_text("{{ secret('api') }}")
    assert await pod.write() and not pod.dropped and (memory / "f").read_text() == "v1", "mended, it is back"


@pytest.mark.slow
async def test_time_without_a_cpu_does_not_count_against_a_template(memory, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(f"import time; time.sleep({MAX_CPU_SECONDS + 2})")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    pod = Pod(memory, json.dumps([{"path": "url", "format": "template", "template": "{{ secret('db') }}"}]))
    await pod.write(secret("shop/db"))
    assert (memory / "url").read_text() == "v1"


UNFIT = [
    ("f=env", secret("shop/api", value=b"\xff")),
    ("f=env", secret("shop/d.b")),
    ("f=docker-env", secret("shop/api", value=b"1\n2")),
    (
        '[{"path": "f", "format": "template", "template": "{{ secrets | tojson }}"}]',
        secret("shop/api", value=b"\xff"),
    ),
    ('[{"path": "f", "format": "template", "template": "{{ 1 // (3 - secrets|length) }}"}]', secret("shop/api")),
]


@pytest.mark.parametrize(("rule", "unfit"), UNFIT)
async def test_new_pod_starts_with_the_secrets_that_its_file_can_hold(memory, rule, unfit):
    pod = Pod(memory, rule)
    await pod.write(secret("shop/db"), secret("shop/d-b"), unfit, complete=False)
    assert list(pod.failures) == ["f"]
    if "template" in rule or unfit.name == "shop/d.b":
        assert list(pod.dropped) == ["f"] and not os.path.lexists(memory / "f"), "which of two is nobody's guess"
        return
    assert not pod.dropped and (memory / "f").read_text() == "D_B=v1\nDB=v1\n"
    assert "shop/api" in pod.failures["f"] or "API" in pod.failures["f"]
    await pod.write(secret("shop/more"), complete=False)
    assert (memory / "f").read_text() == "D_B=v1\nDB=v1\nMORE=v1\n", "the set is not whole yet"
    await pod.write()
    assert not await pod.write() and pod.failures, "it is tried again"
    assert await pod.write(gone=["shop/api"]) and not pod.failures


@pytest.mark.parametrize(("rule", "unfit"), UNFIT)
async def test_failed_file_keeps_its_content_while_others_are_updated(memory, rule, unfit):
    pod = Pod(memory, rule)
    await pod.write(secret("shop/db"), secret("shop/d-b"))
    before = (memory / "f").read_text()
    assert await pod.write(unfit, secret("shop/db", 2))
    for version in (2, 3):
        assert list(pod.failures) == ["f"] and not pod.dropped
        assert (memory / "f").read_text() == before
        assert (memory / "db").read_text() == f"v{version}" and (memory / "d-b").read_text() == "v1"
        assert (memory / unfit.name.removeprefix("shop/")).read_bytes() == unfit.fields["value"]
        pod = Pod(memory, rule)
        assert not await pod.write() and pod.failures, "known after a restart, and tried again"
        await pod.write(secret("shop/db", 3))
    assert await pod.write(gone=[unfit.name]) and not pod.failures
    assert "v3" in (memory / "f").read_text() or "length" in rule


async def test_failed_file_reports_its_outdated_secrets(memory):
    pod = Pod(memory, "f=env; g=env:db")
    await pod.write(secret("shop/db"), secret("shop/api"))
    assert not pod.unrendered
    await pod.write(secret("shop/ks", value=b"\xff"))
    assert pod.unrendered == {"shop/ks"}, "the others are in there as they are"
    await pod.write()
    await pod.write(secret("shop/db", 2))
    assert pod.unrendered == {"shop/ks", "shop/db"} and (memory / "g").read_text() == "DB=v2\n"
    pod = Pod(memory, "f=env; g=env:db")
    await pod.write()
    assert pod.unrendered == {"shop/ks", "shop/db", "shop/api"}, "after a restart that is not known"
    await pod.write(gone=["shop/ks"])
    assert not pod.unrendered and not pod.failures


@pytest.mark.parametrize("listed", [False, True])
async def test_other_secret_does_not_wait_for_a_template_that_has_failed(memory, tmp_path, listed):
    template = tmp_path / "t"
    template.write_text("{{ secret('db', 'user') }}")
    rule = {"path": "f", "format": "template", "template_file": str(template)}
    pod = Pod(memory, json.dumps([rule | {"secrets": ["db"]} if listed else rule]))
    await pod.write(secret("shop/db", user=b"u"), secret("shop/api"))
    await pod.write(secret("shop/db", 2))
    failures = pod.failures
    assert list(failures) == ["f"]

    assert pod.anew(secret("shop/api", 2)) == set()
    await pod.write(secret("shop/api", 2))
    assert pod.failures == failures
    assert pod.unrendered == {"shop/db"}
    assert pod.anew(secret("shop/api", 3)) == set()

    assert pod.anew() == {"f"}, "a retry"
    assert pod.anew(secret("shop/db", 3)) == {"f"}
    template.write_text("{{ secret('db') }}")
    await pod.write(secret("shop/api", 3))
    assert (memory / "f").read_text() == "v2"
    assert not pod.failures


async def test_unchanged_content_does_not_fail_for_lack_of_room(memory):
    pod = Pod(memory, json.dumps([{"path": "f", "format": "template", "template": "{{ secrets | length }}"}]))
    await pod.write(secret("shop/db"))
    plan = await render_templates(pod.renderer.plan({"shop/db": secret("shop/db", 2)}, "shop"), "shop")
    smaller = pod.renderer.without_largest(plan)
    assert smaller.rendered["f"].data is None
    assert not smaller.failures
    assert pod.renderer.without_largest(smaller) is None


def test_variables_never_give_way_for_lack_of_room(memory):
    """They would be dropped, and a container that restarts needs them."""
    renderer = Renderer(tuple(parse_env("db").values()), Generations(str(memory)))
    plan = renderer.plan({"shop/db": secret("shop/db")}, "shop")
    assert plan.rendered
    assert renderer.without_largest(plan) is None


async def test_incomplete_file_of_a_new_pod_reports_its_missing_secrets(memory):
    pod = Pod(memory, "f=env")
    await pod.write(secret("shop/db"), secret("shop/ks", value=b"\xff"), complete=False)
    assert pod.unrendered == {"shop/ks"}


@pytest.mark.parametrize(
    ("name", "fields", "path"),
    [
        ("shop/app", {}, "app"),
        ("shop/app", {}, "app/conf"),
        ("shop/app", {"user": b"u", "x": b"x"}, "app"),
        ("shop/app", {"user": b"u", "x": b"x"}, "app/user"),
        ("shop/app", {"user": b"u", "x": b"x"}, "app/user/a"),
    ],
)
async def test_rendered_file_takes_the_path_of_a_secret_with_its_name(memory, name, fields, path):
    pod = Pod(memory, f"{path}=json")
    await pod.write(secret(name, **fields), secret("shop/other"))
    assert (memory / path).is_file() and (memory / "other").is_file()
    hidden = sorted(
        str(each.relative_to(memory / "..data" / "..raw")) for each in (memory / "..data" / "..raw").rglob("*")
    )
    assert hidden == (["app", "app/user", "app/x"] if fields else ["app"])
    assert {each for each in os.listdir(memory) if not each.startswith("..")} == {"app", "other"}
    assert Generations(str(memory)).recover().versions() == {name: 1, "shop/other": 1}
    assert await pod.write(secret(name, 2, **fields))
    plain = Pod(memory, "")
    assert await plain.write()
    assert (memory / "app" / "x" if fields else memory / "app").read_bytes() in (b"x", b"v2")


@pytest.mark.parametrize(
    ("rules", "hidden"),
    [
        ("db=json:db", []),
        ("db=json", []),
        ("db=json:api", ["shop/db has no file: the rendered file db uses its path"]),
        ("db/x=json:db", ["shop/db has no file: the rendered file db/x uses its path"]),
        ("api/user=json:api", ["shop/api has no file: the rendered file api/user uses its path"]),
        ("api/url=json:api", []),
    ],
)
async def test_hidden_secret_is_reported_unless_the_rendered_file_contains_it(memory, rules, hidden):
    pod = Pod(memory, rules)
    await pod.write(secret("shop/db"), secret("shop/api", user=b"u", password=b"p"))
    assert list(pod.renderer.hidden("shop").values()) == hidden


async def test_rendered_file_can_share_a_directory_with_the_fields_of_a_secret(memory):
    await Pod(memory, "api/url=env:api").write(secret("shop/api", user=b"u", password=b"p"))
    assert (memory / "api/user").read_bytes() == b"u" and (memory / "api/url").read_bytes() == b"PASSWORD=p\nUSER=u\n"


async def test_rendered_file_can_have_its_own_mode(memory):
    pod = Pod(memory, '[{"path": "x", "format": "env", "mode": "0400"}, {"path": "y", "format": "env"}]')
    await pod.write(secret("shop/db"))
    assert [(memory / name).stat().st_mode & 0o777 for name in "xy"] == [0o400, 0o444]
    await pod.write(gone=["shop/never"])
    assert (memory / "x").stat().st_mode & 0o777 == 0o400


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
async def test_a_template_is_read_as_editors_save_it(memory, tmp_path, encoding):
    path = tmp_path / "t.j2"
    path.write_bytes("\u00fc={{ secret('db')|json }}\r\nx\ry\n".encode(encoding))
    await Pod(memory, f"x=template:{path}").write(secret("shop/db"))
    assert (memory / "x").read_text() == '\u00fc="v1"\nx\ny\n'


async def test_template_writes_a_binary_value_under_another_name_and_mode(memory):
    rule = {"path": "tls/key.p12", "format": "template", "template": "{{ secret('ks')|bytes }}", "mode": "0400"}
    data = bytes(range(256)) + b"\r\n"
    await Pod(memory, json.dumps([rule])).write(secret("shop/ks", value=data))
    assert (memory / "tls/key.p12").read_bytes() == data == (memory / "ks").read_bytes()
    assert (memory / "tls/key.p12").stat().st_mode & 0o777 == 0o400


@pytest.mark.parametrize("content", [None, b"\xff", b"x" * (MAX_TEMPLATE_CHARACTERS + 1), b"{{ x"])
async def test_error_names_an_unusable_template_file(memory, tmp_path, content):
    path = tmp_path / "t.j2"
    if content is not None:
        path.write_bytes(content)
    pod = Pod(memory, f"x=template:{path}; y=env")
    await pod.write(secret("shop/db"))
    assert list(pod.failures) == ["x"] and pod.failures["x"].startswith("x: ")
    assert not os.path.lexists(memory / "x") and (memory / "y").read_text() == "DB=v1\n"


async def test_unreadable_current_value_is_reported_as_damage(memory):
    pod = Pod(memory, "x=env")
    await pod.write(secret("shop/db"), secret("shop/api"))
    (memory / "..data" / "db").unlink()
    with pytest.raises(WriteError) as caught:
        await pod.write(secret("shop/api", 2))
    assert caught.value.damaged


def test_no_repr_shows_a_value(memory):
    pod = Pod(memory, "x=env")
    plan = pod.renderer.plan({"shop/db": secret("shop/db", value=b"canary")}, "shop")
    assert "canary" not in repr(plan)


def test_the_checksum_in_a_manifest_of_an_earlier_release_still_counts():
    rule = RenderRule("app.env", "env", ("shop/db",))
    assert module.request_checksum(rule, "", "shop") == 2111145260


def one_template(text):
    return json.dumps([{"path": "out", "format": "template", "template": text}])


async def test_large_secrets_are_not_loaded_for_a_template_that_names_another(memory):
    pod = Pod(memory, one_template("{{ secret('db') }}"))
    await pod.write(secret("shop/db"), secret("shop/large", value=b"x" * 10**6))
    assert (memory / "out").read_text() == "v1"
    assert list(pod.renderer.plan({"shop/db": secret("shop/db", 2)}, "shop").secrets) == ["shop/db"]


async def test_template_that_reads_all_secrets_is_told_to_list_them(memory):
    pod = Pod(memory, one_template("{{ 'x' * (secrets|length * 10**9) }}"))
    await pod.write(secret("shop/a", value=b"x" * 10**6), secret("shop/b", value=b"x" * 10**6))
    assert '"secrets": [...]' in pod.failures["out"]
