# The libraries of the applier for MySQL and MariaDB:
#   docker build -t localhost/raftsafe/mysql-applier:1 docs/examples/mysql
ARG BASE=docker.io/library/debian:trixie-slim
FROM ${BASE}
# Without TLS, MySQL's default authentication needs cryptography.
RUN apt-get update -q \
 && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends python3-pymysql python3-cryptography \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
# Without USER, PyMySQL cannot be imported under a user ID that /etc/passwd lacks.
ENV LANG=C.UTF-8 PYTHONUNBUFFERED=1 USER=applier
