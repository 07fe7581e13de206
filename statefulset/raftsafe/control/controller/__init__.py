"""The controller of safe-control. Each of its larger jobs has a folder.

safesecrets/  reconciles SafeSecrets
restarting/   restarts workloads that read their secrets only at startup
pod_events/   records Events on pods that have a problem
quorum/       protects the store's quorum from evictions and updates
replacement/  replaces lost members
namespaces/   revokes the grants of deleted namespaces
run.py        starts the process; loop.py runs tasks.py on the replica that holds lease.py
webhook.py    keeps the webhook configurations, as bundle.py and services.py keep CA bundles and Services
trouble.py    finds the problems that become Events, and event_schedule.py paces those
store.py      is the client of the store, and canary_poll.py finds the canaries that have changed
isolation.py  keeps one team's object from ending a task
"""
