"""How long the tests wait for real processes."""

import functools

from ... import waiting

PATIENCE = 90.0
poll = functools.partial(waiting.poll, seconds=PATIENCE)
