# Scraping, alerts and a dashboard. Requires the Prometheus operator's CRDs; see docs/install.md. In your kustomization:
#   resources: [.../statefulset/base]
#   components: [.../statefulset/components/monitoring]
# or: safe install --service-monitor monitoring/prometheus-k8s
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - scrape.yaml
  - alerts.yaml
  - dashboard.yaml
