# The shop's web server in Debian's Rails and Puma. Neither has telemetry.
ARG BASE
FROM ${BASE}
RUN apt-get update -q \
 && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends ruby-railties puma \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
ENV PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 RAILS_ENV=production
WORKDIR /code
COPY config.ru ./
