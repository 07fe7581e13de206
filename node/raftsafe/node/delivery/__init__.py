"""Delivers secrets to sidecars. pyproject.toml lists the modules in their layers.

server.py     accepts streams; greeter.py authenticates them, and connection.py reads and writes one
hub.py        decides what to send, without I/O; hub_runner.py runs it on the event loop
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
"""
