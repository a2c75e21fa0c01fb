{{/*
Fails an upgrade that would cost the quorum: (list $ CHECKSUM_OF_THE_POD_TEMPLATE). Where Helm cannot see
the cluster, admission-policy.yaml does that.
*/}}
{{- define "mainstay.guards" -}}
{{- $root := index . 0 }}
{{- $name := include "mainstay.name" $root }}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace $name }}
{{- $wanted := int $root.Values.replicaCount }}
{{- $running := dig "spec" "replicas" 0 $live | int }}
{{- /* The annotation names the generation, so the next change of the spec makes it void. */}}
{{- $generation := dig "metadata" "generation" 0 $live | int | toString }}
{{- $isAllowed := eq $generation (dig "metadata" "annotations" "mainstay/may-scale-down" "" $live) }}
{{- if and $wanted (le (mul 2 $wanted) $running) (not $isAllowed) }}
{{- fail (printf "%d of %d nodes are no quorum; remove the other members first, then allow this change with: kubectl annotate statefulset %s --namespace %s --overwrite mainstay/may-scale-down=%s" $wanted $running $name $root.Release.Namespace $generation) }}
{{- end }}

{{- /*
The controller deletes pods from the highest down, and waits only for those above. So a pod that is
not ready does no harm if no ready one is above it, which lets an upgrade repair a failed one.
*/}}
{{- $isChanged := ne (index . 1) (dig "metadata" "annotations" "mainstay/template" "" $live) }}
{{- $rolls := and $isChanged (ne (dig "spec" "updateStrategy" "type" "" $live) "OnDelete") }}
{{- if or $rolls (lt $wanted $running) }}
{{- $down := "" }}
{{- range $ordinal := until $running }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- $found := lookup "v1" "Pod" $root.Release.Namespace $pod }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $found }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- $isReady = empty $found.metadata.deletionTimestamp }}
{{- end }}
{{- end }}
{{- if and $isReady $down (or $rolls (ge $ordinal $wanted)) }}
{{- fail (printf "%s is not ready, and this upgrade would stop %s, which the quorum may need; nothing was changed. Bring %s back first. If it needs the new values for that, see docs/operate/kubernetes.md#updating-a-pod-that-is-down" $down $pod $down) }}
{{- else if and (not $isReady) (lt $ordinal $wanted) }}
{{- $down = $pod }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
