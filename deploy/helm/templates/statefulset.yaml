{{- /* deploy/kubernetes/statefulset.yaml has the reasons; a test keeps the defaults equal to it. */}}
{{- $name := include "mainstay.name" . }}
{{- $selector := include "mainstay.selector" . }}
{{- $configuration := include "mainstay.configuration" . | fromJson }}
{{- $wanted := int .Values.replicaCount }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if and $wanted (le (mul 2 $wanted) $running) }}
{{- fail (printf "%d of %d nodes are no quorum; remove the other members first, and scale the StatefulSet with kubectl" $wanted $running) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
{{ include "mainstay.metadata" (list . "" dict) }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $wanted }}
  podManagementPolicy: Parallel
  minReadySeconds: 10
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata:
      labels: {{ merge (fromJson $selector) .Values.podLabels | toJson }}
      annotations: {{ merge (deepCopy .Values.podAnnotations) (dict "prometheus.io/scrape" "true" "prometheus.io/port" "2381") | toJson }}
    spec:
      {{- include "mainstay.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          {{- $term := printf "{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}" $selector }}
          {{- if eq .Values.podAntiAffinityPreset "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $term }}}]
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ $selector }}}
      containers:
        - name: mainstay
          {{- include "mainstay.container" . | nindent 10 }}
          args: [serve]
          env:
            - {name: MAINSTAY_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- range $option, $value := $configuration.options }}
            - {name: MAINSTAY_{{ upper $option }}, value: {{ include "mainstay.variable" $value | quote }}}
            {{- end }}
            {{- range .Values.extraEnvVars }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.archive.credentialsSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          resources: {{ toJson .Values.resources }}
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- range $volume, $_ := $configuration.secrets }}
            - {name: {{ $volume }}, mountPath: /etc/mainstay/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- range $volume, $secret := $configuration.secrets }}
        - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}, defaultMode: 0440}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{ $selector }}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote .Values.persistence.size }}}}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
