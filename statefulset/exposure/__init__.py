"""`safe audit exposure`: determines from audit logs who had which version of which secret.

An *exposure* is the fact that a *holder* (a pod, token or user) had a version of a secret. A *copy* is a backup or a
replica, which holds every secret. A *gap* is something that the logs do not show, which may make the answer incomplete.
"""
