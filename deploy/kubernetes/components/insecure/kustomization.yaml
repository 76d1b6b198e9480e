# Runs the brokers without TLS, authentication or Secrets: anyone who can reach a pod has full
# access. List it after the prometheus-operator component, whose ServiceMonitor it changes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: tidelog
      spec:
        template:
          spec:
            containers:
              - name: broker
                env:
                  - {name: TLS_MODE, value: "off"}
                  - {name: TIDELOG_SECURITY_AUTHORIZATION, value: "off"}
                  - {name: TIDELOG_SECURITY_INSECURE, value: "true"}
                  - {name: TIDELOG_SECURITY_ADMIN_TOKEN_SHA256, $patch: delete}
                  - {name: TIDELOG_TLS_CA, $patch: delete}
                  - {name: TIDELOG_TLS_CERT, $patch: delete}
                  - {name: TIDELOG_TLS_KEY, $patch: delete}
                startupProbe:
                  httpGet: {scheme: HTTP}
                livenessProbe:
                  httpGet: {scheme: HTTP}
                readinessProbe:
                  httpGet: {scheme: HTTP}
                volumeMounts:
                  - {mountPath: /etc/tidelog/tls, $patch: delete}
                  - {mountPath: /etc/tidelog/monitor, $patch: delete}
            volumes:
              - {name: tls, $patch: delete}
              - {name: monitor, $patch: delete}
  - target: {kind: ServiceMonitor, name: tidelog}
    patch: |
      - {op: remove, path: /spec/endpoints/0/scheme}
      - {op: remove, path: /spec/endpoints/0/tlsConfig}
