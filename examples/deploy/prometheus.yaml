# Scrapes a three-node cluster, and loads the alerts. Give each cluster a job of its own, with a name that starts with
# "coterie": the alerts and the Grafana dashboard tell clusters apart by their job.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: coterie
    # Create the token, and give its file to the user that runs Prometheus:
    #   coterie token prometheus --secret-file FILE --monitor --out /etc/prometheus/coterie-token
    #   chown prometheus /etc/prometheus/coterie-token
    # For a cluster without a secret, remove these two lines.
    authorization:
      credentials_file: /etc/prometheus/coterie-token
    static_configs:
      - targets: ['10.0.0.1:7000', '10.0.0.2:7000', '10.0.0.3:7000']
