# A secured cluster of three access nodes and three data nodes; see docs/operating/installing.md.
name: hypertide

x-node: &node
  image: hypertide
  pull_policy: never
  init: true
  restart: unless-stopped
  environment:
    HYPERTIDE_DIR: /var/lib/hypertide/node
  healthcheck:
    # An access node answers on the first port, a data node on the second. Their certificates need not name localhost.
    test: curl -fsk https://127.0.0.1:5480/health || curl -fsk https://127.0.0.1:5481/health
    interval: 10s
    timeout: 5s
    start_period: 2m

services:
  a1:
    <<: *node
    command: start-node a1 a2 a3 d1 d2 d3
    volumes: ["a1:/var/lib/hypertide", "tokens:/tokens"]
    ports: ["127.0.0.1:5440:5440", "127.0.0.1:5450:5450", "127.0.0.1:5480:5480"]
  a2:
    <<: *node
    command: start-node a2
    volumes: ["a2:/var/lib/hypertide", "tokens:/tokens:ro"]
    ports: ["127.0.0.1:5441:5440", "127.0.0.1:5451:5450", "127.0.0.1:5481:5480"]
    depends_on: [a1]
  a3:
    <<: *node
    command: start-node a3
    volumes: ["a3:/var/lib/hypertide", "tokens:/tokens:ro"]
    ports: ["127.0.0.1:5442:5440", "127.0.0.1:5452:5450", "127.0.0.1:5482:5480"]
    depends_on: [a1]
  d1:
    <<: *node
    command: start-node d1
    volumes: ["d1:/var/lib/hypertide", "tokens:/tokens:ro"]
    depends_on: [a1]
  d2:
    <<: *node
    command: start-node d2
    volumes: ["d2:/var/lib/hypertide", "tokens:/tokens:ro"]
    depends_on: [a1]
  d3:
    <<: *node
    command: start-node d3
    volumes: ["d3:/var/lib/hypertide", "tokens:/tokens:ro"]
    depends_on: [a1]

volumes:
  a1:
  a2:
  a3:
  d1:
  d2:
  d3:
  tokens:
