"""Runs a node that checks its Secret and its KMS plugin several times a second.

python -m tests.lab.kms.hurried (SCRIPT | -m MODULE) [ARGUMENT]...
"""

import runpy
import sys

from raftsafe.node.keys import identity_keeper, kms_monitor

identity_keeper.RECONCILE_INTERVAL_SECONDS, kms_monitor.CHECK_INTERVAL_SECONDS = (0.3, 0.5), 1.0
del sys.argv[0]
if sys.argv[0] == "-m":
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__")
else:
    runpy.run_path(sys.argv[0], run_name="__main__")
