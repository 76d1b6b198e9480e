# Adds the network `external` for gRPC and Kafka clients outside Kubernetes, which reach each pod as
# POD.EXTERNAL_DOMAIN through its own LoadBalancer. Set EXTERNAL_DOMAIN in your overlay.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - services.yaml

patches:
  # A variable can refer only to those above it, and a strategic merge would put these first.
  - target: {kind: StatefulSet, name: tidelog}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: EXTERNAL_DOMAIN, value: "example.com"}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: TIDELOG_NETWORK_EXTERNAL_CLIENT_BIND, value: "0.0.0.0:7074"}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: TIDELOG_NETWORK_EXTERNAL_CLIENT_ADVERTISED, value: "$(POD_NAME).$(EXTERNAL_DOMAIN):7074"}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: TIDELOG_NETWORK_EXTERNAL_KAFKA_BIND, value: "0.0.0.0:9094"}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: TIDELOG_NETWORK_EXTERNAL_KAFKA_ADVERTISED, value: "$(POD_NAME).$(EXTERNAL_DOMAIN):9094"}
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: external-client, containerPort: 7074}
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: external-kafka, containerPort: 9094}
