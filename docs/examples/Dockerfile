# The programs for all examples, unmodified. The servers are Debian's, and the Python libraries are from PyPI:
#   docker build -t localhost/raftsafe/examples:1 docs/examples
ARG BASE=python:3.15-slim-trixie
FROM ${BASE}
# The manifests need a fixed user ID for PostgreSQL. Its data directory is created on a volume, not in the image.
RUN useradd --system --uid 999 --user-group postgres \
 && mkdir /etc/postgresql-common && echo "create_main_cluster = false" > /etc/postgresql-common/createcluster.conf \
 && apt-get update -q \
 && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends -o Dpkg::Options::=--force-confold \
    nginx postgresql-17 redis-server \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
# The path of a CA certificate, if the package index uses a private CA.
ARG PIP_CERT
RUN python3 -m venv /opt/examples \
 && /opt/examples/bin/pip install -q --no-cache-dir --disable-pip-version-check \
    django==6.1.4 gunicorn==27.0.1 "psycopg[binary]==3.3.11" redis==8.2.1
ENV PATH=/opt/examples/bin:/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin LANG=C.UTF-8 PYTHONUNBUFFERED=1
