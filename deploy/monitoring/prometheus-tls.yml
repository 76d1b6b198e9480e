# Scrapes a secured cluster. List each broker's advertised HTTP address (port 8071 by default) as a
# target.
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
      - targets: ["127.0.0.1:8071", "127.0.0.1:8072", "127.0.0.1:8073"]
