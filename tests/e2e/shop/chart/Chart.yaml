apiVersion: v2
name: shop
description: A web server, a worker, a scheduled report and a migration, which share the key of a payment provider
version: 1.0.0
