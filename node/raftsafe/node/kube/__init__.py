"""The store node's view of Kubernetes, for tokens, keys, canaries and rotations. It knows nothing of the store.

kube_api.py     talks to the API server, with the token that own_token.py chooses
reviews.py      builds and parses token reviews and access reviews; metadata.py parses the metadata of objects
list_watch.py   has what every list and watch needs: paging and resuming
object_list.py  keeps one list current; shared_lists.py shares such lists among their callers
safesecrets.py  reads the specs with which writes are compared
census.py       lists the pods that use a secret; health.py and probes.py read their status and their probes
"""
