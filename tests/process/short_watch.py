"""`safe-node` with a short default watch, for pods that cannot have the option `watch=` of `verify`."""

import sys

from raftsafe.node.__main__ import main
from raftsafe.node.canaries import look

look.WATCH_SECONDS = 2.0
sys.exit(main())
