# Scrapes the three regions of ../regions on one machine. For other deployments, replace the targets or use service
# discovery. Keep the job name, which the rules use, and the label `region`.
global:
  # Lag changes within seconds. There are only a few hundred series per process.
  scrape_interval: 5s
  scrape_timeout: 2s
  evaluation_interval: 5s

rule_files:
  - meridian.rules.yml

scrape_configs:
  - job_name: meridian
    static_configs:
      - targets: ["127.0.0.1:7102"]
        labels: { region: us-east }
      - targets: ["127.0.0.1:7202"]
        labels: { region: eu-west }
      - targets: ["127.0.0.1:7302"]
        labels: { region: ap-south }
