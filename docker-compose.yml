# Three controllers and two replica groups of three, which join on their own.
#
#   docker compose up --build -d
#   docker compose run --rm kvctl put greeting hello
#   docker compose run --rm kvctl status
#
# Every server's port is published on the host's loopback interface under the same number, so programs on
# the host use kvctl's default, 127.0.0.1:7000 to 7002. The servers' names end in ".localhost": containers
# reach each other by them, and on the host they lead to the published ports (RFC 6761).
#
# Clients of Redis use 127.0.0.1:6379 on the host, and redis:6379 in containers: a load balancer, which survives
# the death of any server. HOLDFAST_REDIS_PORT chooses another port of the host.
#
# Member M of group G has port 90GM for any client of Redis, 80GM for clients of Redis Cluster on the host, and
# 100GM for HTTP: http://127.0.0.1:10011/ shows the cluster. The controllers have HTTP on 10000 to 10002.
#
# kv/deploy/compose.secure.yml adds TLS and a password.

x-node: &node
  # Only ctrler1 builds the image. All other services wait for it.
  image: holdfast
  restart: unless-stopped
  stop_grace_period: 15s
  logging:
    driver: json-file
    options: { max-size: "16m", max-file: "2" }

x-after-image: &after-image
  <<: *node
  depends_on:
    ctrler1: { condition: service_started }

x-ctrler: &ctrler
  CTRLER_PEERS: 1=ctrler1.localhost:7000,2=ctrler2.localhost:7001,3=ctrler3.localhost:7002
  CTRLER_DATA: /data

x-ctrlers: &ctrlers
  KV_CTRLERS: ctrler1.localhost:7000,ctrler2.localhost:7001,ctrler3.localhost:7002

x-group1: &group1
  <<: *ctrlers
  KV_GROUP: 1
  KV_PEERS: 1=kv1-1.localhost:7011,2=kv1-2.localhost:7012,3=kv1-3.localhost:7013
  KV_DATA: /data

x-group2: &group2
  <<: *ctrlers
  KV_GROUP: 2
  KV_PEERS: 1=kv2-1.localhost:7021,2=kv2-2.localhost:7022,3=kv2-3.localhost:7023
  KV_DATA: /data

# A container is healthy when its server is ready: it knows a leader and has entered the newest configuration.
# Failures during the start period do not count: a start may have a long log to apply.
# The check takes the server's flags from the environment.
x-ctrler-health: &ctrler-health
  test: ["CMD", "ctrler", "--ready"]
  interval: 5s
  timeout: 5s
  retries: 6
  start_period: 60s

x-kv-health: &kv-health
  test: ["CMD", "kv", "--ready"]
  interval: 5s
  timeout: 5s
  retries: 6
  start_period: 60s

services:
  ctrler1:
    <<: *node
    build: .
    ports: ["127.0.0.1:7000:7000", "127.0.0.1:10000:10000"]
    networks: { default: { aliases: [ctrler1.localhost] } }
    command: ["ctrler"]
    environment: { <<: *ctrler, CTRLER_ID: 1, CTRLER_HTTP: "0.0.0.0:10000" }
    volumes: ["ctrler1:/data"]
    healthcheck: *ctrler-health
  ctrler2:
    <<: *after-image
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:10001:10001"]
    networks: { default: { aliases: [ctrler2.localhost] } }
    command: ["ctrler"]
    environment: { <<: *ctrler, CTRLER_ID: 2, CTRLER_HTTP: "0.0.0.0:10001" }
    volumes: ["ctrler2:/data"]
    healthcheck: *ctrler-health
  ctrler3:
    <<: *after-image
    ports: ["127.0.0.1:7002:7002", "127.0.0.1:10002:10002"]
    networks: { default: { aliases: [ctrler3.localhost] } }
    command: ["ctrler"]
    environment: { <<: *ctrler, CTRLER_ID: 3, CTRLER_HTTP: "0.0.0.0:10002" }
    volumes: ["ctrler3:/data"]
    healthcheck: *ctrler-health

  kv1-1:
    <<: *after-image
    ports: ["127.0.0.1:7011:7011", "127.0.0.1:8011:8011", "127.0.0.1:9011:9011", "127.0.0.1:10011:10011"]
    networks: { default: { aliases: [kv1-1.localhost] } }
    command: ["kv"]
    environment:
      <<: *group1
      KV_ID: 1
      KV_REDIS: 0.0.0.0:8011
      KV_REDIS_PROXY: 0.0.0.0:9011
      KV_REDIS_ANNOUNCE: 127.0.0.1:8011
      KV_HTTP: 0.0.0.0:10011
    volumes: ["kv1-1:/data"]
    healthcheck: *kv-health
  kv1-2:
    <<: *after-image
    ports: ["127.0.0.1:7012:7012", "127.0.0.1:8012:8012", "127.0.0.1:9012:9012", "127.0.0.1:10012:10012"]
    networks: { default: { aliases: [kv1-2.localhost] } }
    command: ["kv"]
    environment:
      <<: *group1
      KV_ID: 2
      KV_REDIS: 0.0.0.0:8012
      KV_REDIS_PROXY: 0.0.0.0:9012
      KV_REDIS_ANNOUNCE: 127.0.0.1:8012
      KV_HTTP: 0.0.0.0:10012
    volumes: ["kv1-2:/data"]
    healthcheck: *kv-health
  kv1-3:
    <<: *after-image
    ports: ["127.0.0.1:7013:7013", "127.0.0.1:8013:8013", "127.0.0.1:9013:9013", "127.0.0.1:10013:10013"]
    networks: { default: { aliases: [kv1-3.localhost] } }
    command: ["kv"]
    environment:
      <<: *group1
      KV_ID: 3
      KV_REDIS: 0.0.0.0:8013
      KV_REDIS_PROXY: 0.0.0.0:9013
      KV_REDIS_ANNOUNCE: 127.0.0.1:8013
      KV_HTTP: 0.0.0.0:10013
    volumes: ["kv1-3:/data"]
    healthcheck: *kv-health

  kv2-1:
    <<: *after-image
    ports: ["127.0.0.1:7021:7021", "127.0.0.1:8021:8021", "127.0.0.1:9021:9021", "127.0.0.1:10021:10021"]
    networks: { default: { aliases: [kv2-1.localhost] } }
    command: ["kv"]
    environment:
      <<: *group2
      KV_ID: 1
      KV_REDIS: 0.0.0.0:8021
      KV_REDIS_PROXY: 0.0.0.0:9021
      KV_REDIS_ANNOUNCE: 127.0.0.1:8021
      KV_HTTP: 0.0.0.0:10021
    volumes: ["kv2-1:/data"]
    healthcheck: *kv-health
  kv2-2:
    <<: *after-image
    ports: ["127.0.0.1:7022:7022", "127.0.0.1:8022:8022", "127.0.0.1:9022:9022", "127.0.0.1:10022:10022"]
    networks: { default: { aliases: [kv2-2.localhost] } }
    command: ["kv"]
    environment:
      <<: *group2
      KV_ID: 2
      KV_REDIS: 0.0.0.0:8022
      KV_REDIS_PROXY: 0.0.0.0:9022
      KV_REDIS_ANNOUNCE: 127.0.0.1:8022
      KV_HTTP: 0.0.0.0:10022
    volumes: ["kv2-2:/data"]
    healthcheck: *kv-health
  kv2-3:
    <<: *after-image
    ports: ["127.0.0.1:7023:7023", "127.0.0.1:8023:8023", "127.0.0.1:9023:9023", "127.0.0.1:10023:10023"]
    networks: { default: { aliases: [kv2-3.localhost] } }
    command: ["kv"]
    environment:
      <<: *group2
      KV_ID: 3
      KV_REDIS: 0.0.0.0:8023
      KV_REDIS_PROXY: 0.0.0.0:9023
      KV_REDIS_ANNOUNCE: 127.0.0.1:8023
      KV_HTTP: 0.0.0.0:10023
    volumes: ["kv2-3:/data"]
    healthcheck: *kv-health

  # One address for all clients of Redis.
  redis:
    <<: *after-image
    image: holdfast-balancer
    build: kv/deploy/balancer
    ports: ["127.0.0.1:${HOLDFAST_REDIS_PORT:-6379}:6379"]

  # Runs once per `up` and skips groups that have ever joined. A group that left stays out until
  # `docker compose run --rm kvctl join GID=…` adds it again.
  join:
    <<: *node
    restart: on-failure
    command:
      - kvctl
      - --timeout=120
      - join
      - --if-absent
      - 1=kv1-1.localhost:7011,kv1-2.localhost:7012,kv1-3.localhost:7013
      - 2=kv2-1.localhost:7021,kv2-2.localhost:7022,kv2-3.localhost:7023
    environment: *ctrlers
    depends_on:
      ctrler1: { condition: service_healthy }
      ctrler2: { condition: service_healthy }
      ctrler3: { condition: service_healthy }
      kv1-1: { condition: service_healthy }
      kv1-2: { condition: service_healthy }
      kv1-3: { condition: service_healthy }
      kv2-1: { condition: service_healthy }
      kv2-2: { condition: service_healthy }
      kv2-3: { condition: service_healthy }

  # For single commands: docker compose run --rm kvctl get KEY
  kvctl:
    <<: *node
    restart: "no"
    profiles: ["tools"]
    entrypoint: ["kvctl"]
    environment: *ctrlers

volumes:
  ctrler1:
  ctrler2:
  ctrler3:
  kv1-1:
  kv1-2:
  kv1-3:
  kv2-1:
  kv2-2:
  kv2-3:
