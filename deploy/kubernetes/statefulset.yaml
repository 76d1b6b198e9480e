# The brokers: pods tidelog-1, tidelog-2 and tidelog-3. Each has its own volume, and its ordinal is
# its broker id. Needs Kubernetes 1.28, where spec.ordinals.start (stable in 1.31) and the label
# apps.kubernetes.io/pod-index (stable in 1.32) are both enabled by default.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tidelog
spec:
  serviceName: tidelog-brokers
  replicas: 3
  # Broker ids start at 1.
  ordinals:
    start: 1
  # Bootstrap needs all three brokers at once. With this policy, the controller deletes a pod for an
  # update even while another is down, so only the preStop hook protects the quorum.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Keep the volumes after scaling down or deleting the StatefulSet.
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
      # Covers the preStop hook's seven days, --stop-timeout and the final fsync.
      terminationGracePeriodSeconds: 604860
      automountServiceAccountToken: false
      # Service links would add variables such as TIDELOG_PORT, which are not broker settings.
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
          # One broker per node, so that a node failure takes down only one.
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
            # Kubernetes copies this label from the node since 1.35. Without it, the broker has no rack.
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # A plain value, so that an overlay can replace it.
            - name: TIDELOG_RACK
              value: $(POD_ZONE)
            # A subdirectory of the volume, so that it is missing if the volume is not mounted.
            - name: TIDELOG_DATA_DIR
              value: /var/lib/tidelog/data
            # The brokers that bootstrap the cluster. Never change this list: further brokers
            # join through it.
            - name: TIDELOG_INITIAL_BROKERS
              value: 1@tidelog-1.tidelog-brokers:7171,2@tidelog-2.tidelog-brokers:7171,3@tidelog-3.tidelog-brokers:7171
            # An empty broker asks every pod behind this name, so it never forms a second cluster
            # beside them.
            - name: TIDELOG_SEEDS
              value: tidelog-brokers:7171
            - name: TIDELOG_LISTENER_CLIENT_BIND
              value: 0.0.0.0:7071
            # Includes the namespace, so that clients in other namespaces can resolve it.
            - name: TIDELOG_LISTENER_CLIENT_ADVERTISED
              value: $(POD_NAME).tidelog-brokers.$(POD_NAMESPACE).svc:7071
            - name: TIDELOG_LISTENER_KAFKA_BIND
              value: 0.0.0.0:9092
            - name: TIDELOG_LISTENER_KAFKA_ADVERTISED
              value: $(POD_NAME).tidelog-brokers.$(POD_NAMESPACE).svc:9092
            - name: TIDELOG_LISTENER_INTERNAL_BIND
              value: 0.0.0.0:7171
            - name: TIDELOG_LISTENER_INTERNAL_ADVERTISED
              value: $(POD_NAME).tidelog-brokers:7171
            - name: TIDELOG_LISTENER_HTTP_BIND
              value: 0.0.0.0:8071
            - name: TIDELOG_LISTENER_HTTP_ADVERTISED
              value: $(POD_NAME).tidelog-brokers.$(POD_NAMESPACE).svc:8071
            - name: TIDELOG_LISTENER_AMQP_BIND
              value: 0.0.0.0:5672
            - name: TIDELOG_LISTENER_SQS_BIND
              value: 0.0.0.0:9324
            - name: TIDELOG_LISTENER_CONSOLE_BIND
              value: 0.0.0.0:8080
            - name: TIDELOG_LISTENER_REGISTRY_BIND
              value: 0.0.0.0:8081
            # The mode of all eight listeners. To secure a running cluster, patch this variable and
            # the next one step by step: see docs/deploy/kubernetes.md.
            - name: TLS_MODE
              value: require
            - name: TIDELOG_SECURITY_AUTHORIZATION
              value: enforce
            - name: TIDELOG_SECURITY_ADMIN_TOKEN_SHA256
              valueFrom:
                secretKeyRef: {name: tidelog-brokers, key: admin-token.sha256}
            # The certificate in clients/admin has full access too.
            - name: TIDELOG_SECURITY_ADMINS
              value: User:CN=admin
            # The Secret holds the files of every broker. This prefix selects the pod's own.
            - name: OWN_FILES
              value: /etc/tidelog/tls/broker-$(TIDELOG_BROKER_ID)
            # These five apply to every listener but the internal one.
            - name: TIDELOG_LISTENER_TLS_MODE
              value: $(TLS_MODE)
            - name: TIDELOG_LISTENER_TLS_CERT
              value: $(OWN_FILES).server.pem
            - name: TIDELOG_LISTENER_TLS_KEY
              value: $(OWN_FILES).server.key
            - name: TIDELOG_LISTENER_TLS_CLIENT_CA
              value: /etc/tidelog/tls/clients-ca.pem
            - name: TIDELOG_LISTENER_TLS_CLIENT_AUTH
              value: optional
            - name: TIDELOG_LISTENER_INTERNAL_TLS_MODE
              value: $(TLS_MODE)
            - name: TIDELOG_LISTENER_INTERNAL_TLS_CERT
              value: $(OWN_FILES).broker.pem
            - name: TIDELOG_LISTENER_INTERNAL_TLS_KEY
              value: $(OWN_FILES).broker.key
            - name: TIDELOG_LISTENER_INTERNAL_TLS_CLIENT_CA
              value: /etc/tidelog/tls/brokers-ca.pem
            # The preStop hook and `kubectl exec` connect with these, as User:CN=monitor.
            - name: TIDELOG_BOOTSTRAP
              value: 127.0.0.1:7071
            - name: TIDELOG_TLS_CA
              value: /etc/tidelog/monitor/ca.pem
            - name: TIDELOG_TLS_CERT
              value: /etc/tidelog/monitor/client.pem
            - name: TIDELOG_TLS_KEY
              value: /etc/tidelog/monitor/client.key
          ports:
            - {name: client, containerPort: 7071}
            - {name: kafka, containerPort: 9092}
            - {name: internal, containerPort: 7171}
            - {name: http, containerPort: 8071}
            - {name: amqp, containerPort: 5672}
            - {name: sqs, containerPort: 9324}
            - {name: console, containerPort: 8080}
            - {name: registry, containerPort: 8081}
          # The probes need no credentials, and the kubelet does not verify the certificate.
          # Allows ten minutes for startup, since recovering a large log takes time.
          startupProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 5
            failureThreshold: 120
            # Overrides the pod's long grace period: a hung broker cannot stop gracefully.
            terminationGracePeriodSeconds: 30
          # Checks only that the process responds. A restart would fix no other problem.
          livenessProbe:
            httpGet: {path: /healthz, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          # Ready means that the broker has joined the cluster and knows the controller.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Waits until every Raft group keeps its quorum without broker TIDELOG_BROKER_ID, or
              # until the Service `tidelog` is deleted. User:CN=monitor needs Describe on Cluster.
              exec:
                command: ["/usr/bin/tidelog", "cluster", "pre-stop", "--wait=604800s", "--while-resolves=tidelog"]
          # A broker uses at most 4684 MiB with the default limits, plus 1 MiB per replica
          # (docs/limits.md). The request equals the limit, so the node reserves all of it.
          resources:
            requests: {cpu: "1", memory: 6Gi}
            limits: {memory: 6Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/tidelog}
            - {name: tmp, mountPath: /tmp}
            # Do not use subPath: the kubelet would no longer deliver renewed certificates.
            - {name: tls, mountPath: /etc/tidelog/tls, readOnly: true}
            - {name: monitor, mountPath: /etc/tidelog/monitor, readOnly: true}
      volumes:
        # `tidelog security init --kubernetes` writes both Secrets. Their files belong to root and to
        # the group fsGroup, with mode 0440 (288).
        - name: tls
          secret: {secretName: tidelog-brokers, defaultMode: 288}
        - name: monitor
          secret: {secretName: tidelog-monitor, defaultMode: 288}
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
