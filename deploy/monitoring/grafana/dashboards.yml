# Loads dashboards from the directory where deploy/monitoring/dashboard.json is mounted.
apiVersion: 1

providers:
  - name: tidelog
    type: file
    allowUiUpdates: false
    options:
      path: /var/lib/grafana/dashboards/tidelog
