"""Runs the webhook's server.

server.py    serves the reviews and the probes; certificate.py maintains its certificate
budget.py    ends a review that costs too much
policies.py  reads the LimitRanges and ResourceQuotas that a new pod has to fit
changes.py   asks the store whether the secrets that an update drops have changed
execs.py     reads the pod in which Velero executes a hook
"""
