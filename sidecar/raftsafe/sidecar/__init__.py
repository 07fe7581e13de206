"""The sidecar: receives secrets from the store, and writes them as files in memory.

Its modules share these terms:

- A *stream* is one connection to a store node, and to *dial* is to open one. A *candidate* is a second node that is
  greeted while the stream stays open, to find out whether to switch to it.
- A change from the node is *staged* until a SYNC *commits* it at an *index* of the store's log.
- A *swap* is the rename that makes a generation current, and the previous one is then *superseded*. A generation's
  *manifest* lists its files and versions.
- The *first set* is complete once the pod has every secret that it requires. The application starts only then.
- A *rule* describes one rendered file. It uses all of the pod's secrets if it lists none.
- Times such as `now` are monotonic seconds. `jitter` is a random number from 0 to 1 that spreads the sidecars' delays.
"""
