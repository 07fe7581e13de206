"""Completion for shells: commands, names of secrets, contexts."""

import os


def test_shell_completion_gives_suggestions(safe):
    result = safe(_SAFE_COMPLETE="bash_source")
    assert result.code == 0 and "complete" in result.text


def completed(safe, line: str, **env: str) -> list[str]:
    """What bash is offered at the end of the line."""
    words = line.split(" ")
    env |= {"_SAFE_COMPLETE": "bash_complete", "COMP_WORDS": line, "COMP_CWORD": str(len(words) - 1)}
    offered = [one.partition(",")[2] for one in safe(**env).text.splitlines()]
    return [one for one in offered if one]


def test_names_of_secrets_are_completed(safe):
    for name in ("a/bee", "a/bull", "b/cow"):
        safe("put", name, stdin=b"1")
    assert completed(safe, "safe get a/b") == ["a/bee", "a/bull"]
    assert completed(safe, "safe revoke ") == ["a/bee", "a/bull", "b/cow"]
    assert completed(safe, "safe --context prod get a/b") == [], "those would be names of another store"
    assert completed(safe, "safe get a/b", SAFE_CONTEXT="prod") == []
    assert completed(safe, "safe rev") == ["revoke"]


def test_contexts_of_a_running_dev_are_completed(safe, tmp_path):
    assert completed(safe, "safe --context safe-", SAFE_DEV_MEMORY=str(tmp_path)) == []
    folder = tmp_path / f"raftsafe-dev-{os.getuid()}"
    folder.mkdir(mode=0o700)
    (folder / "client.json").write_text('{"contexts": {"safe-dev-viewer": "x", "safe-dev-editor": "y"}}')
    offered = completed(safe, "safe --context safe-", SAFE_DEV_MEMORY=str(tmp_path))
    assert offered == ["safe-dev-editor", "safe-dev-viewer"]
    folder.chmod(0o755)
    assert completed(safe, "safe --context safe-", SAFE_DEV_MEMORY=str(tmp_path)) == []
