{{/* Returns the regions and the witness as JSON, under the key "sites". Each site is one StatefulSet. */}}
{{- define "kluis.sites" -}}
{{- $sites := list -}}
{{- range .Values.regions -}}
  {{- $sites = append $sites (merge (dict "witness" false) (deepCopy .)) -}}
{{- end -}}
{{- if .Values.witness.enabled -}}
  {{- $sites = append $sites (merge (dict "name" "witness" "nodes" 1 "witness" true) (deepCopy .Values.witness)) -}}
{{- end -}}
{{- dict "sites" $sites | toJson -}}
{{- end -}}

{{/* Returns all nodes as JSON, under the key "nodes". A node has the name of its pod. */}}
{{- define "kluis.nodes" -}}
{{- $nodes := list -}}
{{- range $site := (include "kluis.sites" . | fromJson).sites -}}
  {{- range until (int $site.nodes) -}}
    {{- $name := printf "%s-%s-%d" $.Release.Name $site.name . -}}
    {{- $host := printf "%s.%s-nodes.%s.svc" $name $.Release.Name $.Release.Namespace -}}
    {{- $id := add1 (len $nodes) -}}
    {{- $nodes = append $nodes (dict "name" $name "id" $id "site" $site.name "witness" $site.witness "host" $host) -}}
  {{- end -}}
{{- end -}}
{{- dict "nodes" $nodes | toJson -}}
{{- end -}}

{{/* Returns the settings that are fixed when the cluster is created. */}}
{{- define "kluis.layout" -}}
cluster {{ .Values.cluster.name }} in {{ .Values.cluster.geography }}
{{- range (include "kluis.sites" . | fromJson).sites }}, {{ .name }}={{ .nodes }}{{ end }}
{{- end -}}

{{- define "kluis.instance" -}}
app.kubernetes.io/name: kluis
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Returns the labels that select the nodes' pods, but not those of the Jobs. */}}
{{- define "kluis.nodeLabels" -}}
{{ include "kluis.instance" . }}
app.kubernetes.io/component: node
{{- end -}}

{{/* Returns the name, namespace and labels of an object. The arguments are the context and the name's suffix. */}}
{{- define "kluis.metadata" -}}
{{- $ := first . -}}
name: {{ print $.Release.Name (last .) | quote }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "kluis.instance" $ | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ $.Chart.Name }}-{{ $.Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Returns the fields that all pods share. The arguments are the context and a site, which is empty for a Job. */}}
{{- define "kluis.pod" -}}
{{- $ := first . -}}
{{- $site := last . -}}
enableServiceLinks: false
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with merge (dict) ($site.nodeSelector | default dict) ($.Values.nodeSelector | default dict) }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with $.Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with $.Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # The default policy would make the data files accessible to the group at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
  {{- if and $site (not $site.witness) $.Values.https.enabled (lt (int $.Values.https.port) 1024) }}
  sysctls:
    - {name: net.ipv4.ip_unprivileged_port_start, value: {{ quote $.Values.https.port }}}
  {{- end }}
{{- end -}}

{{/* Returns the fields that all containers share. */}}
{{- define "kluis.container" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/*
Returns the volume source for a Secret that the nodes need. The arguments are the context and the name. An upgrade is
refused without that Secret: running pods keep the files of a deleted one, so they cannot report that it is gone.
*/}}
{{- define "kluis.requiredSecret" -}}
{{- $ := first . -}}
{{- $name := last . -}}
{{- $installed := lookup "v1" "ConfigMap" $.Release.Namespace (print $.Release.Name "-config") -}}
{{- if and $installed (not (lookup "v1" "Secret" $.Release.Namespace $name)) -}}
  {{- fail (printf "the Secret %s does not exist, so a restarted node could not start; keep the pods running, and create it, for example with deploy/helm/prepare" $name) -}}
{{- end -}}
{secretName: {{ quote $name }}, defaultMode: 0440}
{{- end -}}

{{/* Rejects values that the schema cannot check, because they depend on each other or on the installed release. */}}
{{- define "kluis.validate" -}}
{{- $first := first .Values.regions -}}
{{- $last := last .Values.regions -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,28}[a-z0-9])?$" .Release.Name) -}}
  {{- fail "the release name is part of DNS names: use at most 30 letters, digits and dashes, and begin with a letter" -}}
{{- end -}}
{{- if has "witness" (list $first.name $last.name) -}}
  {{- fail "regions: the name witness is reserved; choose another name" -}}
{{- end -}}
{{- if eq (len .Values.regions) 1 -}}
  {{- if not (has (int $first.nodes) (list 3 5 7)) -}}
    {{- fail "regions[0].nodes: a single region needs 3, 5 or 7 nodes, so that a majority remains when a node restarts" -}}
  {{- else if .Values.witness.enabled -}}
    {{- fail "witness.enabled: a witness only decides between two regions; add a second region or disable the witness" -}}
  {{- end -}}
{{- else if eq $first.name $last.name -}}
  {{- fail "regions: both regions have the same name; rename one" -}}
{{- else if not .Values.witness.enabled -}}
  {{- fail "regions: without a witness, the loss of one region can stop the other; set witness.enabled to true" -}}
{{- else if ne (int $first.nodes) (int $last.nodes) -}}
  {{- fail "regions: the loss of the larger region would stop the other; give both the same number of nodes" -}}
{{- end -}}
{{- if and .Values.https.enabled (has (int .Values.https.port) (list 7400 7401 7402)) -}}
  {{- fail "https.port: the nodes use the ports 7400 to 7402 for other purposes; choose another port" -}}
{{- end -}}
{{- $layout := include "kluis.layout" . -}}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-config") | dig "data" "layout" $layout -}}
{{- if ne $installed $layout -}}
  {{- fail (printf "the layout cannot change from '%s' to '%s'; restore the values cluster, regions and witness" $installed $layout) -}}
{{- end -}}
{{- end -}}
