{{- /*
The policies of deploy/kubernetes-policy.yaml, for this release alone. By default they stand in for
_guards.tpl where Helm cannot see the cluster; there, even a list is empty.
After `helm upgrade --reuse-values` from an earlier chart, the value is missing.
*/}}
{{- $name := include "mainstay.name" . }}
{{- $create := (.Values.admissionPolicy).create }}
{{- if eq (toString $create) "auto" }}
{{- $namespace := .Release.Namespace }}
{{- $create = empty (or (lookup "apps/v1" "StatefulSet" $namespace $name) (lookup "apps/v1" "StatefulSet" $namespace "")) }}
{{- end }}
{{- if $create }}
{{- $labels := include "mainstay.selector" . | fromJson }}
{{- range .Files.Get "files/policy.yaml" | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- $unique := printf "%s.%s.%s" $object.metadata.name $name $.Release.Namespace }}
{{- $_ := set $object "metadata" (dict "name" $unique "labels" $labels) }}
{{- if $object.spec.policyName }}
{{- $_ := set $object.spec "policyName" $unique }}
{{- $_ := set $object.spec "matchResources" (dict
  "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" $.Release.Namespace))
  "objectSelector" (dict "matchLabels" $labels)
) }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}

{{- /*
When the last binding with a StatefulSet as its parameter is deleted, the API server stops watching
StatefulSets until it restarts, and a later release would not notice a missing pod. So this policy
and its binding outlast the release. They match no request.
*/}}
{{- $watch := printf "mainstay-watch.%s.%s" .Release.Name .Release.Namespace }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $watch }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [mainstay.invalid], apiVersions: [v1], resources: [nothing], operations: [CREATE]}
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $watch }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  policyName: {{ $watch }}
  paramRef: {selector: {}, parameterNotFoundAction: Allow}
  validationActions: [Audit]
{{- end }}
