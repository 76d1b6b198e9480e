# Scrapes every broker, ready or not. If your Prometheus selects monitors by a label such as
# `release`, add that label in an overlay.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: tidelog
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      app.kubernetes.io/name: tidelog
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
      scheme: https
      # Authenticates as User:CN=monitor, which needs Describe on Cluster.
      tlsConfig:
        # Prometheus connects to pod IPs, which are not in the certificates.
        serverName: tidelog
        ca:
          secret: {name: tidelog-monitor, key: ca.pem}
        cert:
          secret: {name: tidelog-monitor, key: client.pem}
        keySecret: {name: tidelog-monitor, key: client.key}
