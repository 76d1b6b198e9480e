# Scrape targets and alerts for the Prometheus Operator, whose CRDs must be installed.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - servicemonitor.yaml
  - prometheusrule.yaml
