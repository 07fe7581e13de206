"""`safe apply` as a real process against a real HTTPS server."""

import base64
import json

import pytest

READABLE = ("safesecrets", "safesecrets/value")


def test_second_apply_changes_nothing(safe, server, tmp_path):
    (tmp_path / "pw").write_bytes(b"from a file\n")
    file = tmp_path / "secrets.yaml"
    file.write_text("secrets:\n  a/b:\n    fields: {user: me, pw: {file: pw}}\n    for: [a/x]\n  a/c: {value: '1'}\n")
    result = safe("apply", "-f", str(file))
    assert result.code == 0, result.error
    assert [line.split() for line in result.text.splitlines()[1:]] == [["a/b", "1", "created"], ["a/c", "1", "created"]]
    assert server.node.value("a/b") == {"user": b"me", "pw": b"from a file\n"}
    index = server.node.raft.index
    again = json.loads(
        safe(
            "apply", "-f", "-", "--json", stdin=file.read_bytes().replace(b"file: pw", b"base64: ZnJvbSBhIGZpbGUK")
        ).text
    )
    assert [one["result"] for one in again["secrets"]] == ["unchanged", "unchanged"] and server.node.raft.index == index


def test_refused_apply_changes_nothing(safe, server, tmp_path):
    file = tmp_path / "secrets.yaml"
    file.write_text("secrets: {a/b: {value: hunter2}, a/c: {value: {file: none}}}")
    for args, stdin, code in (
        (("-f", str(file)), b"", 2),
        (("-f", str(tmp_path / "none")), b"", 2),
        ((), b"", 2),
        (("-f", "-"), b"secrets: {a/b: {value: hunter2}, a/b: {value: x}}", 2),
        (("-f", "-"), b"#" * ((4 << 20) + 1), 2),
        (("-f", "-"), b"secrets: {a/b: {fields: {x: " + b"h" * 700_000 + b", y: " + b"h" * 700_000 + b"}}}", 1),
    ):
        result = safe("apply", *args, stdin=stdin)
        assert result.code == code and "hint: " in result.error and "hunter2" not in result.error, result.error
    assert len(server.node.store) == 0


def test_several_files_are_applied_as_one_change(safe, server, tmp_path):
    one, two = tmp_path / "one.yaml", tmp_path / "two.json"
    one.write_text("secrets: {a/b: {value: x}}")
    two.write_text('{"secrets": {"a/c": {"value": "y"}}}')
    again = safe("apply", "-f", "-", "-f", str(one), stdin=b"secrets: {a/b: {value: earlier}}")
    assert (again.code, len(server.node.store)) == (2, 0) and "a/b is declared twice" in again.error
    assert safe("apply", "-f", str(one), "-f", str(two)).code == 0
    assert server.node.value("a/b") == {"value": b"x"} and server.node.value("a/c") == {"value": b"y"}


def test_directory_applies_each_of_its_files(safe, server, tmp_path):
    for name, text in {
        "b.yml": "secrets: {a/b: {value: {file: pw}}}",
        "a.JSON": '{"secrets": {"a/a": {"value": "y"}}}',
        "pw": "x",
        "c.yaml.bak": "no: secret",
    }.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "inside.yaml").mkdir()
    result = safe("apply", "-f", str(tmp_path))
    assert [line.split()[0] for line in result.text.splitlines()[1:]] == ["a/a", "a/b"], result.error
    assert server.node.value("a/b") == {"value": b"x"}

    (tmp_path / "c.yaml").write_text("secrets: {a/c: {value: []}}")
    refused = safe("apply", "-f", str(tmp_path))
    assert refused.code == 2 and "c.yaml: the value of the field value of a/c" in refused.error
    (tmp_path / "c.yaml").write_text("secrets: {a/b: {value: x}}")
    assert "a/b is declared twice" in safe("apply", "-f", str(tmp_path)).error
    empty = safe("apply", "-f", str(tmp_path / "inside.yaml"))
    assert empty.code == 2 and "the directory has no file that ends in .yaml, .yml, .json" in empty.error


def test_extra_file_arguments_get_a_hint_to_use_a_directory(safe, server, tmp_path):
    for name in "ab":
        (tmp_path / f"{name}.yaml").write_text(f"secrets: {{a/{name}: {{value: x}}}}")
    result = safe("apply", "-f", *map(str, sorted(tmp_path.iterdir())))
    assert result.code == 2 and "-f DIRECTORY" in result.error and len(server.node.store) == 0
    assert safe("apply", "-f", str(tmp_path)).code == 0 and len(server.node.store) == 2


def declare(name: str, **fields: str) -> dict:
    data = {field: base64.b64encode(text.encode()).decode() for field, text in fields.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "a"}, "data": data}


def test_apply_imports_kubernetes_secrets(safe, server):
    token = {**declare("t", token="hunter2"), "type": "kubernetes.io/service-account-token"}
    both = {"apiVersion": "v1", "kind": "List", "items": [declare("b", user="me", empty=""), token]}
    result = safe("apply", "-f", "-", stdin=json.dumps(both).encode())
    assert result.code == 0 and server.node.value("a/b") == {"user": b"me", "empty": b""}, result.error
    assert "a/t is skipped" in result.error and "hunter2" not in result.error
    assert safe("apply", "-f", "-", stdin=json.dumps(token).encode()).code == 0 and len(server.node.store) == 1


def test_a_dry_run_names_what_would_change(safe, server, tmp_path):
    safe(
        "apply",
        "-f",
        "-",
        stdin=b"secrets: {a/b: {fields: {user: me, pw: old, gone: x, long: x}, for: [a/x]}, a/c: {value: v}}",
    )
    index = server.node.raft.index
    one, two = tmp_path / "one.yaml", tmp_path / "two.json"
    one.write_text("secrets: {a/b: {fields: {user: me, pw: new, long: xx, port: '1'}, for: [a/y]}, a/c: {value: v}}")
    two.write_text('{"secrets": {"a/d": {"value": "hunter2"}}}')
    result = safe("apply", "--dry-run=server", "-f", str(one), "-f", str(two))
    assert result.code == 0 and server.node.raft.index == index, result.error
    assert [" ".join(line.split()) for line in result.text.splitlines()[1:]] == [
        "a/b updated port new; pw, long changed; gone gone; user the same; granted to a/y; revoked from a/x",
        "a/c unchanged value the same",
        "a/d created value new",
    ]
    entries = json.loads(safe("apply", "--dry-run", "--json", "-f", str(one), "-f", str(two)).text)["secrets"]
    assert [one["result"] for one in entries] == ["updated", "unchanged", "created"]
    assert entries[0]["fields"] == {
        "user": "the same",
        "pw": "changed",
        "long": "changed",
        "port": "new",
        "gone": "gone",
    }
    done = json.loads(safe("apply", "--json", "-f", str(one), "-f", str(two)).text)["secrets"]
    assert [one["result"] for one in done] == [one["result"] for one in entries], "it was right"


def test_dry_run_does_not_compare_values_without_read_permission(safe, server):
    safe("apply", "-f", "-", stdin=b"secrets: {a/b: {value: old}}")
    rights = server.node.authorizer.rights
    for verbs, option in ((("create", "update"), "--dry-run"), (("get",), "--dry-run=client")):
        rights.update({user: {(verb, "safesecrets", "*", "*") for verb in verbs} for user in rights})
        result = safe("apply", option, "-f", "-", stdin=b"secrets: {a/b: {value: new}}")
        assert result.code == 0 and "perhaps updated" in result.text
    preview = safe("apply", "--dry-run", "-f", "-", stdin=b"secrets: {a/b: {value: new}}")
    assert preview.code == 0 and "the real run would be refused" in preview.error and "a/b" in preview.text


@pytest.mark.parametrize("may_write", [True, False])
def test_dry_run_of_many_secrets_sends_few_requests_and_reveals_nothing(safe, server, audited, may_write):
    def declared(word):
        lines = (f"  a/s{number}: {{fields: {{user: me, pw: {word}}}}}\n" for number in range(40))
        return ("secrets:\n" + "".join(lines)).encode()

    assert safe("apply", "-f", "-", stdin=declared("old")).code == 0
    if not may_write:
        rights = server.node.authorizer.rights
        reader = {(verb, resource, "*", "*") for verb in ("get", "list") for resource in READABLE}
        rights.update(dict.fromkeys(rights, reader | {("create", "safesecrets/value", "*", "*")}))
    audited.clear()
    result = safe("apply", "--dry-run", "-f", "-", stdin=declared("new"))
    assert result.text.count("pw changed; user the same") == 40, result.error
    assert "admin.secret.value" not in {line["event"] for line in audited}
    assert 0 < len({line["request_id"] for line in audited}) < 10


@pytest.mark.parametrize("verbs", [("get", "list"), ("get", "list", "create", "update")])
def test_dry_run_confirms_no_guess_of_a_value_that_the_user_may_not_read(safe, server, verbs):
    safe("apply", "-f", "-", stdin=b"secrets: {a/b: {fields: {pin: '1234', note: x}}}")
    rights = server.node.authorizer.rights
    rights.update({user: {(verb, "safesecrets", "*", "*") for verb in verbs} for user in rights})
    right, wrong = (
        safe("apply", "--dry-run", "--json", "-f", "-", stdin=b"secrets: {a/b: {fields: {pin: '%s', note: xx}}}" % pin)
        for pin in (b"1234", b"9999")
    )
    assert right == wrong
    assert json.loads(right.text)["secrets"][0]["fields"] == {"pin": "perhaps changed", "note": "changed"}
