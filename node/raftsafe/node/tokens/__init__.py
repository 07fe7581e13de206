"""Authentication and authorization: tokens are verified offline, and then reviewed by the Kubernetes API server.

checks.py       assembles the parts
verify.py       verifies a token offline, with the issuer's keys from keys.py
revocations.py  detects revoked workload tokens; binding_watch.py watches their pods and service accounts
authorizer.py   authenticates and authorizes users of the admin API; answer_cache.py keeps the answers
api_queue.py    paces the requests to the API server, which node/kube/ sends
"""
