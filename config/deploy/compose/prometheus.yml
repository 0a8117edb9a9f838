# Scrapes the regions of compose.yaml.
global:
  scrape_interval: 5s
  scrape_timeout: 2s
  evaluation_interval: 5s

rule_files:
  - meridian.rules.yml

scrape_configs:
  - job_name: meridian
    static_configs:
      - targets: ["us-east:9379"]
        labels: { region: us-east }
      - targets: ["eu-west:9379"]
        labels: { region: eu-west }
      - targets: ["ap-south:9379"]
        labels: { region: ap-south }
