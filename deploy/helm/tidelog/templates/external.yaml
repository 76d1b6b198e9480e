{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- range $id := untilStep 1 (int (add1 .Values.replicas)) 1 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "tidelog.metadata" (list $ (printf "tidelog-%d-external" $id) (dict "app.kubernetes.io/component" "external")) | nindent 2 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ include "tidelog.expand" (list $value $id) | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.externalTrafficPolicy }}
  # A terminating broker still leads partitions while its preStop hook waits.
  publishNotReadyAddresses: true
  {{- if eq $external.type "LoadBalancer" }}
  {{- with $external.loadBalancerClass }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- include "tidelog.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: tidelog-{{ $id }}
  ports:
    {{- range $name, $_ := include "tidelog.externalPorts" $ | fromYaml }}
    {{- $port := include "tidelog.expand" (list (get $external.ports $name) $id) }}
    - name: {{ $name }}
      port: {{ $port }}
      targetPort: external-{{ $name }}
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
