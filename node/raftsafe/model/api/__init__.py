"""The admin API, declared once for the store node and its clients.

routes.py    lists the routes; requests.py, queries.py and answers.py declare what they take and return
audit.py     declares the audit lines
"""
