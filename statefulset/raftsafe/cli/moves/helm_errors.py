"""Removes the values from Helm's errors. Pure.

A template can quote any value, in any encoding, also one that it got from `lookup` or from an encrypted file. No list
of values could be complete. So only text that is known to be something else is kept: Helm's own words, places in the
chart, and the messages that stand in the chart's templates.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

_OMITTED: Final = "[...]"
_MAX_CHARS: Final = 1000
_TYPE: Final = r"(string|number|integer|boolean|object|array|null)\b"
_WITHOUT_VALUES: Final = (
    # The command
    r"Error: ((UPGRADE|INSTALLATION) FAILED: )?",
    r"unknown flag: --[a-z-]+|unknown shorthand flag|unknown command|flag needs an argument|invalid argument",
    r'for "--[a-z-]+" flag|"helm upgrade" requires 2 arguments|failed parsing --set[a-z-]* data|has no value',
    r'(path "[\w./ -]*"|repo [\w.-]+) not found|open [\w./-]+\.(ya?ml|json):|no such file or directory',
    r'permission denied|plugin "[\w-]+" exited with error|error while running post render',
    r"\[helm-secrets\] (File does not exist|Error while decrypting file)|Failed to get the data key",
    # The chart
    r"found in Chart.yaml, but missing in charts/ directory|Chart.yaml file is missing|not found",
    r"failed to (download|fetch|authorize)|no chart (name|version) found|no cached repo found",
    r"chart requires kubeVersion: [\d<>=~^|.x -]+|which is incompatible with Kubernetes v[\d.]+",
    # Its templates
    r"((execution|parse) error at \(|template: |YAML parse error on |(?<=FAILED: )|(?<=Error: ))"
    r"[\w./-]+/templates/[\w./-]+(:\d+)*\)?",
    r"at <\$?\.(Values|Release|Chart)[\w.]*>|nil pointer evaluating|can't evaluate field|wrong type for value",
    r'error calling \w+:|function "\w+" not defined|no template "[\w.-]+"',
    r"PASSWORDS ERROR|You must provide your current passwords when upgrading the release",
    r"'[\w.]+' must not be empty, please add '--set|VALUES VALIDATION|is required|must be set",
    # YAML and schemas
    r"failed to parse [\w./-]+\.(ya?ml|json)|error converting YAML to JSON|yaml: line \d+|cannot unmarshal",
    r"(did|could) not find expected (key|'.')|mapping values are not allowed in this context",
    r"values don't meet the specifications of the schema\(s\)|- at '[\w/.-]*':|missing property '\w+'",
    rf"got {_TYPE}, want {_TYPE}|- [\w.]+: Invalid type. Expected: {_TYPE}, given: {_TYPE}",
    r"[Aa]dditional propert(y|ies)|not allowed|must be one of|[Dd]oes not match pattern|(min|max)Length",
    # The cluster
    r'"[\w.-]+" has no deployed releases|another operation \S+ is in progress',
    r"[Kk]ubernetes cluster unreachable|connection refused|no such host|i/o timeout|[Uu]nauthorized",
    r'certificate signed by unknown authority|is forbidden|cannot [a-z]+ resource "[a-z/]+"',
    r'(\b\w+ "[\w.-]+" in namespace "[\w-]*" )?exists and cannot be imported into the current release',
    r'no matches for kind "\w+" in version "[\w./-]+"|ensure CRDs are installed first',
    r"unable to build kubernetes objects|error validating data|unknown field",
)
_MESSAGE_IN_TEMPLATE: Final = re.compile(r'\b(?:fail|required)[\s(]+(?:(?:printf|print|cat)\s+)?"((?:[^"\\]|\\.)*)"')
_PLACEHOLDER_OR_ESCAPE: Final = re.compile(r"%[-+#.\d]*[a-zA-Z]|\\.")


def without_values(stderr: str, templates: Collection[str]) -> str:
    """Return the error on one line, with a mark in place of each part that could be a value."""
    error = " ".join(stderr.split())
    patterns = [*_WITHOUT_VALUES, *map(re.escape, _messages(templates))]
    spans = sorted(match.span() for pattern in patterns for match in re.finditer(pattern, error))

    shown = ""
    position = 0
    for start, end in spans:
        if start > position:
            shown += _hide(error[position:start])
            position = start
        if end > position:
            shown += error[position:end]
            position = end
    shown += _hide(error[position:])
    return " ".join(shown.split())[:_MAX_CHARS]


def _messages(templates: Collection[str]) -> Iterator[str]:
    """Yield the fixed parts of the messages of `fail` and `required`. A single word could be a part of a value."""
    for template in templates:
        for message in _MESSAGE_IN_TEMPLATE.findall(template):
            for part in _PLACEHOLDER_OR_ESCAPE.split(message):
                words = part.split()
                if len(words) > 1:
                    yield " ".join(words)


def _hide(text: str) -> str:
    is_separator = text.strip() in ("", ":", ".", ",")
    return text if is_separator else f" {_OMITTED} "
