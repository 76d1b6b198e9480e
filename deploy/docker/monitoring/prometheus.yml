# Scrapes the brokers of compose.insecure.yaml on the bridge network.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: tidelog
    static_configs:
      - targets: ["broker1:8071", "broker2:8071", "broker3:8071"]
