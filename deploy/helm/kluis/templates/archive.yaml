{{- $name := .Release.Name -}}
{{- with .Values.archive }}
{{- if .enabled }}
{{- if eq (empty .rclone) (empty .existingClaim) }}
  {{- fail "archive: the archiver needs exactly one destination; set either archive.rclone or archive.existingClaim" }}
{{- end }}
{{- $repository := .imageRepository | default (print $.Values.image.repository (ternary "" "-archiver" (empty .rclone))) }}
{{- $image := merge (dict "repository" $repository) $.Values.image }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "kluis.metadata" (list $ "-archive") | nindent 2 }}
spec:
  replicas: 1
  # A second pod could not attach the volume while the first one runs.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "kluis.instance" $ | nindent 6 }}
      app.kubernetes.io/component: archive
  template:
    metadata:
      labels:
        {{- include "kluis.instance" $ | nindent 8 }}
        app.kubernetes.io/component: archive
    spec:
      {{- include "kluis.pod" (list $ dict) | nindent 6 }}
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "kluis.nodeLabels" $ | nindent 20 }}
      containers:
        - name: archive
          {{- include "kluis.container" (dict "Values" (dict "image" $image)) | nindent 10 }}
          command: [kluis, archive, run]
          args:
            - --to
            - {{ ternary "/archive" (print "rclone:" .rclone) (empty .rclone) | quote }}
            {{- with .keep }}
            - --keep
            - {{ quote . }}
            {{- end }}
          env:
            - {name: KLUIS_ENDPOINT, value: "{{ $name }}.{{ $.Release.Namespace }}.svc:7400"}
            - {name: KLUIS_CA_FILE, value: /etc/kluis/ca.crt}
            - name: KLUIS_CLIENT_ID
              valueFrom:
                secretKeyRef: {name: {{ $name }}-archive, key: client-id}
            - name: KLUIS_CLIENT_SECRET
              valueFrom:
                secretKeyRef: {name: {{ $name }}-archive, key: client-secret}
            {{- if .rclone }}
            - {name: RCLONE_CONFIG, value: /etc/rclone/rclone.conf}
            - {name: RCLONE_CACHE_DIR, value: /var/tmp/rclone}
            {{- end }}
            - {name: TMPDIR, value: /var/tmp}
          resources: {{ toJson (.resources | default dict) }}
          volumeMounts:
            - {name: ca, mountPath: /etc/kluis, readOnly: true}
            - {name: tmp, mountPath: /var/tmp}
            {{- if .rclone }}
            - {name: rclone, mountPath: /etc/rclone, readOnly: true}
            {{- else }}
            - {name: archive, mountPath: /archive}
            {{- end }}
      volumes:
        - {name: ca, configMap: {name: {{ $name }}-ca}}
        - {name: tmp, emptyDir: {}}
        {{- if .rclone }}
        - name: rclone
          secret: {secretName: {{ $name }}-archive, defaultMode: 0440, items: [{key: rclone.conf, path: rclone.conf}]}
        {{- else }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote .existingClaim }}}}
        {{- end }}
{{- end }}
{{- end }}
