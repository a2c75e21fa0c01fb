{{- $selector := include "mainstay.selector" . }}
apiVersion: v1
kind: Service
{{ include "mainstay.metadata" (list . "" dict) }}
spec:
  selector: {{ $selector }}
  ports:
    - {name: client, port: 2379, targetPort: client}
---
apiVersion: v1
kind: Service
{{ include "mainstay.metadata" (list . "-nodes" dict) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "mainstay.metadata" (list . "" dict) }}
spec:
  podSelector: {matchLabels: {{ $selector }}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {{ $selector }}}}]
      ports: [{port: peer}]
    - from: {{ prepend .Values.networkPolicy.extraFrom (dict "podSelector" dict) | toJson }}
      ports: [{port: client}, {port: metrics}]
{{- end }}
