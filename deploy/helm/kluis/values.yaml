# The chart's values and their defaults. ../../docs/kubernetes.md explains how to install and operate the chart.
# The chart contains no Secret: ../prepare creates them, so that Helm can neither replace nor delete them.

# The image that deploy/image builds. Push it to your registry, and set the tag to its version: a pod is restarted
# for a new image only if the repository or the tag changes.
image:
  repository: kluis
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: [] # Names of Secrets.

# The name and the geography cannot be changed after the installation.
cluster:
  name: kluis
  geography: europe
  subscription: 00000000-0000-4000-8000-000000000001

# One region, or two paired regions and a witness: see ../two-regions.yaml. Each region and the witness may have its own
# nodeSelector and storageClass. The chart cannot change regions, node counts or the witness after the installation.
regions:
  - name: west
    nodes: 3
witness:
  enabled: false

# The nodes serve login.DOMAIN, management.DOMAIN, graph.DOMAIN and *.vault.DOMAIN.
https:
  enabled: true
  domain: kluis.internal
  port: 443
  # A Secret of the type kubernetes.io/tls for those names. By default, ../prepare issues one from the cluster's CA.
  existingSecret: ""

# The Service for clients. It leads to the ready nodes, except for the witness.
service:
  type: ClusterIP
  annotations: {}
  # Local preserves the client's address with the types NodePort and LoadBalancer.
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: []
  # More names of the Service for the nodes' certificates, such as the name of a load balancer.
  extraHosts: []

# The entries of the configuration key trusted_proxies, such as "10.2.0.0/24 proxy-protocol".
trustedProxies: []

# The permissions of the static token in operator.token. An empty text disables that token.
operatorRights: "*"

# More configuration keys for the sections [cluster] and [this], such as {log_level: debug}. The keys of "servers" go
# into [this] on all nodes except the witness. "sections" is text that is appended, such as a [principal] section.
config:
  cluster: {}
  this: {}
  servers: {}
  sections: ""

# The data volume of each node. An empty storageClass means the default class. Kubernetes rejects a change of
# either value after the installation.
storage:
  size: 10Gi
  storageClass: ""

# A CronJob that writes a backup of every vault, and the recovery file, to a volume.
backups:
  enabled: false
  schedule: "0 2 * * *"
  timeZone: Etc/UTC
  keep: 14 # The number of files to keep for each vault.
  size: 10Gi
  storageClass: ""
  existingClaim: "" # A volume claim to use instead of a new one.

# A pod without the seal that archives the cluster continuously. It needs the Secret RELEASE-archive, which you create,
# and exactly one destination: rclone or existingClaim.
archive:
  enabled: false
  rclone: "" # REMOTE:PATH, with a remote from rclone.conf in that Secret.
  existingClaim: "" # A volume claim for storage that outlives the Kubernetes cluster.
  keep: "" # How far back a restore can go, such as 30d. An empty text keeps everything.
  # The default is image.repository, with "-archiver" appended if rclone is set. The tag is image.tag.
  imageRepository: ""
  # The temporary files need the size of one cluster backup plus 2 GiB.
  resources:
    requests: {cpu: 50m, memory: 128Mi, ephemeral-storage: 3Gi}
    limits: {memory: 1Gi}

metrics:
  # Needs the Prometheus Operator. Without it, scrape port 7402 of each pod.
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}

# The Job that restarts outdated nodes one at a time stops after this time.
rollout:
  timeoutSeconds: 900

# "required" gives each node a machine of its own. Use "preferred" only for trials.
antiAffinity: required

resources:
  requests: {cpu: 500m, memory: 512Mi}

# These three apply to the nodes, the Jobs and the archiver.
nodeSelector: {}
tolerations: []
priorityClassName: ""

# These two apply to the nodes' pods.
podAnnotations: {}
podLabels: {}

# More volumes for all nodes except the witness, for example for backup_dir or geography_key_file.
extraVolumes: []
extraVolumeMounts: []
