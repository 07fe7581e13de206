# Debian's nginx. The lab cannot pull a public image, so the rehearsal pushes this one to its registry.
ARG BASE
FROM ${BASE}
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends nginx openssl \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
ENV PATH=/usr/sbin:/usr/bin
