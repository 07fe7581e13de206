# safe-applier, with the drivers for PostgreSQL, MySQL and Redis. It runs in the namespace of a team that rotates a login.
# From the repository's root: buildah bud -f statefulset/raftsafe/install/images/applier.Dockerfile -t localhost/raftsafe/applier:0.12.0 .
ARG BASE=docker.io/library/debian:trixie-slim@sha256:d7e12182ce18b85b93007c1dedf31f2d29e01ccf3182cc4017c709b6259bc132

# The lines up to "AS build" are the same in all images, so that they share the layer with Debian and Python.
FROM ${BASE} AS debian
# The base is pinned, so the upgrade brings the fixes for the packages that it already has, such as libc and OpenSSL.
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get upgrade -qy \
 && apt-get install -qy --no-install-recommends binutils ca-certificates libexpat1 libffi8 libmpdec4 python3-venv
# The path of a CA certificate, if the package index uses a private CA.
ARG PIP_CERT
COPY statefulset/raftsafe/install/images/python statefulset/raftsafe/install/images/python.sha256 statefulset/raftsafe/install/images/fetch-python statefulset/raftsafe/install/images/fetch.lock /build/
RUN cd /build && ./python
COPY statefulset/raftsafe/install/images/system statefulset/raftsafe/install/images/extensions /build/
RUN /build/system /system && chroot /system /usr/local/bin/python3 -B - < /build/extensions

FROM scratch AS system
COPY --from=debian /system /
FROM debian AS libpq
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends libpq5
COPY statefulset/raftsafe/install/images/libpq /build/
RUN /build/libpq /system /libpq

FROM debian AS build
ARG PIP_CERT
ENV PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /build
COPY statefulset/raftsafe/install/images/packages statefulset/raftsafe/install/images/build.lock statefulset/raftsafe/install/images/applier.lock ./
RUN ./packages applier.lock
COPY pyproject.toml README.md LICENSE ./
COPY node node
COPY sidecar sidecar
COPY statefulset statefulset
# The applier does not use the sidecar's packages, which every installation of raftsafe brings.
RUN mkdir docs && tools/bin/pip wheel -q --no-cache-dir --no-deps --no-build-isolation -w dist . \
 && tools/bin/pip --python /opt/raftsafe/bin/python install -q --no-cache-dir --no-compile --no-deps dist/*.whl \
 && tools/bin/pip --python /opt/raftsafe/bin/python uninstall -qq -y msgpack uvloop \
 && statefulset/raftsafe/install/images/prune applier /opt/raftsafe/lib/python3*/site-packages \
 && cd /opt/raftsafe && rm bin/safe bin/safe-node bin/safe-control bin/safe-sidecar \
 && bin/python -m compileall -q --invalidation-mode unchecked-hash /opt/raftsafe/lib
COPY --from=libpq /libpq /image
RUN mkdir /image/opt && mv /opt/raftsafe /image/opt

FROM system
ARG VERSION=0.12.0
LABEL org.opencontainers.image.title="raftsafe applier" \
      org.opencontainers.image.description="Makes PostgreSQL, MySQL, MariaDB or Redis accept the logins in a secret" \
      org.opencontainers.image.licenses="Apache-2.0 AND LGPL-3.0-only" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=build /image /
ENV PATH=/opt/raftsafe/bin:/usr/bin:/bin HOME=/ PYTHONDONTWRITEBYTECODE=1 PYTHONNOUSERSITE=1 PYTHONSAFEPATH=1
# Without the package openssl, nothing else tells OpenSSL where the public CAs are.
ENV SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
WORKDIR /
USER 65532:65532
ENTRYPOINT ["safe-applier"]
