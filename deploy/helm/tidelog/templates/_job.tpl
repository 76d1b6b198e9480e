{{/*
The pod of a Job that runs commands as the administrator. Takes (list $ STEPS), where a step has a
name, args, and optionally the volume that it reads in /etc/tidelog/input. The image has no shell, so
each step is a container, and all but the last are init containers, which run in order.
*/}}
{{- define "tidelog.jobPod" -}}
{{- $root := first . }}
{{- $steps := last . -}}
metadata:
  labels:
    app.kubernetes.io/name: tidelog
    app.kubernetes.io/component: job
  {{- with $root.Values.jobs.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "tidelog.pod" $root | nindent 2 }}
  automountServiceAccountToken: false
  restartPolicy: Never
  {{- with initial $steps }}
  initContainers:
    {{- range . }}
    {{- include "tidelog.jobStep" (list $root .) | nindent 4 }}
    {{- end }}
  {{- end }}
  containers:
    {{- include "tidelog.jobStep" (list $root (last $steps)) | nindent 4 }}
  volumes:
    {{- if include "tidelog.secure" $root }}
    - name: admin
      projected:
        defaultMode: 288
        sources:
          - secret:
              name: {{ quote $root.Values.security.adminSecret }}
              items: [{key: token, path: token}]
          - secret:
              name: tidelog-monitor
              items: [{key: {{ (include "tidelog.monitorKeys" $root | fromYaml).ca }}, path: ca.pem}]
    {{- end }}
    {{- range $steps }}
    {{- if .volume }}
    - {{ merge (dict "name" .name) .volume | toJson }}
    {{- end }}
    {{- end }}
{{- end }}

{{- define "tidelog.jobStep" -}}
{{- $root := first . }}
{{- $step := last . }}
{{- /* The pods' own names also reach brokers that are not ready. */}}
{{- $bootstrap := list }}
{{- range untilStep 1 (int (add1 (min $root.Values.replicas 5))) 1 }}
{{- $bootstrap = append $bootstrap (printf "tidelog-%d.tidelog-brokers.%s.svc:7071" . $root.Release.Namespace) }}
{{- end -}}
- name: {{ $step.name }}
  {{- include "tidelog.container" $root | nindent 2 }}
  args:
    {{- range $step.args }}
    - {{ toString . | include "tidelog.literal" }}
    {{- end }}
  env:
    - {name: TIDELOG_BOOTSTRAP, value: {{ join "," $bootstrap | quote }}}
    {{- if include "tidelog.secure" $root }}
    - {name: TIDELOG_TLS_CA, value: /etc/tidelog/admin/ca.pem}
    - {name: TIDELOG_TOKEN_FILE, value: /etc/tidelog/admin/token}
    {{- end }}
  terminationMessagePolicy: FallbackToLogsOnError
  resources:
    {{- toYaml $root.Values.jobs.resources | nindent 4 }}
  volumeMounts:
    {{- if include "tidelog.secure" $root }}
    - {name: admin, mountPath: /etc/tidelog/admin, readOnly: true}
    {{- end }}
    {{- if $step.volume }}
    - {name: {{ $step.name }}, mountPath: /etc/tidelog/input, readOnly: true}
    {{- end }}
{{- end }}
