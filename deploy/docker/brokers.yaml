# The three brokers that compose.yaml and compose.insecure.yaml extend. Start one of those files.
#
# The brokers use the host network, so 127.0.0.1 works for programs on the host and for containers
# with `network_mode: host`.
#
# Variables that this file reads:
#   TIDELOG_IMAGE  the image [tidelog:latest]
#   ADDRESS        the brokers' client address [127.0.0.1]. Set it to an address of this machine to
#                  serve remote clients.

x-broker: &broker
  image: ${TIDELOG_IMAGE:-tidelog:latest}
  network_mode: host
  restart: unless-stopped
  # A stopping broker takes up to 10 s to transfer its leaderships.
  stop_grace_period: 30s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: {soft: 16384, hard: 16384}
  # A broker uses at most 2660 MiB with 128 connections, plus 1 MiB per replica (docs/limits.md).
  mem_limit: 4g
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}
  # Queries only this container's broker (TIDELOG_BOOTSTRAP).
  healthcheck:
    test: [CMD, /usr/bin/tidelog, cluster, info, --timeout, 3s]
    interval: 10s
    timeout: 5s
    start_period: 60s
    retries: 3

# Every configuration key has an environment variable: see docs/config.md.
x-environment: &environment
  # Must be the same on all three brokers, and must not change while the volumes exist.
  TIDELOG_INITIAL_BROKERS: 1@127.0.0.1:7171,2@127.0.0.1:7172,3@127.0.0.1:7173
  TIDELOG_LIMITS_CONNECTIONS: "128"

services:
  broker1:
    <<: *broker
    volumes: ["broker1:/var/lib/tidelog"]
    environment:
      <<: *environment
      TIDELOG_BROKER_ID: "1"
      TIDELOG_LISTENER_CLIENT_BIND: "${ADDRESS:-127.0.0.1}:7071"
      TIDELOG_LISTENER_KAFKA_BIND: "${ADDRESS:-127.0.0.1}:9092"
      TIDELOG_LISTENER_AMQP_BIND: "${ADDRESS:-127.0.0.1}:5672"
      TIDELOG_LISTENER_SQS_BIND: "${ADDRESS:-127.0.0.1}:9324"
      TIDELOG_LISTENER_CONSOLE_BIND: "${ADDRESS:-127.0.0.1}:8080"
      TIDELOG_LISTENER_REGISTRY_BIND: "${ADDRESS:-127.0.0.1}:8081"
      TIDELOG_LISTENER_INTERNAL_BIND: "127.0.0.1:7171"
      TIDELOG_LISTENER_HTTP_BIND: "127.0.0.1:8071"
      TIDELOG_BOOTSTRAP: "${ADDRESS:-127.0.0.1}:7071"

  broker2:
    <<: *broker
    volumes: ["broker2:/var/lib/tidelog"]
    environment:
      <<: *environment
      TIDELOG_BROKER_ID: "2"
      TIDELOG_LISTENER_CLIENT_BIND: "${ADDRESS:-127.0.0.1}:7072"
      TIDELOG_LISTENER_KAFKA_BIND: "${ADDRESS:-127.0.0.1}:9093"
      TIDELOG_LISTENER_AMQP_BIND: "${ADDRESS:-127.0.0.1}:5673"
      TIDELOG_LISTENER_SQS_BIND: "${ADDRESS:-127.0.0.1}:9325"
      TIDELOG_LISTENER_CONSOLE_BIND: "${ADDRESS:-127.0.0.1}:8082"
      TIDELOG_LISTENER_REGISTRY_BIND: "${ADDRESS:-127.0.0.1}:8083"
      TIDELOG_LISTENER_INTERNAL_BIND: "127.0.0.1:7172"
      TIDELOG_LISTENER_HTTP_BIND: "127.0.0.1:8072"
      TIDELOG_BOOTSTRAP: "${ADDRESS:-127.0.0.1}:7072"

  broker3:
    <<: *broker
    volumes: ["broker3:/var/lib/tidelog"]
    environment:
      <<: *environment
      TIDELOG_BROKER_ID: "3"
      TIDELOG_LISTENER_CLIENT_BIND: "${ADDRESS:-127.0.0.1}:7073"
      TIDELOG_LISTENER_KAFKA_BIND: "${ADDRESS:-127.0.0.1}:9094"
      TIDELOG_LISTENER_AMQP_BIND: "${ADDRESS:-127.0.0.1}:5674"
      TIDELOG_LISTENER_SQS_BIND: "${ADDRESS:-127.0.0.1}:9326"
      TIDELOG_LISTENER_CONSOLE_BIND: "${ADDRESS:-127.0.0.1}:8084"
      TIDELOG_LISTENER_REGISTRY_BIND: "${ADDRESS:-127.0.0.1}:8085"
      TIDELOG_LISTENER_INTERNAL_BIND: "127.0.0.1:7173"
      TIDELOG_LISTENER_HTTP_BIND: "127.0.0.1:8073"
      TIDELOG_BOOTSTRAP: "${ADDRESS:-127.0.0.1}:7073"
