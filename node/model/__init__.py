"""The types that the node and its clients share. Validation, OpenAPI and the client's calls are derived from them.

routes.py      declares the admin API; requests.py, queries.py and answers.py declare what it takes and returns
basic.py       declares the value types and their limits; attributes.py declares a secret's attributes
levels.py      names the storage levels; audit.py declares the audit lines
patterns.py    generates values; durations.py and quota.py parse what users write
pods.py        reads what a pod requests; field_reads.py and evidence.py say what it reads and proves
kube_paths.py  builds requests to Kubernetes; paging.py and weight.py limit the size of lists
shell.py       quotes the commands that messages suggest; _control.py names safe-control's service account
"""
