# The shop's web server in Next.js. The image runs the server.js of a standalone build, which binds to $HOSTNAME.
ARG BASE=node:26-trixie-slim
FROM ${BASE} AS runtime
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin NEXT_TELEMETRY_DISABLED=1
WORKDIR /code

FROM runtime AS build
COPY package.json package-lock.json ./
ARG NODE_EXTRA_CA_CERTS
RUN npm ci --engine-strict --ignore-scripts --no-audit --no-fund --no-update-notifier
COPY next.config.js ./
COPY app app
RUN node_modules/.bin/next build

FROM runtime
COPY --from=build /code/.next/standalone ./
ENV PORT=8080
