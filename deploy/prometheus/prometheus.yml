# A Prometheus for one cluster (deploy/docs/monitoring.md). List every node, witnesses too.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: kluis
    static_configs:
      - targets: ["n1.example.net:7402", "n2.example.net:7402", "n3.example.net:7402"]
