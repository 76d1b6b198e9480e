apiVersion: v2
name: tidelog
description: A replicated, partitioned log that speaks gRPC, Kafka, AMQP and SQS
type: application
# Both follow the version in Cargo.toml, which deploy/helm/check verifies.
version: 0.3.0
appVersion: 0.3.0
# Sidecar containers are enabled by default since 1.29.
kubeVersion: ">=1.29.0-0"
keywords: [kafka, streaming, queue, raft]
annotations:
  licenses: Apache-2.0
