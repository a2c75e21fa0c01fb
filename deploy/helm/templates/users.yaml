{{- $rbac := .Values.auth.rbac }}
{{- if and $rbac.create $rbac.rootPassword }}
apiVersion: v1
kind: Secret
{{ include "mainstay.metadata" (list . "" dict) }}
data:
  root-user: {{ print "root:" $rbac.rootPassword | b64enc }}
{{- end }}

{{- /* A standby gets its users from the primary. */}}
{{- if and $rbac.create (not .Values.site.standby) (int .Values.replicaCount) (not .Values.restore.enabled) }}
{{- $root := dict "secretKeyRef" (dict "name" (include "mainstay.rootSecret" .) "key" "root-user") }}

{{- /* The image has no shell, so each command is a container. Passwords go through variables. */}}
{{- $steps := list
  (dict "args" (list "user" "add" "--if-missing") "env" (list (dict "name" "MAINSTAY_NEW_USER" "valueFrom" $root)))
  (dict "args" (list "user" "grant-role" "root" "root"))
  (dict "args" (list "auth" "enable"))
}}
{{- range $user := $rbac.users }}
{{- if .existingSecret }}
{{- $password := dict "secretKeyRef" (dict "name" .existingSecret "key" "password") }}
{{- $steps = append $steps (dict "args" (list "user" "add" "--if-missing") "env" (list
  (dict "name" "PASSWORD" "valueFrom" $password)
  (dict "name" "MAINSTAY_NEW_USER" "value" (printf "%s:$(PASSWORD)" .name))
)) }}
{{- else if $.Values.auth.client.secureTransport }}
{{- $steps = append $steps (dict "args" (list "user" "add" "--if-missing" "--no-password" .name)) }}
{{- else }}
{{- fail (printf "the user %s needs an existingSecret, or auth.client.secureTransport for its certificate" .name) }}
{{- end }}
{{- $steps = append $steps (dict "args" (list "role" "add" "--if-missing" .name)) }}
{{- range .permissions }}
{{- if not (or .prefix .force) }}
{{- fail (printf "the user %s has an empty prefix, which stands for all keys; if you mean that, add force: true to the permission" $user.name) }}
{{- end }}
{{- $flags := ternary (list "--prefix" "--force") (list "--prefix") (empty .prefix) }}
{{- $steps = append $steps (dict "args" (concat (list "role" "grant-permission") $flags (list "--" $user.name .access (replace "$" "$$" .prefix)))) }}
{{- end }}
{{- $steps = append $steps (dict "args" (list "user" "grant-role" .name .name)) }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
{{ include "mainstay.metadata" (list . "-users" dict) }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # Until the nodes run, the first command fails and is repeated.
  backoffLimit: 20
  template:
    metadata:
      # Not those of the nodes, or their Service would select this pod.
      labels: {app.kubernetes.io/name: mainstay-users}
    spec:
      {{- include "mainstay.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      {{- $tls := .Values.auth.client }}
      {{- if $tls.secureTransport }}
      volumes: [{name: client, secret: {secretName: {{ quote $tls.existingSecret }}, defaultMode: 0440}}]
      {{- end }}
      initContainers:
      {{- range $number, $step := $steps }}
      {{- if eq (add1 $number) (len $steps) }}
      containers:
      {{- end }}
        - name: step-{{ add1 $number }}
          {{- include "mainstay.container" $ | nindent 10 }}
          args: {{ toJson $step.args }}
          env:
            - {name: MAINSTAY_ENDPOINTS, value: {{ include "mainstay.url" $ | quote }}}
            - {name: MAINSTAY_TIMEOUT, value: 60s}
            - {name: MAINSTAY_USER, valueFrom: {{ toJson $root }}}
            {{- range $step.env }}
            - {{ toJson . }}
            {{- end }}
            {{- if $tls.secureTransport }}
            - {name: MAINSTAY_CACERT, value: /etc/mainstay/client/ca.crt}
            - {name: MAINSTAY_CERT, value: /etc/mainstay/client/tls.crt}
            - {name: MAINSTAY_KEY, value: /etc/mainstay/client/tls.key}
          volumeMounts: [{name: client, mountPath: /etc/mainstay/client, readOnly: true}]
            {{- end }}
          resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 128Mi}}
      {{- end }}
{{- end }}
