{{/* At most 52 characters, because Kubernetes appends a hash to it in a label of each pod. */}}
{{- define "mainstay.name" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) (contains .Chart.Name .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The labels by which the nodes are selected, as a map in one line. */}}
{{- define "mainstay.selector" -}}
{"app.kubernetes.io/name": "mainstay", "app.kubernetes.io/instance": {{ include "mainstay.name" . | quote }}}
{{- end }}

{{/* The metadata of an object: (list $ SUFFIX FURTHER_LABELS). */}}
{{- define "mainstay.metadata" -}}
{{- $root := index . 0 -}}
metadata:
  name: {{ include "mainstay.name" $root }}{{ index . 1 }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{ merge (include "mainstay.selector" $root | fromJson) (index . 2) | toJson }}
{{- end }}

{{/* The label `job` of the pods, which differs between releases. A label has at most 63 characters. */}}
{{- define "mainstay.job" -}}
{{- $job := printf "%s.%s" (include "mainstay.name" .) .Release.Namespace -}}
{{- if gt (len $job) 63 }}{{ trunc 55 $job }}{{ sha256sum $job | trunc 8 }}{{ else }}{{ $job }}{{ end }}
{{- end }}

{{/* The domain below which each node has its name. */}}
{{- define "mainstay.domain" -}}
{{ include "mainstay.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "mainstay.scheme" -}}
{{ ternary "https" "http" .Values.auth.client.secureTransport }}
{{- end }}

{{- define "mainstay.url" -}}
{{ include "mainstay.scheme" . }}://{{ include "mainstay.name" . }}.{{ .Release.Namespace }}.svc:2379
{{- end }}

{{- define "mainstay.rootSecret" -}}
{{ .Values.auth.rbac.existingSecret | default (include "mainstay.name" .) }}
{{- end }}
