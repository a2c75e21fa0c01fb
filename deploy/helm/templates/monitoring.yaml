{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "mainstay.metadata" (list $ "" .additionalLabels) }}
spec:
  selector: {matchLabels: {{ include "mainstay.selector" $ }}}
  podMetricsEndpoints: [{port: metrics}]
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "mainstay.metadata" (list $ "" .additionalLabels) }}
spec:
  {{- $.Files.Get "files/rules.yml" | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "mainstay.metadata" (list $ "-dashboard" .additionalLabels) }}
data:
  mainstay.json: {{ $.Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
