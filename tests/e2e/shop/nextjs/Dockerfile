# The shop's web server in Next.js. The image runs the server.js of a standalone build, which binds to $HOSTNAME.
ARG BASE
FROM ${BASE} AS runtime
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends nodejs \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/archives/*.deb
ENV PATH=/usr/sbin:/usr/bin NEXT_TELEMETRY_DISABLED=1
WORKDIR /code

FROM runtime AS build
RUN apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends npm
COPY package.json package-lock.json ./
ARG NODE_EXTRA_CA_CERTS
RUN npm ci --ignore-scripts --no-audit --no-fund --no-update-notifier
COPY next.config.js ./
COPY app app
RUN node_modules/.bin/next build

FROM runtime
COPY --from=build /code/.next/standalone ./
ENV PORT=8080
