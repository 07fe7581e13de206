"""The client of the store, used by the command line, the controller, `safe dev` and `safe chaos`.

discovery.py  finds the store; tunnel.py reaches it through the API server
http.py       sends requests, over links.py; retries.py decides which node to try next
errors.py     defines the errors; failures.py explains a call that no node completed
rollouts.py   determines a rollout's progress: merge.py joins the nodes' answers, and census.py adds Kubernetes'
holders.py    says which pods use which version; crashes.py and hung_pods.py find those that fail with it
canaries.py   lists and describes a feature for all callers, as do rotations.py, appliers.py and expiries.py
"""
