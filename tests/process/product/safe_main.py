"""The forking `safe`, whose writes do not wait for their canaries, because only a later step lets one advance."""

from raftsafe.cli.rollouts import written

from ...fakes import forked

written.follow = lambda client, versions: 0
forked.main()
