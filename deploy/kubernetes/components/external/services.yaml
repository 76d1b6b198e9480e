# One Service per pod. Each also routes to a pod that is not ready, because a terminating broker
# still leads partitions while its preStop hook waits.
apiVersion: v1
kind: Service
metadata:
  name: tidelog-1-external
  labels:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: external
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: broker
    statefulset.kubernetes.io/pod-name: tidelog-1
  ports:
    - {name: client, port: 7074, targetPort: external-client}
    - {name: kafka, port: 9094, targetPort: external-kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: tidelog-2-external
  labels:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: external
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: broker
    statefulset.kubernetes.io/pod-name: tidelog-2
  ports:
    - {name: client, port: 7074, targetPort: external-client}
    - {name: kafka, port: 9094, targetPort: external-kafka}
---
apiVersion: v1
kind: Service
metadata:
  name: tidelog-3-external
  labels:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: external
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: broker
    statefulset.kubernetes.io/pod-name: tidelog-3
  ports:
    - {name: client, port: 7074, targetPort: external-client}
    - {name: kafka, port: 9094, targetPort: external-kafka}
