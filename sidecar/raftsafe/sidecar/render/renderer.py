"""Plans and renders the rendered files of the next generation.

A file is rendered again only if its secrets, rule or template have changed. Values are not kept in memory, so unchanged
ones are read from the current files. Built-in formats are rendered at once, and templates in a child process
(template.py).

A file that fails, or does not fit in the volume, keeps its content and is retried, while other files are still updated.
If it may contain a removed secret or field, it is dropped instead, until it can be rendered. So is a file with
variables, because a container must not start with outdated ones.

If a rendered file takes a secret's own path, the secret's files move to the directory RAW.

A pod can have 32 rendered files of up to 1 MiB each. A path can have up to four components, and the annotation can be
128 KiB long. A file that takes a secret's own path must be rendered from that secret, or the secret's rollout never
completes.
"""

import binascii
import contextlib
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

import msgpack

from raftsafe.sidecar.files.generations import Generations, RenderedFile
from raftsafe.sidecar.files.manifest import RAW, paths_collide
from raftsafe.sidecar.render.plan import OUTDATED_CHECKSUM, RenderPlan
from raftsafe.sidecar.settings.render_rules import ENVIRON, MAX_TEMPLATE_CHARACTERS, REPLACED, TEMPLATE, RenderRule
from raftsafe.sidecar.settings.replacement import Volume
from raftsafe.sidecar.wire.messages import Secret
from raftsafe.sidecar.wire.names import MAX_SECRETS, qualified, quoted_in
lazy from raftsafe.sidecar import child_process
lazy from raftsafe.sidecar.render import formats, replaced
lazy from raftsafe.sidecar.render import inputs as template_inputs
lazy from raftsafe.sidecar.render.crashes import Crashes
lazy from raftsafe.sidecar.render.formats import RemovedSecretError, RenderError
lazy from raftsafe.sidecar.settings import saved_text

TEMPLATES_TIMEOUT_SECONDS: Final = 60.0
"""The timeout for all templates of a generation, including the start of their process. It is long, because a process
can wait that long for a busy CPU. The limit on CPU time (template.py) stops a template that does not end.
"""

_SUSPENDED: Final = (
    "the sidecar was killed twice or more while it rendered templates, so it tries this one again later; "
    "if it was OOMKilled, raise the memory limit of the pod or the sidecar"
)

Changes = Mapping[str, Secret | None]


class Renderer:
    """Applies one pod's render rules to its secrets.

    A `private` secret is only in the files that list it.
    """

    def __init__(
        self,
        rules: tuple[RenderRule, ...],
        files: Generations,
        private: Iterable[str] = (),
    ) -> None:
        self._rules = rules
        self._private = frozenset(private)
        self._warned: tuple[str, ...] = ()
        """The warnings of the previous plan, which are not logged again."""
        self._files = files
        self._outdated: dict[str, set[str]] = {}
        """For each file that failed, the secrets whose current value it lacks."""
        self._template_errors: dict[tuple[str, int], str] = {}
        """The error of each template that failed with the secrets in the files, by its path and checksum."""

    def plan(
        self,
        changes: Changes,
        own_namespace: str,
        known: Iterable[str] = (),
        partial: bool = False,
        withdrawn: Iterable[str] = (),
    ) -> RenderPlan:
        """Plan the rendered files that follow from `changes`, and render those in built-in formats.

        `known` are the secrets that the pod has ever had; one that is absent now counts as removed. With `partial`,
        files that the changes do not affect are kept, even if their rule has changed. The changes of the secrets
        in `withdrawn` replace a withdrawn value. Raises WriteError if a current value cannot be read.
        """
        present = {*self._files.manifest.secrets, *changes} - {
            name for name, secret in changes.items() if secret is None
        }
        removed = frozenset({*known, *changes} - present)
        plan = RenderPlan(frozenset(self._files.manifest.rendered), removed)
        plan.withdrawn = frozenset((*withdrawn, *(name for name in changes if self._removes_field(name, changes))))
        plan.variables = frozenset(rule.path for rule in self._rules if _holds_variables(rule))
        for rule in self._rules:
            try:
                self._add_file(plan, rule, changes, own_namespace, present, partial)
            except RemovedSecretError as error:
                plan.dropped[rule.path] = str(error)
            except RenderError as error:
                plan.record_failure(rule.path, str(error))
        return plan

    def _add_file(
        self,
        plan: RenderPlan,
        rule: RenderRule,
        changes: Changes,
        own_namespace: str,
        present: set[str],
        partial: bool,
    ) -> None:
        """Add the file of one rule to the plan: keep it, render it now, or queue its template.

        Raises RenderError, and WriteError if a current value cannot be read.

        `changes` has the changed secrets, with None for a removed one. `present` names the secrets that the pod has
        after the update. `partial` means that the update only removes secrets.
        """
        current_checksum = self._files.manifest.rendered.get(rule.path)
        listed = {formats.qualified(name, own_namespace) for name in rule.secrets}
        changed = changes.keys() & listed if listed else changes.keys() - self._private
        present = present if listed else present - self._private
        if any(name in listed if listed else name not in self._private for name in plan.withdrawn):
            plan.may_hold_removed.add(rule.path)
        plan.outdated_if_failed[rule.path] = self._outdated_secrets(rule.path, listed or present, changed)
        # An update that only removes secrets leaves the files that do not use them as they are.
        if partial and not changed:
            if current_checksum is not None:
                plan.rendered[rule.path] = RenderedFile(current_checksum)
            return

        names = formats.needed_secrets(rule, own_namespace, present, plan.removed)
        template = _load_template(rule)
        checksum = request_checksum(rule, template, own_namespace)
        # Its secrets, rule and template are unchanged. A RenderedFile without data keeps the current content.
        if not changed and current_checksum == checksum:
            plan.rendered[rule.path] = RenderedFile(checksum)
            return

        if rule.format == TEMPLATE:
            readable = template_inputs.readable(template, names, own_namespace)
            unread = set(names).difference(readable)
            names = readable
            plan.outdated_if_failed[rule.path] -= unread
            plan.template_checksums[rule.path] = checksum
            self._repeat_failure(rule.path, checksum, changes, changed_inputs=changed - unread)
        for name in names:
            if name not in plan.secrets:  # otherwise an earlier rule has read it
                plan.secrets[name] = self._read_fields(name, changes)
        secrets = {name: plan.secrets[name] for name in names}
        if rule.format == TEMPLATE:
            plan.templates.append((rule.path, template, names))
            plan.rendered[rule.path] = RenderedFile(checksum, None, rule.mode)
        elif rule.replaces:
            self._render_replaced(plan, rule, checksum, secrets)
        else:
            self._render_built_in(plan, rule, checksum, secrets, own_namespace)

    def _repeat_failure(self, path: str, checksum: int, changes: Changes, changed_inputs: set[str]) -> None:
        """Raise the last RenderError of a template again, if only other secrets have changed since.

        An attempt can take a minute, and would delay those secrets. A retry has no changes, so it makes an attempt.
        """
        error = self._template_errors.get((path, checksum))
        if error and changes and not changed_inputs:
            raise RenderError(error)

    def _removes_field(self, name: str, changes: Changes) -> bool:
        """Return whether a change removes the secret, or one of the fields that it has in the files."""
        change = changes[name]
        entry = self._files.manifest.secrets.get(name)
        return change is None or (entry is not None and any(key not in change.fields for key, _ in entry.files()))

    def _render_replaced(self, plan: RenderPlan, rule: RenderRule, checksum: int, secrets: formats.Secrets) -> None:
        """Render a bundle into the plan. A running pod's volume gets the keys that exist. Raises RenderError."""
        try:
            plan.rendered[rule.path] = RenderedFile(checksum, replaced.render(rule, secrets), rule.mode)
        except RenderError as error:
            if not isinstance(rule.replaces, Volume) or not self._files.manifest.complete:
                raise
            data = replaced.render(rule._replace(replaces=replaced.as_optional(rule.replaces)), secrets)
            is_written = self._files.has_content(rule.path, data)  # a retry must not notify the application
            plan.rendered[rule.path] = RenderedFile(OUTDATED_CHECKSUM, None if is_written else data, rule.mode)
            plan.failures[rule.path] = str(error)

    def _outdated_secrets(self, path: str, inputs: set[str], changed: set[str]) -> set[str]:
        """Return the inputs of a file whose latest value it will lack if rendering fails now."""
        is_up_to_date = self._files.manifest.rendered.get(path, OUTDATED_CHECKSUM) != OUTDATED_CHECKSUM
        # `_outdated` does not survive a restart, so without an entry assume that every input is outdated.
        already_outdated = set() if is_up_to_date else self._outdated.get(path, inputs)
        return (already_outdated | changed) & inputs

    def _render_built_in(
        self, plan: RenderPlan, rule: RenderRule, checksum: int, secrets: formats.Secrets, own_namespace: str
    ) -> None:
        """Render a built-in format into the plan. Raises RenderError."""
        included = secrets
        try:
            data = formats.render(rule, included, own_namespace)
        except RenderError as error:
            # The error stands if the rule lists its secrets, or if the application has already started.
            if rule.secrets or self._files.manifest.complete:
                raise
            # A binary secret, such as a keystore, must not block the start of a pod that renders all its secrets.
            renderable = formats.renderable_secrets(rule, included, own_namespace)
            data = formats.render(rule, renderable, own_namespace)
            plan.failures[rule.path] = f"{error}; until then, {rule.path} omits it"
            plan.incomplete[rule.path] = included.keys() - renderable.keys()
            included = renderable
            checksum = OUTDATED_CHECKSUM
        plan.warnings += tuple(formats.warnings(rule, included, own_namespace))
        plan.rendered[rule.path] = RenderedFile(checksum, data, rule.mode)

    def without_largest(self, plan: RenderPlan) -> RenderPlan | None:
        """Return the plan to try if this one does not fit in the volume, or None if no file can keep its content.

        Files of a similar size fail together. As many as fit would leave no room for the next change of a secret.
        """
        contents = {}
        for rule in self._rules:
            file = plan.rendered.get(rule.path)
            # Variables and replaced volumes stand for the secret itself, so they change together with it.
            if file is not None and file.data and rule.format not in (ENVIRON, REPLACED):
                contents[rule.path] = file.data
        if not contents:
            return None
        smaller = _without_templates(plan)
        largest = max(map(len, contents.values()))
        for path, data in contents.items():
            if 2 * len(data) < largest:
                continue
            if self._files.has_content(path, data):  # only a second copy does not fit
                smaller.rendered[path] = replace(plan.rendered[path], data=None)
            else:
                error = f"{path}: its {len(data)} bytes do not fit in the volume; increase raftsafe.io/size"
                smaller.record_failure(path, error)
        return smaller

    def named(self, own_namespace: str) -> frozenset[str]:
        """Return the full names of the secrets that the rules list, or that their templates quote and can read."""
        names = {name for rule in self._rules for name in qualified(rule.secrets, own_namespace)}
        for rule in self._rules:
            with contextlib.suppress(RenderError):
                if template := _load_template(rule):
                    quoted = list(qualified(quoted_in(template), own_namespace))
                    names.update(template_inputs.readable(template, quoted, own_namespace))
        return frozenset(sorted(names)[:MAX_SECRETS])

    def unrendered(self, plan: RenderPlan) -> frozenset[str]:
        """Record which files of a written plan are outdated, and return the secrets whose current value they lack.

        Call this once for each written plan: a file that keeps failing falls further behind with each change.
        """
        failed = plan.failures.keys() | plan.dropped.keys()
        self._outdated = {
            path: names for path, names in plan.outdated_if_failed.items() if path in failed
        } | plan.incomplete
        self._template_errors = {
            (path, checksum): plan.failures[path]
            for path, checksum in plan.template_checksums.items()
            if path in plan.failures
        }
        return frozenset[str]().union(*self._outdated.values())

    def new_warnings(self, plan: RenderPlan) -> list[str]:
        """Return the warnings of a written plan that the previous plan did not have, and remember them."""
        before = self._warned
        self._warned = plan.warnings
        return [warning for warning in plan.warnings if warning not in before]

    def hidden(self, own_namespace: str) -> dict[str, str]:
        """Return the secrets that the application cannot read, each with an explanation.

        A secret is hidden if a rendered file uses its path and does not contain it.
        """
        hidden = {}
        for name, entry in self._files.manifest.secrets.items():
            if entry.top != RAW or name in self._private:
                continue
            own_path = entry.path.removeprefix(f"{RAW}/")
            colliding = [rule for rule in self._rules if paths_collide(rule.path, own_path)]
            if not any(rule.path == own_path and _uses_secret(rule, name, own_namespace) for rule in colliding):
                path = colliding[0].path if colliding else own_path
                hidden[name] = f"{name} has no file: the rendered file {path} uses its path"
        return hidden

    def _read_fields(self, name: str, changes: Changes) -> Mapping[str, bytes]:
        """Return a secret's fields: from `changes` if it has changed, and otherwise from the current files."""
        change = changes.get(name)
        return self._files.read(name) if change is None else change.fields


def _holds_variables(rule: RenderRule) -> bool:
    return rule.format in (ENVIRON, REPLACED) and not isinstance(rule.replaces, Volume)


def _uses_secret(rule: RenderRule, name: str, own_namespace: str) -> bool:
    """Return whether the rule's file uses this secret. A rule that lists no secrets uses all of them."""
    return not rule.secrets or name in {formats.qualified(listed, own_namespace) for listed in rule.secrets}


async def render_templates(plan: RenderPlan, own_namespace: str, crashes: Crashes | None = None) -> RenderPlan:
    """Render the plan's templates, and return the finished plan. This may be cancelled.

    With `crashes`, a template that keeps getting the sidecar killed fails without an attempt.
    """
    if crashes is None:
        return await _render_in_child(plan, own_namespace)
    sources = plan.templates
    paths = [path for path, _, _ in sources]
    plan = _without_templates(plan)
    for path, template, names in sources:
        secrets = {name: plan.secrets[name] for name in names}
        if crashes.suspends(path, template, secrets):
            plan.record_failure(path, f"{path}: {_SUSPENDED}{template_inputs.advice(secrets)}")
        else:
            plan.templates.append((path, template, names))
    groups = [plan.templates]
    if any(map(crashes.kills, paths)):
        # The likeliest cause goes last, so that it cannot keep the others from being cleared.
        ordered = sorted(plan.templates, key=lambda source: crashes.kills(source[0]))
        groups = [[source] for source in ordered]
    for group in groups:
        attempted = [path for path, _, _ in group]
        with crashes.attempt(attempted):
            plan = await _render_in_child(replace(plan, templates=group), own_namespace)
        crashes.on_survived(attempted)
    return plan


def _without_templates(plan: RenderPlan) -> RenderPlan:
    """Return a copy of the plan in which to record the results of its templates."""
    return replace(
        plan, rendered=dict(plan.rendered), failures=dict(plan.failures), dropped=dict(plan.dropped), templates=[]
    )


async def _render_in_child(plan: RenderPlan, own_namespace: str) -> RenderPlan:
    """Render the plan's templates in one child process, and return a copy of the plan with the results."""
    if not plan.templates:
        return plan
    secrets = {name: plan.secrets[name] for _, _, names in plan.templates for name in names}
    # One template's large secrets must not take the memory of another.
    if template_inputs.are_large(secrets) and any(secrets.keys() - names for _, _, names in plan.templates):
        return await _render_separately(plan, own_namespace)
    request: bytes = msgpack.packb([own_namespace, secrets, plan.templates, sorted(plan.removed)])
    result = _without_templates(plan)
    try:
        answer = await child_process.run("raftsafe.sidecar.render.template", request, TEMPLATES_TIMEOUT_SECONDS)
    except child_process.ChildError as error:
        if len(plan.templates) > 1:
            return await _render_separately(plan, own_namespace)
        [(path, _, _)] = plan.templates
        result.record_failure(path, f"{path}: {error}{template_inputs.advice(secrets)}")
        return result
    contents, removed, failures = msgpack.unpackb(answer)
    for path, failure in failures.items():
        result.record_failure(path, failure)
    for path, data in contents.items():
        result.rendered[path] = replace(result.rendered[path], data=data)
    for path, name in removed.items():
        del result.rendered[path]
        result.dropped[path] = str(RemovedSecretError(path, name))
    return result


async def _render_separately(plan: RenderPlan, own_namespace: str) -> RenderPlan:
    """Render each template in its own process, so that one that kills its process does not fail the others."""
    for source in plan.templates:
        plan = await _render_in_child(replace(plan, templates=[source]), own_namespace)
    return plan


def request_checksum(rule: RenderRule, template: str, own_namespace: str) -> int:
    """Return the checksum of a file's rule and template. If it changes, the file is rendered again.

    That also notifies the application, so the hashed text must stay the same across releases, including the old class
    name `Rule`. A sidecar whose image is replaced then keeps its files.
    """
    text = repr((rule, template, own_namespace)).replace("RenderRule(", "Rule(", 1)
    return binascii.crc32(text.encode("utf-8"))


def _load_template(rule: RenderRule) -> str:
    """Return the text of a rule's template, or "" for a built-in format. Raises RenderError."""
    if not rule.template_file:
        return rule.template

    max_bytes = 4 * MAX_TEMPLATE_CHARACTERS + 4  # up to four bytes per character, and a byte-order mark
    try:
        with open(rule.template_file, "rb") as file:
            data = file.read(max_bytes + 1)
        text = saved_text.decode(data).replace("\r", "\n") if len(data) <= max_bytes else ""
    except OSError as error:
        raise RenderError(f"{rule.path}: {rule.template_file} cannot be read: {error.strerror}") from None
    except saved_text.EncodingError as error:
        raise RenderError(f"{rule.path}: {rule.template_file} {error}; {error.hint}") from None
    if len(data) > max_bytes or len(text) > MAX_TEMPLATE_CHARACTERS:
        raise RenderError(f"{rule.path}: {rule.template_file} has more than {MAX_TEMPLATE_CHARACTERS} characters")
    return text
