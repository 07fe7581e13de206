# The sidecar, which runs in every pod with secrets. It has only msgpack, uvloop, and Jinja2 for templates.
# From the repository's root: buildah bud -f statefulset/raftsafe/install/images/sidecar.Dockerfile -t localhost/raftsafe/sidecar:0.12.0 .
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

# The launcher for containers that get secrets as variables. It is static, so that it runs in any image.
FROM debian AS launcher
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends gcc musl-tools
COPY statefulset/raftsafe/install/images/safe-env.c ./
RUN mkdir -p /launcher/libexec /launcher/share/doc/musl \
 && musl-gcc -std=gnu11 -Os -Wall -Wextra -Werror -static -s -Wl,-z,noseparate-code -o /launcher/libexec/safe-env safe-env.c \
 && cp /usr/share/doc/musl-dev/copyright /launcher/share/doc/musl

FROM debian AS build
ARG PIP_CERT
ENV PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /build
COPY statefulset/raftsafe/install/images/packages statefulset/raftsafe/install/images/build.lock statefulset/raftsafe/install/images/sidecar.lock ./
RUN ./packages sidecar.lock
COPY pyproject.toml README.md LICENSE ./
COPY node node
COPY sidecar sidecar
COPY statefulset statefulset
RUN mkdir docs && tools/bin/pip wheel -q --no-cache-dir --no-deps --no-build-isolation -w dist . \
 && tools/bin/pip --python /opt/raftsafe/bin/python install -q --no-cache-dir --no-compile --no-deps dist/*.whl \
 && statefulset/raftsafe/install/images/prune sidecar /opt/raftsafe/lib/python3*/site-packages \
 && cd /opt/raftsafe && rm bin/safe bin/safe-node bin/safe-control bin/safe-applier \
 && mkdir libexec && mv bin/safe-sidecar libexec && install -m 755 /build/statefulset/raftsafe/install/images/safe-sidecar bin \
 && bin/python -m compileall -q --invalidation-mode unchecked-hash /opt/raftsafe/lib
COPY --from=launcher /launcher /opt/raftsafe

FROM system
ARG VERSION=0.12.0
LABEL org.opencontainers.image.title="raftsafe sidecar" \
      org.opencontainers.image.description="Receives secrets from a raftsafe store and keeps them as files in memory" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=build /opt/raftsafe /opt/raftsafe
ENV PATH=/opt/raftsafe/bin:/usr/bin:/bin HOME=/ PYTHONDONTWRITEBYTECODE=1 PYTHONNOUSERSITE=1 PYTHONSAFEPATH=1
WORKDIR /
USER 65532:65532
ENTRYPOINT ["safe-sidecar"]
