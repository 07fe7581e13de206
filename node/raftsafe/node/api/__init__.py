"""The admin API: the HTTPS server, authentication and authorization, limits, and a handler for each route.

server.py     listens; middleware.py applies limits.py, auth.py and audit.py to every request
handlers.py   connects each route to its handler; decoding.py validates, and problems.py reports errors
admin_api.py  has what all handlers share; interfaces.py declares what they need from the node
put.py        writes one secret, and patch.py a part of it; apply.py writes many, and rotate.py rotates one
              go_back.py rolls back and undoes; secrets.py deletes, undeletes, purges and grants
              write_checks.py has the checks that a put, a patch and an apply share
              apply_commands.py builds the batch of an apply, and batch_rights.py checks its permissions
              comparison.py tells a preview which fields would stay the same
              refusals.py refuses values that are certain to be unusable
              always_canary.py adds the canary that a secret requires
              declarations.py refuses what a SafeSecret would revert, as reverts.py decides
              comebacks.py decides which earlier values an apply brings back
              side_effects.py and rollbacks.py refuse what would not do what its author meant
              applier_settings.py and recovery_key.py refuse what would end a login, or the backups
values.py     decrypts stored values; secret_reads.py and views.py serve only metadata
              stored_fields.py decrypts for the checks of a write, and tolerates a damaged version
              authorship.py and version_changes.py tell who wrote each version, and what it changed
              canary_views.py shows a canary's plan and verdict
workloads.py  explains grants and rollouts; privacy.py hides the pods of other namespaces
cluster.py    serves status, size and keys; quotas.py, metrics.py and recovery.py serve what they name
backup.py     streams backups; restore.py restores one
pacing.py     shares the node among namespaces, with window.py

A *result* is the dictionary that the store returns for a command: it has "ok", and on failure "code", "message" and
"hint". A *rehearsal* is the store's dry run of commands. A caller's *team* is the namespace of its service account, or
the user alone. In a restore, `saved` is a secret in the backup, and `existing` is the one of that name in the store.
"""
