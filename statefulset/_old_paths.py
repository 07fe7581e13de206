"""Keeps the released import paths of moved modules working. An old path gives the same module as the new one.

Each package that has lost modules imports this one. The package `statefulset` itself cannot, because the applier's
image leaves this file out. Our own source uses only the new paths: mypy finds no file for an old one.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False  # `safe --version` does not import typing
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from types import ModuleType

NEW_PATHS = {
    "statefulset.cli._canary_story": "statefulset.cli.rollouts._canary_story",
    "statefulset.cli._check": "statefulset.cli.rollouts._check",
    "statefulset.cli._declared": "statefulset.cli.rollouts._declared",
    "statefulset.cli._move_plan": "statefulset.cli.moves._plan",
    "statefulset.cli._move_programs": "statefulset.cli.moves._programs",
    "statefulset.cli._move_secrets": "statefulset.cli.moves._secrets",
    "statefulset.cli._rollout_summary": "statefulset.cli.rollouts._summary",
    "statefulset.cli._rollout_table": "statefulset.cli.rollouts._table",
    "statefulset.cli._values_file": "statefulset.cli.moves._values_file",
    "statefulset.cli._write_report": "statefulset.cli.advice._write_report",
    "statefulset.cli.audit_chain": "statefulset.cli.audit.chain",
    "statefulset.cli.audit_order": "statefulset.cli.audit.order",
    "statefulset.cli.audit_verifier": "statefulset.cli.audit.verifier",
    "statefulset.cli.canary_advice": "statefulset.cli.advice.canary_advice",
    "statefulset.cli.canary_notes": "statefulset.cli.advice.canary_notes",
    "statefulset.cli.cluster_notes": "statefulset.cli.advice.cluster_notes",
    "statefulset.cli.emptied_fields": "statefulset.cli.advice.emptied_fields",
    "statefulset.cli.patience": "statefulset.cli.rollouts.patience",
    "statefulset.cli.removal_notes": "statefulset.cli.advice.removal_notes",
    "statefulset.cli.rotation_warnings": "statefulset.cli.advice.rotation_warnings",
    "statefulset.cli.takeover_warnings": "statefulset.cli.advice.takeover_warnings",
    "statefulset.cli.write_warnings": "statefulset.cli.advice.write_warnings",
    "statefulset.client._input_notes": "statefulset.advice._input_notes",
    "statefulset.client._no_pods": "statefulset.rollouts._no_pods",
    "statefulset.client._slow_probes": "statefulset.rollouts._slow_probes",
    "statefulset.client._workload_notes": "statefulset.advice._workload_notes",
    "statefulset.client._write_notes": "statefulset.advice._write_notes",
    "statefulset.client.census": "statefulset.rollouts.census",
    "statefulset.client.crashes": "statefulset.rollouts.crashes",
    "statefulset.client.cut_off": "statefulset.rollouts.cut_off",
    "statefulset.client.evidence": "statefulset.rollouts.evidence",
    "statefulset.client.gather_census": "statefulset.rollouts.gather_census",
    "statefulset.client.gather_crashes": "statefulset.rollouts.gather_crashes",
    "statefulset.client.holders": "statefulset.rollouts.holders",
    "statefulset.client.hung_pods": "statefulset.rollouts.hung_pods",
    "statefulset.client.kept_values": "statefulset.rollouts.kept_values",
    "statefulset.client.near_misses": "statefulset.advice.near_misses",
    "statefulset.client.notify_checks": "statefulset.rollouts.notify_checks",
    "statefulset.client.pending_restarts": "statefulset.rollouts.pending_restarts",
    "statefulset.client.rollouts": "statefulset.rollouts.rollouts",
    "statefulset.client.takeover": "statefulset.advice.takeover",
    "statefulset.client.unread_fields": "statefulset.advice.unread_fields",
    "statefulset.client.unrequested": "statefulset.advice.unrequested",
    "statefulset.client.whole_restarts": "statefulset.rollouts.whole_restarts",
    "statefulset.controller._ownership": "statefulset.controller.safesecrets._ownership",
    "statefulset.controller._write_events": "statefulset.controller.safesecrets._write_events",
    "statefulset.controller.applier_condition": "statefulset.controller.safesecrets.applier_condition",
    "statefulset.controller.canary_events": "statefulset.controller.safesecrets.canary_events",
    "statefulset.controller.crash_troubles": "statefulset.controller.pod_events.crash_troubles",
    "statefulset.controller.disruptions": "statefulset.controller.quorum.disruptions",
    "statefulset.controller.drift": "statefulset.controller.safesecrets.drift",
    "statefulset.controller.events": "statefulset.controller.pod_events.events",
    "statefulset.controller.login_troubles": "statefulset.controller.pod_events.login_troubles",
    "statefulset.controller.pod_memory": "statefulset.controller.pod_events.pod_memory",
    "statefulset.controller.quorum_proof": "statefulset.controller.quorum.quorum_proof",
    "statefulset.controller.reconcile": "statefulset.controller.safesecrets.reconcile",
    "statefulset.controller.restart_api": "statefulset.controller.restarting.api",
    "statefulset.controller.restart_canary": "statefulset.controller.restarting.canary",
    "statefulset.controller.restart_cut_off": "statefulset.controller.restarting.cut_off",
    "statefulset.controller.restart_evictions": "statefulset.controller.restarting.evictions",
    "statefulset.controller.restart_foreign": "statefulset.controller.restarting.foreign",
    "statefulset.controller.restart_pauses": "statefulset.controller.restarting.pauses",
    "statefulset.controller.restart_plan": "statefulset.controller.restarting.plan",
    "statefulset.controller.restart_reverts": "statefulset.controller.restarting.reverts",
    "statefulset.controller.restart_steps": "statefulset.controller.restarting.steps",
    "statefulset.controller.restart_trials": "statefulset.controller.restarting.trials",
    "statefulset.controller.restart_versions": "statefulset.controller.restarting.versions",
    "statefulset.controller.restarts": "statefulset.controller.restarting.restarts",
    "statefulset.controller.rollout": "statefulset.controller.quorum.stuck_pods",
    "statefulset.controller.secrets": "statefulset.controller.safesecrets.secrets",
    "statefulset.controller.store_outage": "statefulset.controller.pod_events.store_outage",
    "statefulset.controller.unreachable": "statefulset.controller.quorum.unreachable",
    "statefulset.controller.update_events": "statefulset.controller.quorum.update_events",
    "statefulset.controller.update_hold": "statefulset.controller.quorum.update_hold",
    "statefulset.doctor.appliers": "statefulset.doctor.checks.appliers",
    "statefulset.doctor.canaries": "statefulset.doctor.checks.canaries",
    "statefulset.doctor.capacity": "statefulset.doctor.checks.capacity",
    "statefulset.doctor.crashes": "statefulset.doctor.checks.crashes",
    "statefulset.doctor.dns": "statefulset.doctor.checks.dns",
    "statefulset.doctor.expiry": "statefulset.doctor.checks.expiry",
    "statefulset.doctor.gather": "statefulset.doctor.gathering.gather",
    "statefulset.doctor.gather_cluster": "statefulset.doctor.gathering.cluster",
    "statefulset.doctor.gather_machines": "statefulset.doctor.gathering.machines",
    "statefulset.doctor.gather_pods": "statefulset.doctor.gathering.pods",
    "statefulset.doctor.gather_secrets": "statefulset.doctor.gathering.secrets",
    "statefulset.doctor.gather_webhook": "statefulset.doctor.gathering.webhook",
    "statefulset.doctor.installation": "statefulset.doctor.checks.installation",
    "statefulset.doctor.kms": "statefulset.doctor.checks.kms",
    "statefulset.doctor.machines": "statefulset.doctor.checks.machines",
    "statefulset.doctor.moves.first_pod": "statefulset.doctor.moves.gathering.first_pod",
    "statefulset.doctor.moves.gather": "statefulset.doctor.moves.gathering.gather",
    "statefulset.doctor.moves.gather_admission": "statefulset.doctor.moves.gathering.admission",
    "statefulset.doctor.moves.gather_renderings": "statefulset.doctor.moves.gathering.renderings",
    "statefulset.doctor.moves.summary": "statefulset.doctor.moves.gathering.summary",
    "statefulset.doctor.namespaces": "statefulset.doctor.checks.namespaces",
    "statefulset.doctor.network": "statefulset.doctor.checks.network",
    "statefulset.doctor.nodes": "statefulset.doctor.checks.nodes",
    "statefulset.doctor.old_sidecars": "statefulset.doctor.checks.old_sidecars",
    "statefulset.doctor.pods": "statefulset.doctor.checks.pods",
    "statefulset.doctor.quotas": "statefulset.doctor.checks.quotas",
    "statefulset.doctor.readers": "statefulset.doctor.checks.readers",
    "statefulset.doctor.restart": "statefulset.doctor.checks.restart",
    "statefulset.doctor.rotations": "statefulset.doctor.checks.rotations",
    "statefulset.doctor.safesecrets": "statefulset.doctor.checks.safesecrets",
    "statefulset.doctor.storage": "statefulset.doctor.checks.storage",
    "statefulset.doctor.updates": "statefulset.doctor.checks.updates",
    "statefulset.doctor.workloads": "statefulset.doctor.checks.workloads",
    "statefulset.injector._late_resources": "statefulset.injector.sizing._late_resources",
    "statefulset.injector._quota_scopes": "statefulset.injector.sizing._quota_scopes",
    "statefulset.injector.budget": "statefulset.injector.serving.budget",
    "statefulset.injector.certificate": "statefulset.injector.serving.certificate",
    "statefulset.injector.constraints": "statefulset.injector.sizing.constraints",
    "statefulset.injector.policies": "statefulset.injector.serving.policies",
    "statefulset.injector.resources": "statefulset.injector.sizing.resources",
    "statefulset.injector.server": "statefulset.injector.serving.server",
}
"""The present path of each moved module, by its released path."""


class _OldPathImporter:
    """Finds and loads the old paths. It is the last finder, so Python asks it only for a module that has no file."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in NEW_PATHS:
            return None
        from importlib.machinery import ModuleSpec

        # This class is no subclass of importlib.abc.Loader, whose import would slow down every command.
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        from importlib import import_module

        module = import_module(NEW_PATHS[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        """Give the module its own spec back, which Python has just replaced with that of the old path."""
        assert module.__spec__
        module.__spec__ = module.__spec__.loader_state


sys.meta_path.append(_OldPathImporter())
