"""An application that knows nothing of raftsafe. It reads its logins at startup, and records each visit in the database.

Usage: visitor.py DRIVER NAME [--once]. A login is DATABASE_URL, or DB_USER and DB_PASSWORD with any common suffix.
"""

import importlib
import os
import sys
import threading
import time
from http.server import HTTPServer, SimpleHTTPRequestHandler
from urllib.parse import unquote, urlsplit

DRIVER, NAME, *OPTIONS = sys.argv[1:]
driver = importlib.import_module(DRIVER)


def read_logins():
    if "DATABASE_URL" in os.environ:
        url = urlsplit(os.environ["DATABASE_URL"])
        return {NAME: (unquote(url.username), unquote(url.password))}
    suffixes = [name.removeprefix("DB_USER") for name in os.environ if name.startswith("DB_USER")]
    return {NAME + each: (os.environ[f"DB_USER{each}"], os.environ[f"DB_PASSWORD{each}"]) for each in suffixes}


def visit(name, user, password):
    line = f"{name} {time.time()}"
    if DRIVER == "redis":
        with driver.Redis("database", username=user, password=password, retry=None) as server:
            server.rpush("visits", line)
        return
    options = {
        "psycopg": {"dbname": "shop", "password": password},
        "pymysql": {"database": "shop", "password": password.encode()},
    }
    with driver.connect(host="database", user=user, autocommit=True, **options[DRIVER]) as db:
        if "--once" in OPTIONS:  # as a migration does
            db.cursor().execute(f"CREATE TABLE IF NOT EXISTS made_by_{user} (id int)")
        db.cursor().execute("INSERT INTO visits VALUES (%s)", [line])


def main():
    logins = read_logins()
    for name, login in logins.items():
        visit(name, *login)
    if "--once" in OPTIONS:
        return
    threading.Thread(target=HTTPServer(("", 8080), SimpleHTTPRequestHandler).serve_forever, daemon=True).start()
    while True:
        time.sleep(0.5)
        for name, login in logins.items():
            try:
                visit(name, *login)
            except Exception as error:
                print(name, type(error).__name__)


main()
