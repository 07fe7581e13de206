{{- define "raftsafe.namespace" }}
  {{- .Values.namespaceOverride | default .Release.Namespace }}
{{- end }}

{{- define "raftsafe.createsNamespace" }}
  {{- $elsewhere := ne (include "raftsafe.namespace" .) .Release.Namespace }}
  {{- if and $elsewhere (ne (toString .Values.createNamespace) "false") }}true{{ end }}
{{- end }}

{{- define "raftsafe.assignedUser" }}
  {{- $choice := toString .Values.assignedUser }}
  {{- $openshift := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
  {{- if or (eq $choice "true") (and (ne $choice "false") $openshift) }}true{{ end }}
{{- end }}

{{- /* Takes a scalar. Its text. A values file gives floats, which Helm would print as 2.0270104e+07. */}}
{{- define "raftsafe.text" }}
  {{- if kindIs "float64" . }}{{ int64 . }}{{ else if not (kindIs "invalid" .) }}{{ . }}{{ end }}
{{- end }}

{{- /* Takes labels, annotations or a node selector, and turns their numbers and booleans into text. */}}
{{- define "raftsafe.stringify" }}
  {{- $map := . }}
  {{- range $key, $value := $map }}{{ $_ := set $map $key (include "raftsafe.text" $value) }}{{ end }}
{{- end }}

{{- /* Takes the root. The registry that replaces that of the images, if any. */}}
{{- define "raftsafe.registry" }}
  {{- $registry := (.Values.image | default dict).registry | default (.Values.global | toJson | fromJson).imageRegistry }}
  {{- if kindIs "string" $registry }}{{ $registry }}{{ end }}
{{- end }}

{{- /* Takes the root and "node", "control" or "sidecar". Its entry in `images`. */}}
{{- define "raftsafe.pinnedImage" }}
  {{- get ((first .).Values.images | default dict) (last .) | default "" }}
{{- end }}

{{- /* Takes the same. The image to run. */}}
{{- define "raftsafe.image" }}
  {{- $root := first . }}
  {{- $name := last . }}
  {{- $options := $root.Values.image | default dict }}
  {{- $version := `(:[^:/@]+)?(@.*)?$` }}
  {{- $image := get ($root.Chart.Annotations | default dict | toJson | fromJson) (print "raftsafe.io/" $name "-image") }}
  {{- $image = $image | default (print "localhost/raftsafe/" $name ":" $root.Chart.AppVersion) }}
  {{- with include "raftsafe.text" $options.tag }}
    {{- $image = print (regexReplaceAll $version $image "") ":" . }}
  {{- end }}
  {{- with include "raftsafe.registry" $root }}
    {{- $image = print (trimSuffix "/" .) "/" (regexReplaceAll `^(localhost|[^/]*[.:][^/]*)/` $image "") }}
  {{- end }}
  {{- include "raftsafe.pinnedImage" . | default $image }}
{{- end }}

{{- /*
Takes a prefix, some values and their non-empty defaults as text. The prefixed names of the values that were changed,
separated by commas. An empty storageClass counts, because it selects static volumes.
*/}}
{{- define "raftsafe.changed" }}
  {{- $names := list }}
  {{- range $name, $value := index . 1 }}
    {{- $isSet := or $value (and (eq $name "storageClass") (kindIs "string" $value)) }}
    {{- if and $isSet (ne (toString $value) (toString (index (last $) $name))) }}
      {{- $names = append $names (print (first $) $name) }}
    {{- end }}
  {{- end }}
  {{- join ", " $names }}
{{- end }}

{{- /* The names of the pull secrets, separated by commas. */}}
{{- define "raftsafe.pullSecrets" }}
  {{- $names := list }}
  {{- range list (.Values.global | toJson | fromJson).imagePullSecrets .Values.imagePullSecrets }}
    {{- if kindIs "slice" . }}
      {{- range . }}
        {{- $names = append $names (ternary . (dict "name" .) (kindIs "map" .)).name }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- $names | compact | uniq | join "," }}
{{- end }}

{{- /* Takes the root. Fails for values that `safe install` rejects, where the schema cannot or would not say why. */}}
{{- define "raftsafe.check" }}
  {{- if regexMatch "^(default$|kube-)" (include "raftsafe.namespace" .) }}
    {{- fail "raftsafe needs its own namespace: use --namespace raftsafe --create-namespace, or set namespaceOverride" }}
  {{- end }}
  {{- $rules := include "raftsafe.rules" . | fromJson }}
  {{- range regexFindAll "[0-9]+[A-Za-z]*" (.Values.quota | default "") -1 }}
    {{- if gt (float64 (include "raftsafe.amount" .)) $rules.maxLimit }}
      {{- fail (print "the value quota is not valid: " . " is too large") }}
    {{- end }}
  {{- end }}
  {{- with .Values.kms }}{{ include "raftsafe.checkKms" . }}{{ end }}
  {{- include "raftsafe.checkUpgrade" . }}
{{- end }}

{{- /* Takes the value kms. Fails unless the plugin leaves the pod's own volumes alone. */}}
{{- define "raftsafe.checkKms" }}
  {{- $rules := include "raftsafe.rules" . | fromJson }}
  {{- range .volumes }}
    {{- if has .name $rules.reservedVolumes }}{{ fail (print "the value kms is not valid: " $rules.reservedName) }}{{ end }}
  {{- end }}
  {{- range .volumeMounts }}
    {{- $path := regexReplaceAll "/+$" (toString .mountPath) "" }}
    {{- if or (has .name $rules.reservedVolumes) (eq $path $rules.socketDirectory) }}
      {{- fail (print "the value kms is not valid: " $rules.reservedMount) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes the values and the name of the built-in PriorityClass. Not empty if a pod has that class. */}}
{{- define "raftsafe.usesClass" }}
  {{- $values := first . }}
  {{- $builtIn := last . }}
  {{- range $component, $default := dict "node" $builtIn "control" $builtIn "backup" "" }}
    {{- $own := get $values $component | default dict }}
    {{- if eq $builtIn ($own.priorityClassName | default $values.priorityClassName | default $default) }}true{{ end }}
  {{- end }}
{{- end }}

{{- /* Takes the root and the name of a generated template. Its objects, with the values that only the chart has. */}}
{{- define "raftsafe.objects" }}
  {{- $root := first . }}
  {{- $values := $root.Values }}
  {{- $file := last . }}
  {{- /* In one file only, because `helm lint` prints each failure and goes on. */}}
  {{- if eq $file "store" }}{{ include "raftsafe.check" $root }}{{ end }}
  {{- range include (print "raftsafe." $file) $root | splitList "\n---\n" | rest }}
    {{- $object := fromYaml (print . "\n") }}
    {{- with $object.Error }}{{ fail (print "a value broke the YAML of " $file ": " .) }}{{ end }}
    {{- $builtIn := deepCopy ($object.metadata.annotations | default dict) }}
    {{- include "raftsafe.metadata" (list $object $values.commonLabels $values.commonAnnotations) }}
    {{- if hasKey $builtIn "helm.sh/resource-policy" }}{{ include "raftsafe.keep" (list $object $builtIn) }}{{ end }}
    {{- if eq $file "monitoring" }}
      {{- include "raftsafe.metadata" (list $object ($values.monitoring | default dict).labels nil) }}
    {{- end }}
    {{- /* It must not cut off the pods of a parent chart in the same namespace. */}}
    {{- if and (eq $object.metadata.name "deny-all") (not $root.Chart.IsRoot) (eq $object.metadata.namespace $root.Release.Namespace) }}
      {{- $_ := set $object.spec.podSelector "matchLabels" (pick $object.metadata.labels "app.kubernetes.io/name") }}
    {{- end }}
    {{- if eq $object.kind "StatefulSet" "Deployment" "CronJob" }}
      {{- include "raftsafe.workload" (list $root $object) }}
    {{- end }}
    {{- with $values.kms }}{{ include "raftsafe.kms" (list $object .) }}{{ end }}
    {{- if or (ne $object.kind "PriorityClass") (include "raftsafe.usesClass" (list $values $object.metadata.name)) }}
---
{{ toYaml $object }}
    {{- end }}
    {{- if eq $object.kind "CronJob" }}
---
{{ include "raftsafe.bindJob" $object }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /*
Takes an object that holds data or keys, and its built-in annotations. Restores those, so that commonAnnotations cannot
allow its deletion. Argo CD's options share one annotation: the given ones stay, unless they concern deletion.
*/}}
{{- define "raftsafe.keep" }}
  {{- $metadata := (first .).metadata }}
  {{- $builtIn := last . }}
  {{- $argo := "argocd.argoproj.io/sync-options" }}
  {{- $options := list (get $builtIn $argo) }}
  {{- range get $metadata.annotations $argo | nospace | splitList "," | compact }}
    {{- if not (regexMatch "^(Prune|Delete|Force)=" .) }}{{ $options = append $options . }}{{ end }}
  {{- end }}
  {{- $given := omit $metadata.annotations "kustomize.toolkit.fluxcd.io/force" }}
  {{- $_ := set $metadata "annotations" (merge (dict $argo (join "," $options)) $builtIn $given) }}
{{- end }}

{{- /* Takes an object and the value kms. The plugin's container gets those fields, and none of those for the node. */}}
{{- define "raftsafe.kms" }}
  {{- $object := first . }}
  {{- $plugin := last . }}
  {{- $forNodes := eq $object.metadata.name "safe-node" }}
  {{- if eq $object.kind "StatefulSet" }}
    {{- $rules := include "raftsafe.rules" . | fromJson }}
    {{- $pod := $object.spec.template.spec }}
    {{- include "raftsafe.merge" (list $pod (pick $plugin "volumes")) }}
    {{- range $container := $pod.initContainers }}
      {{- if eq $container.name "kms" }}
        {{- include "raftsafe.merge" (list $container (pick $plugin "volumeMounts")) }}
        {{- range $key, $value := omit $plugin "volumeMounts" }}
          {{- if and $value (not (has $key $rules.outsideContainer)) }}{{ $_ := set $container $key $value }}{{ end }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- else if and $forNodes (eq $object.kind "ServiceAccount") }}
    {{- include "raftsafe.metadata" (list $object nil $plugin.serviceAccountAnnotations) }}
  {{- else if and $forNodes (eq $object.kind "NetworkPolicy") }}
    {{- include "raftsafe.kmsEgress" (list $object.spec $plugin) }}
  {{- end }}
{{- end }}

{{- /* Takes the spec of the nodes' NetworkPolicy and the value kms, and allows what the plugin connects to. */}}
{{- define "raftsafe.kmsEgress" }}
  {{- $spec := first . }}
  {{- $plugin := last . }}
  {{- $ports := list }}
  {{- range $plugin.egressPorts }}{{ $ports = append $ports (dict "port" (int .) "protocol" "TCP") }}{{ end }}
  {{- with $ports }}{{ $_ := set $spec "egress" (append $spec.egress (dict "ports" .)) }}{{ end }}
  {{- range $plugin.credentialEndpoints }}
    {{- $address := regexReplaceAll ":[0-9]+$" . "" | trimAll "[]" }}
    {{- $peer := dict "ipBlock" (dict "cidr" (print $address (ternary "/128" "/32" (hasPrefix "[" .)))) }}
    {{- $port := dict "port" (splitList ":" . | last | int) "protocol" "TCP" }}
    {{- $_ := set $spec "egress" (append $spec.egress (dict "to" (list $peer) "ports" (list $port))) }}
  {{- end }}
{{- end }}

{{- /* Takes an object, labels and annotations, and adds those to it. */}}
{{- define "raftsafe.metadata" }}
  {{- $metadata := (first .).metadata }}
  {{- $reserved := pick $metadata.labels "app.kubernetes.io/name" "app.kubernetes.io/component" "app.kubernetes.io/part-of" }}
  {{- include "raftsafe.merge" (list $metadata (dict "labels" (index . 1) "annotations" (index . 2))) }}
  {{- range list $metadata.labels $metadata.annotations }}{{ include "raftsafe.stringify" . }}{{ end }}
  {{- range $key, $value := $reserved }}
    {{- if ne $value (get $metadata.labels $key) }}
      {{- fail (print "the label " $key " cannot be changed, because raftsafe's selectors use it") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Merges the second map into the first. Lists are appended to, and null removes a string. */}}
{{- define "raftsafe.merge" }}
  {{- $target := first . }}
  {{- range $key, $value := last . }}
    {{- if kindIs "map" $value }}
      {{- $inner := get $target $key | default dict }}
      {{- include "raftsafe.merge" (list $inner $value) }}
      {{- with $inner }}{{ $_ := set $target $key . }}{{ end }}
    {{- else if kindIs "slice" $value }}
      {{- with concat (get $target $key | default list) $value }}{{ $_ := set $target $key . }}{{ end }}
    {{- else if not (kindIs "invalid" $value) }}
      {{- $_ := set $target $key $value }}
    {{- else if kindIs "string" (get $target $key) }}
      {{- $_ := unset $target $key }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes the root and a workload, and applies the values for all pods and then those of its component. */}}
{{- define "raftsafe.workload" }}
  {{- $root := first . }}
  {{- $values := $root.Values }}
  {{- $object := last . }}
  {{- $component := get $object.metadata.labels "app.kubernetes.io/component" }}
  {{- $own := get $values $component | default dict }}
  {{- $template := dig "jobTemplate" "spec" "template" $object.spec.template $object.spec }}
  {{- $pod := $template.spec }}
  {{- $memoryVolumes := dig "annotations" "backup.velero.io/backup-volumes-excludes" "" $template.metadata }}

  {{- include "raftsafe.metadata" (list $object $own.labels $own.annotations) }}
  {{- include "raftsafe.metadata" (list $template $values.commonLabels nil) }}
  {{- range $given := list $values $own }}
    {{- include "raftsafe.metadata" (list $template $given.podLabels $given.podAnnotations) }}
    {{- range list "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if get $given . }}{{ include "raftsafe.merge" (list $pod (pick $given .)) }}{{ end }}
    {{- end }}
  {{- end }}
  {{- with $memoryVolumes }}{{ include "raftsafe.keepOutOfBackups" (list $template.metadata.annotations .) }}{{ end }}
  {{- include "raftsafe.stringify" $pod.nodeSelector }}
  {{- /* Not both: node selector terms are alternatives, so two lists would allow more nodes than either. */}}
  {{- include "raftsafe.merge" (list $pod (dict "affinity" ($own.affinity | default $values.affinity))) }}
  {{- with $own.topologySpreadConstraints }}{{ $_ := set $pod "topologySpreadConstraints" . }}{{ end }}

  {{- $pullPolicy := ($values.image | default dict).pullPolicy }}
  {{- $pullSecrets := include "raftsafe.pullSecrets" $root }}
  {{- range splitList "," $pullSecrets | compact }}
    {{- include "raftsafe.merge" (list $pod (dict "imagePullSecrets" (list (dict "name" .)))) }}
  {{- end }}
  {{- $env := list }}
  {{- if eq $component "control" }}
    {{- range $name, $value := dict "SAFE_SIDECAR_PULL_POLICY" $pullPolicy "SAFE_SIDECAR_PULL_SECRETS" $pullSecrets }}
      {{- if $value }}{{ $env = append $env (dict "name" $name "value" $value) }}{{ end }}
    {{- end }}
  {{- end }}

  {{- range $container := concat ($pod.initContainers | default list) $pod.containers }}
    {{- with $pullPolicy }}{{ $_ := set $container "imagePullPolicy" . }}{{ end }}
    {{- if ne $container.name "kms" }}
      {{- include "raftsafe.merge" (list $container (dict "resources" $own.resources "volumeMounts" $own.extraVolumeMounts)) }}
      {{- include "raftsafe.fit" (list $container.resources ($own.resources | default dict)) }}
      {{- range concat $env ($own.extraEnv | default list) }}
        {{- include "raftsafe.variable" (list $container .) }}
      {{- end }}
    {{- end }}
  {{- end }}
  {{- include "raftsafe.merge" (list $pod (dict "containers" $own.extraContainers "volumes" $own.extraVolumes)) }}
  {{- with $own.extraInitContainers }}
    {{- $_ := set $pod "initContainers" (concat . ($pod.initContainers | default list)) }}
  {{- end }}
{{- end }}

{{- /* Takes a pod's annotations and comma-separated volumes, and opts those out in both of Velero's lists. */}}
{{- define "raftsafe.keepOutOfBackups" }}
  {{- $annotations := first . }}
  {{- $included := "backup.velero.io/backup-volumes" }}
  {{- $excluded := "backup.velero.io/backup-volumes-excludes" }}
  {{- range $volume := splitList "," (last .) }}
    {{- $_ := set $annotations $excluded (append (splitList "," (get $annotations $excluded)) $volume | compact | uniq | join ",") }}
    {{- with get $annotations $included }}{{ $_ := set $annotations $included (without (splitList "," .) $volume | join ",") }}{{ end }}
  {{- end }}
{{- end }}

{{- /* Takes merged resources and the given ones. If a request is above its limit, the one that is a default gives way. */}}
{{- define "raftsafe.fit" }}
  {{- $merged := first . }}
  {{- $given := last . }}
  {{- range $name, $limit := $merged.limits }}
    {{- $request := get $merged.requests $name }}
    {{- if gt (float64 (include "raftsafe.amount" $request)) (float64 (include "raftsafe.amount" $limit)) }}
      {{- if not (get ($given.requests | default dict) $name) }}
        {{- $_ := set $merged.requests $name $limit }}
      {{- else if not (get ($given.limits | default dict) $name) }}
        {{- $_ := set $merged.limits $name $request }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Takes a Kubernetes quantity. Its number. */}}
{{- define "raftsafe.amount" }}
  {{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
  {{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
  {{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) }}
{{- end }}

{{- /* Takes a container and a variable. It replaces one of that name, since server-side apply rejects duplicates. */}}
{{- define "raftsafe.variable" }}
  {{- $new := last . }}
  {{- $env := list }}
  {{- range (first .).env }}
    {{- $env = append $env (ternary $new . (eq .name $new.name)) }}
  {{- end }}
  {{- $_ := set (first .) "env" (append $env $new | uniq) }}
{{- end }}

{{- /*
Takes the backup CronJob. A Job that only mounts its PVC, on a node where the backups can run. With a StorageClass that
waits for the first consumer, the PVC would be Pending until the first backup, and `helm --wait`, Argo CD and Flux with it.
A Job cannot be changed, so its name follows its content.
*/}}
{{- define "raftsafe.bindJob" }}
  {{- $template := deepCopy .spec.jobTemplate.spec.template }}
  {{- $container := pick (first $template.spec.containers) "image" "imagePullPolicy" "securityContext" "resources" }}
  {{- $volume := first $template.spec.volumes }}
  {{- $mounts := list (dict "name" $volume.name "mountPath" "/backups") }}
  {{- $container = merge $container (dict "name" "bind" "command" (list "safe" "--version") "volumeMounts" $mounts) }}
  {{- $pod := omit $template.spec "initContainers" "containers" "volumes" }}
  {{- $_ := set $template "spec" (merge $pod (dict "containers" (list $container) "volumes" (list $volume))) }}
  {{- $metadata := deepCopy .metadata }}
  {{- $_ := set $metadata "name" (print "safe-bind-backup-" (toJson $template | sha256sum | trunc 8)) }}
  {{- toYaml (dict "apiVersion" "batch/v1" "kind" "Job" "metadata" $metadata "spec" (dict "template" $template)) }}
{{- end }}
