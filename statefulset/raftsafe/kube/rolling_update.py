"""The names of model/kube/rolling_update.py, as releases before 0.7.0 had them."""

from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.rolling_update import Step, first_step, is_observed, is_rolled_out, why_all_pods_stop

__all__ = ["Document", "Step", "first_step", "is_observed", "is_rolled_out", "why_all_pods_stop"]
