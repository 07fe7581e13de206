{{- /*
An upgrade must not drop an option of the installed store. Helm remembers only the values that were given to it, and not
those that `safe install --chart` wrote into the previous chart. So the chart looks at the store's objects, as
install/installed.py does, and fails if one shows an option whose value is null.
*/}}

{{- /* Takes the root. Fails if the values are another chart's, or would drop an option. */}}
{{- define "raftsafe.checkUpgrade" }}
  {{- if ne (toString .Values.defaultsId) (include "raftsafe.defaultsId" .) }}
    {{- fail "these values have the defaults of another chart, which would replace this chart's defaults and options: use --reset-then-reuse-values instead of --reuse-values, and do not set defaultsId" }}
  {{- end }}
  {{- $namespace := include "raftsafe.namespace" . }}
  {{- $found := dict }}
  {{- with lookup "apps/v1" "StatefulSet" $namespace "safe" }}
    {{- include "raftsafe.foundInNodes" (list $ $found .spec) }}
    {{- include "raftsafe.foundInBindings" (list $namespace $found) }}
  {{- end }}
  {{- with lookup "apps/v1" "Deployment" $namespace "safe-control" }}
    {{- include "raftsafe.foundInControl" (list $ $found .spec) }}
  {{- end }}
  {{- /* An empty string turns each of these off, together with its other values. */}}
  {{- if ne (toString (.Values.backup).schedule) "" }}
    {{- include "raftsafe.foundInBackups" (list $namespace $found) }}
  {{- end }}
  {{- if and (ne (toString .Values.serviceMonitor) "") (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1/ServiceMonitor") }}
    {{- include "raftsafe.foundInMonitoring" (list $namespace $found) }}
  {{- end }}

  {{- $defaults := (include "raftsafe.rules" . | fromJson).defaults }}
  {{- $flags := list }}
  {{- range $path, $value := $found }}
    {{- $keys := splitList "." $path }}
    {{- $section := eq (len $keys) 1 | ternary $.Values (get $.Values (first $keys) | default dict) }}
    {{- if and (kindIs "invalid" (index $section (last $keys))) (ne (toJson $value) (toJson (index $defaults $path))) }}
      {{- $flags = append $flags (print "--set-json '" $path "=" (eq $path "kms" | ternary "PLUGIN" (toJson $value)) "'") }}
    {{- end }}
  {{- end }}
  {{- with $flags }}
    {{- fail (print "the installed store has options that these values would drop. To drop one, set it to its default. To keep them, add: " (join " " .)) }}
  {{- end }}
{{- end }}

{{- /* Takes a workload's spec. The variables of its main container, as JSON. */}}
{{- define "raftsafe.variablesOf" }}
  {{- $variables := dict }}
  {{- range (first .template.spec.containers).env }}{{ $_ := set $variables .name .value }}{{ end }}
  {{- toJson $variables }}
{{- end }}

{{- /* Takes the root, the map of what was found, and the StatefulSet's spec. */}}
{{- define "raftsafe.foundInNodes" }}
  {{- $root := first . }}
  {{- $found := index . 1 }}
  {{- $spec := last . }}
  {{- $variables := include "raftsafe.variablesOf" $spec | fromJson }}
  {{- $isShrunk := lt (int $spec.replicas) 3 }}
  {{- $_ := set $found "replicas" ($isShrunk | ternary (splitList "," (toString $variables.SAFE_PEERS) | len) $spec.replicas) }}
  {{- with $variables.SAFE_QUOTA }}{{ $_ := set $found "quota" . }}{{ end }}
  {{- with $variables.SAFE_KMS_SOCKET }}{{ $_ := set $found "kms" true }}{{ end }}
  {{- range $path, $name := dict "strictReveal" "SAFE_STRICT_REVEAL" "requirePodTokens" "SAFE_REQUIRE_POD_TOKENS" }}
    {{- if eq (get $variables $name | toString | lower) "false" }}{{ $_ := set $found $path false }}{{ end }}
  {{- end }}
  {{- if not (or ($spec.template.spec.securityContext).runAsUser (include "raftsafe.assignedUser" $root)) }}
    {{- $_ := set $found "assignedUser" true }}
  {{- end }}
  {{- with $spec.volumeClaimTemplates }}
    {{- $claim := (first .).spec }}
    {{- $_ := set $found "storageSize" $claim.resources.requests.storage }}
    {{- if hasKey $claim "storageClassName" }}{{ $_ := set $found "storageClass" $claim.storageClassName }}{{ end }}
  {{- else }}
    {{- $_ := set $found "ephemeral" true }}
  {{- end }}
  {{- include "raftsafe.foundImage" (list $root $found "node" (first $spec.template.spec.containers).image) }}
{{- end }}

{{- /* Takes the root, the map of what was found, and the Deployment's spec. */}}
{{- define "raftsafe.foundInControl" }}
  {{- $root := first . }}
  {{- $found := index . 1 }}
  {{- $spec := last . }}
  {{- $variables := include "raftsafe.variablesOf" $spec | fromJson }}
  {{- with $variables.SAFE_REPLACE_AFTER }}{{ $_ := set $found "replaceAfter" . }}{{ end }}
  {{- with $variables.SAFE_WEBHOOK_PORT }}{{ $_ := set $found "webhookPort" (int .) }}{{ end }}
  {{- if eq (toString $variables.SAFE_VAULT_JSON) "true" }}{{ $_ := set $found "vaultJson" true }}{{ end }}
  {{- include "raftsafe.foundImage" (list $root $found "control" (first $spec.template.spec.containers).image) }}
  {{- include "raftsafe.foundImage" (list $root $found "sidecar" $variables.SAFE_SIDECAR_IMAGE) }}
{{- end }}

{{- /* Takes the root, the map of what was found, an image's name and the installed image. Only its repository counts. */}}
{{- define "raftsafe.foundImage" }}
  {{- $root := first . }}
  {{- $name := index . 2 }}
  {{- $version := `(:[^:/@]+)?(@.*)?$` }}
  {{- $before := regexReplaceAll $version (last .) "" }}
  {{- $after := regexReplaceAll $version (include "raftsafe.image" (list $root $name)) "" }}
  {{- if and (ne $before $after) (not (include "raftsafe.registry" $root)) }}
    {{- $_ := set (index . 1) (print "images." $name) (print $before ":" $root.Chart.AppVersion) }}
  {{- end }}
{{- end }}

{{- /* Takes the store's namespace and the map of what was found. */}}
{{- define "raftsafe.foundInBindings" }}
  {{- $found := last . }}
  {{- $role := eq (first .) "raftsafe" | ternary "raftsafe-restart" (print "raftsafe-restart-" (first .)) }}
  {{- with lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" $role }}
    {{- if not .subjects }}{{ $_ := set $found "restartWorkloads" false }}{{ end }}
  {{- else }}
    {{- /* An earlier release has no such binding by default. Whoever has bound the role in some namespaces has chosen those. */}}
    {{- range (lookup "rbac.authorization.k8s.io/v1" "RoleBinding" "" "").items }}
      {{- if eq .roleRef.name $role }}{{ $_ := set $found "restartWorkloads" false }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes the same. */}}
{{- define "raftsafe.foundInBackups" }}
  {{- $namespace := first . }}
  {{- $found := last . }}
  {{- with (lookup "batch/v1" "CronJob" $namespace "safe-backup").spec }}
    {{- $_ := set $found "backup.schedule" .schedule }}
    {{- with .timeZone }}{{ $_ := set $found "backup.timeZone" . }}{{ end }}
    {{- $command := (first .jobTemplate.spec.template.spec.containers).command | join " " }}
    {{- with regexFind "--keep [0-9]+" $command }}{{ $_ := set $found "backup.keep" (trimPrefix "--keep " . | int) }}{{ end }}
    {{- with (lookup "v1" "PersistentVolumeClaim" $namespace "safe-backup").spec }}
      {{- $_ := set $found "backup.storageSize" .resources.requests.storage }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes the same. */}}
{{- define "raftsafe.foundInMonitoring" }}
  {{- $namespace := first . }}
  {{- $found := last . }}
  {{- with (lookup "monitoring.coreos.com/v1" "ServiceMonitor" $namespace "safe").metadata }}
    {{- range (lookup "rbac.authorization.k8s.io/v1" "RoleBinding" $namespace "raftsafe-discovery").subjects }}
      {{- $_ := set $found "serviceMonitor" (print .namespace "/" .name) }}
    {{- end }}
    {{- /* Helm and other tools label all objects of a release, and the store's Service shows those labels. */}}
    {{- $labels := omit (.labels | default dict) "app.kubernetes.io/component" }}
    {{- range $key, $value := ((lookup "v1" "Service" $namespace "safe-admin").metadata).labels }}
      {{- $labels = omit $labels $key }}
    {{- end }}
    {{- with $labels }}{{ $_ := set $found "monitoring.labels" . }}{{ end }}
  {{- end }}
{{- end }}
