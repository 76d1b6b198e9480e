# Leaves the pods with only `seeds`. The base grows without it, so it exists for overlays that
# already name it. Never use it for the first start: every broker would wait for an existing cluster.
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
                  - name: TIDELOG_INITIAL_BROKERS
                    $patch: delete
                  - name: TIDELOG_SEEDS
                    value: tidelog:7171
