# safe-control. The image also has safe-node, which creates all certificates.
# From the repository's root: buildah bud -f statefulset/raftsafe/install/images/control.Dockerfile -t localhost/raftsafe/control:0.12.0 .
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

FROM debian AS build
ARG PIP_CERT
ENV PIP_DISABLE_PIP_VERSION_CHECK=1
WORKDIR /build
COPY statefulset/raftsafe/install/images/packages statefulset/raftsafe/install/images/build.lock statefulset/raftsafe/install/images/control.lock ./
RUN ./packages control.lock
COPY pyproject.toml README.md LICENSE ./
COPY node node
COPY sidecar sidecar
COPY statefulset statefulset
RUN mkdir docs && tools/bin/pip wheel -q --no-cache-dir --no-deps --no-build-isolation -w dist . \
 && tools/bin/pip --python /opt/raftsafe/bin/python install -q --no-cache-dir --no-compile --no-deps dist/*.whl \
 && statefulset/raftsafe/install/images/prune control /opt/raftsafe/lib/python3*/site-packages \
 && rm /opt/raftsafe/bin/safe-applier \
 && /opt/raftsafe/bin/python -B -P statefulset/raftsafe/install/images/bytecode

FROM system
ARG VERSION=0.12.0
LABEL org.opencontainers.image.title="raftsafe control" \
      org.opencontainers.image.description="Injects raftsafe sidecars and reconciles SafeSecrets" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}"
COPY --from=build /opt/raftsafe /opt/raftsafe
ENV PATH=/opt/raftsafe/bin:/usr/bin:/bin HOME=/ PYTHONDONTWRITEBYTECODE=1 PYTHONNOUSERSITE=1 PYTHONSAFEPATH=1
WORKDIR /
USER 65532:65532
ENTRYPOINT ["safe-control"]
