# Scrapes the brokers of compose.yaml on the bridge network.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tidelog
    scheme: https
    # The files from `tidelog security issue DIR --client monitor`, relative to this file. The
    # principal User:CN=monitor needs Describe on Cluster.
    tls_config:
      ca_file: monitor/ca.pem
      cert_file: monitor/client.pem
      key_file: monitor/client.key
    static_configs:
      - targets: ["broker1:8071", "broker2:8071", "broker3:8071"]
