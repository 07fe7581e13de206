"""Delivers secrets to sidecars. pyproject.toml lists the modules in their layers.

server.py     accepts streams; greeter.py authenticates them, and connection.py reads and writes one
hub.py        decides what to send, without I/O; hub_runner.py runs it on the event loop
subscriber.py has the hub's state for one stream; subscription.py begins it, and actions.py has the hub's results
offers.py     offers one secret to one stream; subscriber_sync.py brings a whole stream up to date
policy.py     decides access; explain.py puts its decision into words, and trail.py audits deliveries
first_set.py  keeps a new pod from starting with an outdated secret; canary_gate.py lets it wait for a canary
pending_specs.py  lets a new pod wait for a SafeSecret that safe-control has not written yet
trials.py     decides which of a pod's versions are on trial, for `hold=yes`
verifiers.py  knows which secrets the sidecars with a check use
reused.py     finds the values that differ from the store's under the same version, after restored volumes
receipts.py   defines what pods report; rollout.py computes each pod's standing from that
members.py    exchanges announcements with the other nodes, for balance.py and orphans.py

A SYNC ends a batch of frames, and makes the sidecar write its files. A full pass checks every secret. A kept secret is
one whose file the pod still has from a store that was lost.

Known limits:

- A sidecar buffers at most 64 MiB, so a larger set is not delivered.
- A revocation does not recall what is already queued for a slow client: at most 4 MiB, for 30 s. There is no global
  queue limit, which would let a few stuck clients block all others.
- A pod's volume has no space reserved for removals. It would cost every pod memory, and could be filled too.
- Stalled handshakes block other connections from the same address, which sidecars behind one NAT share.
- A change is recorded for all its streams in one loop iteration, and each name that a stream lists costs node memory.
  Both matter from about 10,000 streams.
- If one DNS name resolves to two stores, the sidecar alternates between them. It removes nothing, and logs each switch.
"""
