"""`safe audit exposure`: determines from audit logs who had which version of which secret.

An *exposure* is the fact that a *holder* (a pod, token or user) had a version of a secret. A *copy* is a backup or a
replica, which holds every secret. A *gap* is something that the logs do not show, which may make the answer incomplete.

The *question* has the filters of the query, and its *range* is the period from `since` to `until`. The *ledger*
collects the exposures. A *collector* is a log shipper, such as Fluent Bit, and a *member* is one key of a JSON object,
with its value. A *kept* version is one that the store still has in the secret's history, which lists the newest first.

`--since` omits versions that pods had replaced by then, although an application may still remember them. Version
numbers start again after a restore, so it can also list a version that the lost store had already replaced. Gaps from
before `--since` are listed too, because a pod may still have what it received then. A line that is damaged or longer
than 4 MiB is `unreadable`.
"""
