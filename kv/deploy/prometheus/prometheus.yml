# Scrapes the cluster of `kvctl up` or of docker-compose.yml:
#
#   prometheus --config.file=kv/deploy/prometheus/prometheus.yml
#
# Give each cluster a job of its own, with a name that begins with "holdfast". The servers label their
# metrics with `group` and `node` themselves.

global:
  scrape_interval: 10s
  evaluation_interval: 10s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: holdfast
    # With TLS, and with users:
    # scheme: https
    # tls_config: { ca_file: ca.crt }
    # basic_auth: { username: prometheus, password_file: password }
    static_configs:
      - targets: ["127.0.0.1:10000", "127.0.0.1:10001", "127.0.0.1:10002"]
      - targets: ["127.0.0.1:10011", "127.0.0.1:10012", "127.0.0.1:10013"]
      - targets: ["127.0.0.1:10021", "127.0.0.1:10022", "127.0.0.1:10023"]
