{{- if .Values.podDisruptionBudget.enabled -}}
# Allows one eviction at a time, and none while another broker is not ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "tidelog.metadata" (list . "tidelog") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "tidelog.selector" . | nindent 6 }}
{{- end }}
