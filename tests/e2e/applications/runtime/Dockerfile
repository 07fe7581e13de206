# Debian with one runtime from conda-forge. runtimes.py builds it, and mounts the host's micromamba for that.
ARG BASE
FROM ${BASE}
ARG PACKAGE
ARG PROGRAMS
# The path of a CA certificate, if the packages come through a private CA.
ARG PIP_CERT
# The runtime stays out of /usr/local, where its libraries would take the place of Debian's.
RUN /mnt/micromamba create -q -y --always-copy --root-prefix /tmp/mamba -p /opt/runtime \
    ${PIP_CERT:+--ssl-verify "$PIP_CERT"} --override-channels -c conda-forge $PACKAGE \
 && rm -rf /tmp/mamba /root/.cache /opt/runtime/include \
 && for program in $PROGRAMS; do ln -s "/opt/runtime/bin/$program" /usr/local/bin; done
