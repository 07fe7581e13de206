"""The client of the store, used by the command line, the controller, `safe dev` and `safe chaos`.

rollouts/     says which pods have which version; advice/ says what a write is warned about
discovery.py  finds the store; tunnel.py reaches it through the API server
http.py       sends requests, over links.py; retries.py decides which node to try next
errors.py     defines the errors; failures.py explains a call that no node completed
allowing.py   repeats a refused write whose values the user has accepted
decoding.py   converts JSON to the model's types; merge.py joins the answers of several nodes
accounts.py   resolves the service accounts that a SafeSecret names without a namespace
canaries.py   lists and describes a feature for all callers, as do rotations.py, appliers.py and expiries.py
"""
