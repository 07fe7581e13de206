"""What a program finds that `safe run` has started."""

import json
import subprocess

import pytest

from ....fakes.safe_command import IN_SHELL
from ...node.api.rig import ADMIN


@pytest.fixture(autouse=True)
def stored(safe):
    assert safe("put", "shop/db", "--from-json", "-", stdin=b'{"user": "app", "password": "a b\\n"}').code == 0


def test_the_program_has_the_values_and_its_own_arguments_input_and_exit_code(safe):
    script = 'printf "%s|" "$WHO" "$password" "$@"; cat; exit 7'
    selection = ["-n", "shop", "db:user", "as", "WHO", "db:password"]
    done = safe("run", *selection, "--", "sh", "-c", script, "sh", "-o", "yaml", "--", "--help", stdin=b"input")
    assert done.error == ""
    assert done.text == "app|a b\n|-o|yaml|--|--help|input"
    assert done.code == 7


def test_the_program_starts_as_it_would_without_safe(safe):
    report = "sh -c 'echo $PPID; grep SigIgn /proc/self/status; ls /proc/self/fd; env -u password | sort'"

    def seen(prefix):
        line = f"trap '' HUP; exec {prefix} {report} 7< /dev/null"
        return subprocess.run(["sh", "-c", line], env=safe.env, capture_output=True, check=True, timeout=60).stdout

    assert seen(f"{IN_SHELL} run shop/db:password --") == seen("")


def test_nothing_runs_after_a_refusal(safe):
    safe("put", "shop/bad", "--field", "ld_preload", stdin=b"hunter2")
    for item, named in (("shop/bad", "LD_PRELOAD"), ("shop/none", "shop/none"), ("shop/db:pasword", "password")):
        done = safe("run", item, "--", "echo", "--json")
        assert done.code == 1
        assert done.text == ""
        assert done.error.startswith("safe: ")
        assert named in done.error
        assert "hunter2" not in done.error


def test_it_needs_the_permission_to_reveal(safe, server):
    server.node.authorizer.rights[ADMIN] = {("*", "safesecrets", "shop", "*")}
    assert safe("get", "shop/db").code == 0
    assert "(forbidden)" in safe("run", "shop/db", "--", "true").error


def test_it_is_audited_as_a_reveal_of_the_selected_fields(safe, audited):
    assert safe("run", "shop/db", "--", "true", "an-argument").code == 0
    assert safe("run", "shop/db:user", "--", "true").code == 0
    reads = [line for line in audited if line["event"] == "admin.secret.value"]
    assert [(line["subject"], line["secret"], line["version"], line["fields"]) for line in reads] == [
        (ADMIN, "shop/db", 1, ["password", "user"]),
        (ADMIN, "shop/db", 1, ["user"]),
    ]
    assert "a b" not in json.dumps(audited)
    assert "an-argument" not in json.dumps(audited)


def test_a_command_that_cannot_start_has_the_exit_code_of_a_shell(safe):
    assert safe("run", "shop/db", "--", "/dev/null").code == 126
    missing = safe("run", "shop/db", "--", "KEY=hunter2")
    assert missing.code == 127
    assert "hunter2" not in missing.error
    assert "no command after --" in safe("run", "shop/db", "true").error


def test_the_largest_variable_arrives_whole(safe):
    size = (128 << 10) - len("V=\0")
    safe("put", "shop/big", "--from-json", "-", stdin=json.dumps({"v": "x" * size}).encode())
    assert safe("run", "shop/big", "--", "sh", "-c", "echo ${#V}").text == f"{size}\n"


@pytest.mark.parametrize("option", ["-c", "--hunter2", "-n"])
def test_a_forgotten_separator_is_named_whichever_option_the_program_has(safe, option):
    done = safe("run", "shop/db", "sh", option)
    assert done.code == 2
    assert "put -- before your own command" in done.error
    assert "hunter2" not in done.error


@pytest.mark.parametrize("others", [[], ["db"], ["db:user"]])
def test_renaming_a_secret_with_named_fields_asks_for_the_field(safe, others):
    done = safe("run", "-n", "shop", *others, "db as KEY", "--", "echo", "started")
    assert done.code == 1
    assert done.text == ""
    assert "shop/db has no field named value, which `as KEY` takes by default" in done.error
    assert "'shop/db:FIELD as KEY'; its fields are: password, user" in done.error


def test_a_script_without_a_first_line_runs_in_the_shell_but_a_foreign_binary_does_not(safe, tmp_path):
    for name, content in (("start", b'echo "$user $1"\n'), ("foreign", b"\x7fELF\0\necho started\n")):
        (tmp_path / name).write_bytes(content)
        (tmp_path / name).chmod(0o755)
    safe.env["PATH"] += f":{tmp_path}"
    for program in ("start", str(tmp_path / "start")):
        assert safe("run", "shop/db:user", "--", program, "a b").text == "app a b\n"
    foreign = safe("run", "shop/db:user", "--", "foreign")
    assert foreign.code == 126
    assert foreign.text == ""


@pytest.mark.parametrize(
    ("options", "note"), [(["--canary"], "is on trial"), (["--not-before", "2d"], "is not valid before")]
)
def test_a_value_that_pods_do_not_have_gets_a_note(safe, options, note):
    assert safe("put", "shop/key", stdin=b"old").code == 0
    assert safe("put", "shop/key", "--for", "shop/web", *options, stdin=b"new").code == 0
    done = safe("run", "shop/key", "--", "printenv", "KEY")
    assert done.text == "new\n"
    assert done.error.startswith(f"note: version 2 of shop/key {note}")
