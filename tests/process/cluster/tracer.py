"""Records which of raftsafe's modules hold a value. It is copied to sitecustomize.py, so that every process runs it.

A module holds a value if one of its functions has it in a variable, or returns it, when the function starts, waits or
ends. The search enters lists, dictionaries and immutable records, but no object with behavior, because everything can
be reached from those. TRACE_PATTERN matches the value, and each holder's path becomes a directory in TRACE_LOG,
because the process that renders templates may not write to files.
"""

import os
import re
import sys
import threading

PACKAGE_FILE = re.compile(r"/((?:node|sidecar|statefulset)/(?:\w+/)*\w+\.py)")
MAX_DEPTH, MAX_ITEMS = 5, 64


def parts(value):
    if isinstance(value, dict):
        return list(value.values()) if len(value) <= MAX_ITEMS else []
    if isinstance(value, list | tuple | set | frozenset):
        return list(value) if len(value) <= MAX_ITEMS else []
    if isinstance(value, type):
        return []
    kind = type(value)
    names = getattr(kind, "__struct_fields__", ())
    if getattr(getattr(kind, "__dataclass_params__", None), "frozen", False):
        names = kind.__dataclass_fields__
    return [getattr(value, name, None) for name in names]


def install(pattern, root, log):
    seen = set()

    def holds(value, depth):
        if isinstance(value, str):
            value = value.encode("utf-8", "replace")
        if isinstance(value, bytes | bytearray | memoryview):
            try:
                return pattern.search(bytes(value)) is not None
            except ValueError:  # a released view
                return False
        return depth > 0 and any(holds(each, depth - 1) for each in parts(value))

    def inspect(frame, event, result):
        file = frame.f_code.co_filename
        if file not in seen and any(holds(each, MAX_DEPTH) for each in (result, *frame.f_locals.values())):
            seen.add(file)
            os.makedirs(log + file.removeprefix(root), exist_ok=True)
        return inspect

    def on_call(frame, event, result):
        code = frame.f_code
        is_ours = code.co_filename.startswith(root) and PACKAGE_FILE.fullmatch(code.co_filename, len(root))
        if not is_ours or code.co_name == "<module>" or code.co_filename in seen:
            return None
        frame.f_trace_lines = False
        return inspect(frame, event, result)

    threading.settrace(on_call)
    sys.settrace(on_call)


if __name__ == "sitecustomize":
    install(
        re.compile(bytes.fromhex(os.environ["TRACE_PATTERN"])),
        os.environ["TRACE_ROOT"],
        os.environ["TRACE_LOG"],
    )
