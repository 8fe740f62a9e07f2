{{- $name := .Release.Name -}}
{{- $nodes := (include "kluis.nodes" . | fromJson).nodes -}}
# Every node votes in every Raft group, so one budget covers all sites. A budget for each site would allow a majority
# of the nodes to be evicted together.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "kluis.metadata" (list . "") | nindent 2 }}
spec:
  minAvailable: {{ sub (len $nodes) 1 }}
  selector:
    matchLabels:
      {{- include "kluis.nodeLabels" . | nindent 6 }}
{{- range $site := (include "kluis.sites" . | fromJson).sites }}
{{- $https := and $.Values.https.enabled (not $site.witness) }}
{{- $role := ternary "witness" "server" $site.witness }}
{{- $inputs := list ($.Files.Get "scripts/start") ($.Files.Get "scripts/configure") }}
{{- range $nodes }}
  {{- if eq .site $site.name }}{{ $inputs = append $inputs (include "kluis.conf" (list $ .)) }}{{ end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "kluis.metadata" (list $ (print "-" $site.name)) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $site.nodes }}
  podManagementPolicy: Parallel
  # The Job in rollout.yaml restarts the pods. Kubernetes' own rolling update ignores the disruption budget, and would
  # restart a node of each site at the same time.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "kluis.nodeLabels" $ | nindent 6 }}
      kluis/site: {{ quote $site.name }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $site.storageClass | default $.Values.storage.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $.Values.storage.size }}}
  template:
    metadata:
      labels:
        {{- include "kluis.nodeLabels" $ | nindent 8 }}
        kluis/site: {{ quote $site.name }}
        kluis/role: {{ $role }}
        {{- with $.Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kluis/configuration: {{ toJson $inputs | sha256sum | quote }}
        kubectl.kubernetes.io/default-container: kluisd
        {{- with $.Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "kluis.pod" (list $ $site) | nindent 6 }}
      serviceAccountName: {{ $name }}-node
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 90
      affinity:
        podAntiAffinity:
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "kluis.nodeLabels" $ | fromYaml)) }}
          {{- if eq $.Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "kluis.nodeLabels" $ | nindent 14 }}
      {{- range $script := list "initialise" "start" }}
      {{ eq $script "start" | ternary "containers" "initContainers" }}:
        - name: {{ eq $script "start" | ternary "kluisd" $script }}
          {{- include "kluis.container" $ | nindent 10 }}
          command: [/bin/bash, /etc/kluis/scripts/{{ $script }}]
          env:
            - name: NODE
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: MALLOC_ARENA_MAX # kluisd would count the host's CPUs, whatever the limit.
              valueFrom:
                resourceFieldRef: {resource: limits.cpu, divisor: "1"}
            - {name: KLUIS_ENDPOINT, value: "localhost:7400"}
            - {name: KLUIS_CA_FILE, value: /etc/kluis/tls/ca.crt}
          resources: {{ toJson $.Values.resources }}
          {{- if eq $script "start" }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: metrics, containerPort: 7402}
            {{- if $https }}
            - {name: https, containerPort: {{ $.Values.https.port }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 1800 # A node may be on hold for an hour: see scripts/start.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          # An election makes all nodes unready for a few seconds, which must not empty the Service.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 4
          # The node keeps serving until the Service has stopped sending it new connections.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kluis}
            - {name: run, mountPath: /run/kluis}
            - {name: scripts, mountPath: /etc/kluis/scripts, readOnly: true}
            - {name: config, mountPath: /etc/kluis/config, readOnly: true}
            - {name: tls, mountPath: /etc/kluis/tls, readOnly: true}
            - {name: digests, mountPath: /etc/kluis/digests, readOnly: true}
            {{- if eq $script "initialise" }}
            - {name: api, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
            {{- end }}
            {{- if $https }}
            - {name: https, mountPath: /etc/kluis/https, readOnly: true}
            {{- end }}
            {{- if not $site.witness }}
            - {name: seal, mountPath: /etc/kluis/seal, readOnly: true}
            {{- with $.Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- end }}
      {{- end }}
      volumes:
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: scripts, configMap: {name: {{ $name }}-scripts}}
        - {name: config, configMap: {name: {{ $name }}-config}}
        - {name: tls, secret: {{ include "kluis.requiredSecret" (list $ (print $name "-tls-" $site.name)) }}}
        - {name: digests, secret: {{ include "kluis.requiredSecret" (list $ (print $name "-digests")) }}}
        # Only the init container gets a token for the Kubernetes API.
        - name: api
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 600}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI:
                  items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
        {{- if $https }}
        - name: https
          secret: {{ include "kluis.requiredSecret" (list $ ($.Values.https.existingSecret | default (print $name "-https"))) }}
        {{- end }}
        {{- if not $site.witness }}
        - name: seal
          {{- if hasKey ($.Values.config.servers | default dict) "seal_file" }}
          # A cluster with another kind of seal, such as shares, has no such Secret.
          secret: {secretName: {{ $name }}-seal, defaultMode: 0440, optional: true}
          {{- else }}
          secret: {{ include "kluis.requiredSecret" (list $ (print $name "-seal")) }}
          {{- end }}
        {{- with $.Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- end }}
{{- end }}
