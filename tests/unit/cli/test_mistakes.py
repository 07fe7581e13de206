"""A mistaken command line gets an error that says what to type instead, and that repeats no possible value."""

import pytest

from raftsafe.cli.run import run


@pytest.fixture
def error_of(capfd):
    def type_in(typed):
        assert run(typed.split()) == 2
        return capfd.readouterr().err

    return type_in


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("put a/b --canary --wait", "`safe put` has no option --wait; run `safe rollout status NAME --wait`"),
        ("rotate a/b --wait", "`safe rotate` has no option --wait; run `safe rollout status NAME --wait`"),
        ("put a/b --dry-run", "`safe put` has no option --dry-run"),
        ("put a/b --dry-run=server", "`safe put` has no option --dry-run"),
        ("delete a/b --yes", "`safe delete` has no option --yes"),
        ("rollout undo a/b --force", "`safe rollout undo` has no option --force"),
        ("get a/b -f hunter2", "`safe get` has no option -f (did you mean --field?)"),
        ("list --field=hunter2", "`safe list` has no option --field"),
        ("--json list", "`safe` has no option --json; put it after the command"),
        ("rollout --wait status a/b", "`safe rollout` has no option --wait; put it after the command"),
    ],
)
def test_an_option_of_another_command_is_named(error_of, typed, expected):
    error = error_of(typed)
    assert expected in error
    assert "hunter2" not in error and "a value is never an argument" not in error


@pytest.mark.parametrize("word", ["--hunter2", "--wait2", "-fhunter2", "-Q"])
def test_any_other_word_is_only_counted(error_of, word):
    error = error_of(f"undelete a/b {word}")
    assert "`safe undelete` has no such option (the second word after the command is not repeated here" in error
    assert word not in error and " -f" not in error


@pytest.mark.parametrize("command", ["get db", "put db", "delete db", "rollout status db", "grant db demo/web"])
@pytest.mark.parametrize("option", ["-n demo", "-ndemo", "--namespace=demo"])
def test_a_namespace_before_the_command_is_moved_behind_it(error_of, option, command):
    error = error_of(f"{option} {command}")
    assert "put it after the command" in error and "--store-namespace" in error


@pytest.mark.parametrize("typed", ["get db", "--store-namespace other get db", "get Hunter2 -n demo", "get Db -n a"])
def test_another_wrong_name_is_not_blamed_on_the_place_of_the_namespace(error_of, typed):
    error = error_of(typed)
    assert "expected NAMESPACE/NAME" in error and "after the command" not in error


@pytest.mark.parametrize(
    ("typed", "expected"),
    [("ptu a/b", "`safe put`"), ("delte a/b", "`safe delete`"), ("rollout promot a/b", "`safe rollout promote`")],
)
def test_a_mistyped_command_gets_a_suggestion(error_of, typed, expected):
    error = error_of(f"{typed} hunter2")
    assert expected in error and "hunter2" not in error


def test_a_word_that_resembles_a_command_is_not_repeated(error_of):
    error = error_of("history42")
    assert "`safe history`" in error and "history42" not in error
