{{/*
The options of a node, and the Secrets that are mounted for them below /etc/mainstay, as the JSON
object {options, secrets}.
*/}}
{{- define "mainstay.configuration" -}}
{{- $name := include "mainstay.name" . }}
{{- $domain := include "mainstay.domain" . }}
{{- $secrets := dict }}

{{- /* The founders stay the same when the cluster is scaled; further nodes join. */}}
{{- $founders := list }}
{{- range until (ternary 1 3 (eq (int .Values.replicaCount) 1)) }}
{{- $founders = append $founders (printf "%s-%d=%s-%d.%s:2380" $name . $name . $domain) }}
{{- end }}
{{- $options := dict
  "data_dir" "/data/node"
  "client_addr" "0.0.0.0:2379"
  "peer_addr" "0.0.0.0:2380"
  "metrics_addr" "0.0.0.0:2381"
  "advertise_client_urls" (printf "%s://$(MAINSTAY_NAME).%s:2379" (include "mainstay.scheme" .) $domain)
  "advertise_peer_addr" (printf "$(MAINSTAY_NAME).%s:2380" $domain)
  "bootstrap" $founders
  "join" (include "mainstay.url" .)
  "rejoin_after_removal" "true"
}}

{{- range $port, $prefix := dict "client" "" "peer" "peer_" }}
{{- $tls := get $.Values.auth $port }}
{{- if $tls.secureTransport }}
{{- $_ := set $secrets $port (required (printf "TLS needs auth.%s.existingSecret" $port) $tls.existingSecret) }}
{{- range $option, $file := dict "cert_file" "tls.crt" "key_file" "tls.key" "trusted_ca_file" "ca.crt" }}
{{- $_ := set $options (print $prefix $option) (printf "/etc/mainstay/%s/%s" $port $file) }}
{{- end }}
{{- else if or $tls.existingSecret $tls.enableAuthentication }}
{{- fail (printf "auth.%s has no effect without auth.%s.secureTransport" $port $port) }}
{{- end }}
{{- end }}
{{- if .Values.auth.client.secureTransport }}
{{- $_ := set $options "client_cert_auth" (ternary "true" "optional" .Values.auth.client.enableAuthentication) }}
{{- end }}

{{- with .Values.auth.rbac }}
{{- if .create }}
{{- if eq (empty .rootPassword) (empty .existingSecret) }}
{{- fail "users need either auth.rbac.rootPassword or auth.rbac.existingSecret" }}
{{- end }}
{{- $_ := set $secrets "root" (include "mainstay.rootSecret" $) }}
{{- $_ := set $options "join_user_file" "/etc/mainstay/root/root-user" }}
{{- if not (hasKey $.Values.config "require_users") }}
{{- $_ := set $options "require_users" true }}
{{- end }}
{{- else if or .rootPassword .existingSecret .users }}
{{- fail "auth.rbac has no effect without auth.rbac.create" }}
{{- end }}
{{- end }}

{{- with .Values.archive }}
{{- if .url }}
{{- $_ := set $options (ternary "standby_of" "archive" $.Values.site.standby) .url }}
{{- else if or .keySecret .credentialsSecret $.Values.site.standby $.Values.site.witness }}
{{- fail "an archive, a standby and a witness need archive.url" }}
{{- end }}
{{- if .keySecret }}
{{- $_ := set $secrets "archive" .keySecret }}
{{- $_ := set $options "archive_key_file" "/etc/mainstay/archive/archive.keys" }}
{{- end }}
{{- end }}

{{- with .Values.site }}
{{- $failover := include "mainstay.onOrOff" .failover }}
{{- if or .name .standby .witness }}
{{- $_ := set $options "site" (required "a standby and a witness need site.name" .name) }}
{{- end }}
{{- if .witness }}
{{- $_ := set $options "witness" .witness }}
{{- $_ := set $options "failover" $failover }}
{{- else if or .witnessSecret (eq $failover "on") }}
{{- fail "site.failover and site.witnessSecret need site.witness" }}
{{- end }}
{{- if .witnessSecret }}
{{- $_ := set $secrets "witness" .witnessSecret }}
{{- $_ := set $options "witness_user_file" "/etc/mainstay/witness/user" }}
{{- end }}
{{- end }}

{{- range $option, $value := merge (deepCopy .Values.config) (dict "log_format" "json") }}
{{- if or (hasKey $options $option) (eq $option "name") }}
{{- fail (printf "config.%s cannot be set, because the chart sets that option" $option) }}
{{- end }}
{{- if has $option (list "repair" "failover" "archive_drills" "switchover_drills" "log" "tls_mode" "peer_tls_mode") }}
{{- $value = include "mainstay.onOrOff" $value }}
{{- else if kindIs "map" $value }}
{{- $value = include "mainstay.settings" (list "" $value) | trimSuffix "," }}
{{- end }}
{{- $_ := set $options $option $value }}
{{- end }}
{{- dict "options" $options "secrets" $secrets | toJson }}
{{- end }}

{{/* An option as the value of its variable. JSON keeps large numbers out of the form 1e+09. */}}
{{- define "mainstay.variable" -}}
{{- if kindIs "slice" . }}{{ join "," . }}{{ else if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* YAML reads on and off without quotes as true and false. */}}
{{- define "mainstay.onOrOff" -}}
{{- if kindIs "bool" . }}{{ ternary "on" "off" . }}{{ else }}{{ include "mainstay.variable" . }}{{ end }}
{{- end }}

{{/* A table as KEY=VALUE with a comma after each; nested keys are joined by dots: (list PREFIX TABLE). */}}
{{- define "mainstay.settings" -}}
{{- $prefix := index . 0 }}
{{- range $key, $value := index . 1 }}
{{- if kindIs "map" $value }}
{{- include "mainstay.settings" (list (print $prefix $key ".") $value) }}
{{- else }}
{{- print $prefix $key "=" (include "mainstay.onOrOff" $value) "," }}
{{- end }}
{{- end }}
{{- end }}
