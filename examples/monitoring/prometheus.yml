# Scrapes a cluster that runs with `--http on`. See docs/operate/monitoring.md.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: mesos-actor-master
    scheme: https
    authorization:
      credentials_file: secret
    file_sd_configs:
      - files: [masters.yml]
  - job_name: mesos-actor-agent
    scheme: https
    authorization:
      credentials_file: secret
    file_sd_configs:
      - files: [agents.yml]
