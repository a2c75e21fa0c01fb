{{- /* With restore.enabled, the nodes are stopped, and this Job restores into the first one's volume. */}}
{{- if and .Values.restore.args (not .Values.restore.enabled) }}
{{- fail "restore.args is set without restore.enabled, and the next restore would go back to that old point; nothing was changed. Repeat this command with --set-json 'restore.args=[]'" }}
{{- end }}
{{- if .Values.restore.enabled }}
{{- $name := include "mainstay.name" . }}
{{- if not .Values.archive.url }}
{{- fail "restore.enabled needs archive.url" }}
{{- end }}
apiVersion: batch/v1
kind: Job
{{ include "mainstay.metadata" (list . (printf "-restore-%d" (int .Release.Revision)) dict) }}
spec:
  # The command fails, and changes nothing, until the nodes have stopped.
  backoffLimit: 6
  template:
    spec:
      {{- include "mainstay.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: restore
          {{- include "mainstay.container" . | nindent 10 }}
          # The variables have all options, so the configuration file is empty.
          args: {{ concat (list "restore" "--config" "/dev/null" "--yes") .Values.restore.args | toJson }}
          resources: {{ toJson .Values.resources }}
          env:
            - {name: MAINSTAY_NAME, value: {{ $name }}-0}
          {{- include "mainstay.nodeOptions" . | nindent 10 }}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
        {{- include "mainstay.nodeVolumes" . | nindent 8 }}
{{- end }}
