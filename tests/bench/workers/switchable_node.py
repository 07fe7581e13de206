"""`safe-node` whose deliveries are logged after SIGUSR1 and not after SIGUSR2. The product has no such switch."""

import signal
import sys

from raftsafe.node.__main__ import main
from raftsafe.node.delivery.trail import Trail

logged = Trail.sent
signal.signal(signal.SIGUSR1, lambda *_: setattr(Trail, "sent", logged))
signal.signal(signal.SIGUSR2, lambda *_: setattr(Trail, "sent", lambda *_: None))
sys.exit(main())
