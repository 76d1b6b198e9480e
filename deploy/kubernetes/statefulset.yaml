# The brokers: pods tidelog-1, tidelog-2, tidelog-3, each with a volume and the broker id that is in its
# name. Needs Kubernetes 1.28: spec.ordinals.start is stable since 1.31 and on by default since 1.27, the
# label apps.kubernetes.io/pod-index is stable since 1.32 and on by default since 1.28.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tidelog
spec:
  serviceName: tidelog-brokers
  replicas: 3
  # Broker ids begin with 1.
  ordinals:
    start: 1
  # All three must be there for the cluster to form. Updates still take one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Data outlives the pods, and scaling down, and the StatefulSet.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: tidelog
      app.kubernetes.io/component: broker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tidelog
        app.kubernetes.io/component: broker
    spec:
      # The preStop hook's ten minutes, --stop-timeout, and some for the last fsync.
      terminationGracePeriodSeconds: 660
      automountServiceAccountToken: false
      # Kubernetes would add variables TIDELOG_PORT and others, named after the service.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Never two brokers on one node: its loss would take both.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: tidelog
                  app.kubernetes.io/component: broker
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: tidelog
              app.kubernetes.io/component: broker
      containers:
        - name: broker
          image: tidelog
          args: ["server", "--stop-timeout", "20s", "--log-format", "json"]
          workingDir: /tmp
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: TIDELOG_BROKER_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # Not the root of the volume: if it is not mounted, the directory is missing.
            - name: TIDELOG_DATA_DIR
              value: /var/lib/tidelog/data
            # The brokers that form the cluster. This list never changes, whatever `replicas` becomes;
            # components/grow replaces it once the cluster has formed.
            - name: TIDELOG_INITIAL_BROKERS
              value: 1@tidelog-1.tidelog-brokers:7171,2@tidelog-2.tidelog-brokers:7171,3@tidelog-3.tidelog-brokers:7171
            - name: TIDELOG_LISTENER_CLIENT_BIND
              value: 0.0.0.0:7071
            # With the namespace, so that clients of other namespaces can dial it.
            - name: TIDELOG_LISTENER_CLIENT_ADVERTISED
              value: $(POD_NAME).tidelog-brokers.$(POD_NAMESPACE).svc:7071
            - name: TIDELOG_LISTENER_INTERNAL_BIND
              value: 0.0.0.0:7171
            - name: TIDELOG_LISTENER_INTERNAL_ADVERTISED
              value: $(POD_NAME).tidelog-brokers:7171
            - name: TIDELOG_LISTENER_HTTP_BIND
              value: 0.0.0.0:8071
            - name: TIDELOG_LISTENER_HTTP_ADVERTISED
              value: $(POD_NAME).tidelog-brokers.$(POD_NAMESPACE).svc:8071
            # For `kubectl exec` and the hook below.
            - name: TIDELOG_BOOTSTRAP
              value: 127.0.0.1:7071
          ports:
            - {name: client, containerPort: 7071}
            - {name: internal, containerPort: 7171}
            - {name: http, containerPort: 8071}
          # The process answers. A start that reads a large log may take a while.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            failureThreshold: 120
            # Not the pod's: one that is ended for this hangs, and waits for nothing.
            terminationGracePeriodSeconds: 30
          # A restart mends a process that does not answer, and nothing else.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # The broker is part of its cluster and knows the leader of the metadata.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Waits until every partition keeps its majority without this broker, TIDELOG_BROKER_ID.
              exec:
                command: ["/usr/bin/tidelog", "cluster", "can-stop", "--wait", "10m"]
          # docs/limits.md: 3584 MiB with the default limits, and 512 KiB for each replica. Request and
          # limit of memory are equal, so that the node never has less than what it promised.
          resources:
            requests: {cpu: "1", memory: 4Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/tidelog}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 1Gi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
