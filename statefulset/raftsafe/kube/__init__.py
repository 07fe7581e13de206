"""The Kubernetes API server: how to reach it, its two clients, and how to read its objects.

transport/     has the HTTP connections, also those to the store
kubeconfig.py  turns a context from files.py into endpoint.py; plugin.py and provider.py supply credentials
api.py         is the full client, on the `kubernetes` package
session.py     is the small client of everyday commands; forward.py opens a stream to a pod
pages.py       reads lists for both; budget.py limits their memory, and errors.py defines the failures
scheduling.py  says where a pod could run, with topology.py; ownership.py says who manages an object
"""
