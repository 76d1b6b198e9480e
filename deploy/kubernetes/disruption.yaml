# Allows one eviction at a time (for example by `kubectl drain`), and none while another broker is
# not ready. A ready broker's replicas may still be catching up: the preStop hook waits for that.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tidelog
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: tidelog
      app.kubernetes.io/component: broker
