{{- if .Values.pdb.create }}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "mainstay.metadata" (list . "" dict) }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ include "mainstay.selector" . }}}
{{- end }}
