# Scrapes every node of the service. Add your Alertmanager under `alerting`.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [mesh.rules.yml]
scrape_configs:
  - job_name: mesh
    authorization: {credentials_file: metrics.token}
    static_configs:
      - targets: ["eu.example:9464", "us.example:9464"]
    metric_relabel_configs:
      # The label of these series has a process id, so each deployment would add series.
      - {source_labels: [__name__], regex: "mesh_agent_.*", action: drop}
