"""Records Events on the pods that have a problem with their secrets.

events.py          asks the API server and the store, and writes the Events
crash_troubles.py  finds pods that crash with a new version; pod_memory.py remembers when they were healthy
login_troubles.py  describes the logins that a rotation will break
store_outage.py    explains why no sidecar can reach the store
"""
