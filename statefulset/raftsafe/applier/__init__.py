"""`safe-applier`: makes PostgreSQL, MySQL, MariaDB or Redis accept exactly the logins in a secret.

It runs in a team's namespace, reads the files that the sidecar writes, and shares no code with the store.

    service.py      answers the sidecar's call, and chooses the module for the kind of server (kinds.py)
    settings.py     reads the variables
    secret.py       finds the logins in a version, and their copies in other fields (copies.py)
    reconcile.py    takes the steps that all servers share, as plan.py decides them
    postgresql.py   gives each login a role that acts as the original
    mysql.py        chooses between two passwords (mysql_passwords.py) and a user for each login (mysql_users.py)
    redis.py        gives one user several passwords
    errors.py       has the codes and the hints of the log

The other modules start with the name of the server that they serve.
"""
