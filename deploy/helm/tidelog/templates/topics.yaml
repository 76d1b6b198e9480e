{{- if .Values.topics -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tidelog.metadata" (list . "tidelog-topics") | nindent 2 }}
data:
  {{- /* toToml would print whole numbers as floats. These values are the same in JSON and TOML. */}}
  topics.toml: |
    {{- range .Values.topics }}
    [[topic]]
    name = {{ toJson .name }}
    {{- with .partitions }}
    partitions = {{ toJson . }}
    {{- end }}
    {{- with .replicationFactor }}
    replication_factor = {{ toJson . }}
    {{- end }}
    {{- range $name, $value := .configs }}
    configs.{{ toJson $name }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}
