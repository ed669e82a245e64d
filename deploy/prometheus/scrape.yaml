# A part of prometheus.yml.
scrape_configs:
  - job_name: volstore
    metrics_path: /v1/metrics
    params:
      format: [prometheus]
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: /etc/volstore/tls/ca.pem
    static_configs:
      - targets: ["10.0.0.1:4646", "10.0.0.2:4646", "10.0.0.3:4646"]
        # The alerts tell clusters apart by this label. Give each further cluster an entry with another value, and
        # append its authority to ca_file.
        labels: {cluster: production}

rule_files:
  - rules.yaml
  - host-rules.yaml  # A registry without node agents needn't load this file.
