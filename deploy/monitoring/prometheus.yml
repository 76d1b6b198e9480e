# Scrapes the three local brokers of deploy/local, in plaintext. prometheus-tls.yml does the same for
# a secured cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tidelog
    static_configs:
      - targets: ["127.0.0.1:8071", "127.0.0.1:8072", "127.0.0.1:8073"]
