"""The names of node/model/rolling_update.py, as releases before 0.7.0 had them."""

from node.model._documents import Document
from node.model.rolling_update import Step, first_step, is_observed, is_rolled_out, why_all_pods_stop

__all__ = ["Document", "Step", "first_step", "is_observed", "is_rolled_out", "why_all_pods_stop"]
