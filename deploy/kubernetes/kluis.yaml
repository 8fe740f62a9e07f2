# A cluster with two nodes in each of two zones and a witness in a third. ../docs/kubernetes.md has the steps.
# Set the image and the three zones. The file is one List, so that the sites can share YAML anchors.
apiVersion: v1
kind: List
items:
  # Gives each node a DNS name even before it is ready, because nodes must reach each other to become ready.
  - apiVersion: v1
    kind: Service
    metadata: {name: kluis-nodes}
    spec:
      clusterIP: None
      publishNotReadyAddresses: true
      selector: {app: kluis}
      ports:
        - {name: client, port: 7400}
        - {name: peer, port: 7401}
        - {name: metrics, port: 7402}

  # The endpoint for clients.
  - apiVersion: v1
    kind: Service
    metadata: {name: kluis}
    spec:
      selector: {app: kluis, role: server}
      ports:
        - {name: client, port: 7400}

  - apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: {name: kluis}
    spec:
      minAvailable: 4
      selector:
        matchLabels: {app: kluis}

  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: kluis-west}
    spec:
      <<: &set
        serviceName: kluis-nodes
        podManagementPolicy: Parallel
        # Automatic rolling updates of the three StatefulSets would take three of the five nodes down at once.
        updateStrategy: {type: OnDelete}
        volumeClaimTemplates:
          - metadata: {name: data}
            spec:
              accessModes: [ReadWriteOnce]
              resources:
                requests: {storage: 10Gi}
      replicas: 2
      selector:
        matchLabels: &west {app: kluis, site: west, role: server}
      template:
        metadata: {labels: *west}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-a}
          volumes:
            - {name: config, secret: {secretName: kluis-west, defaultMode: 0440}}
            - &run {name: run, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
          <<: &pod
            automountServiceAccountToken: false
            enableServiceLinks: false
            terminationGracePeriodSeconds: 90 # time to finish calls and hand over leadership
            securityContext:
              runAsNonRoot: true
              runAsUser: 10001
              runAsGroup: 10001
              fsGroup: 10001
              fsGroupChangePolicy: OnRootMismatch # otherwise each start makes the files group-accessible
              seccompProfile: {type: RuntimeDefault}
            topologySpreadConstraints:
              - topologyKey: kubernetes.io/hostname
                maxSkew: 1
                whenUnsatisfiable: ScheduleAnyway
                labelSelector:
                  matchLabels: {app: kluis}
            containers:
              - name: kluisd
                image: kluis
                imagePullPolicy: IfNotPresent
                command:
                  - /bin/sh
                  - -ec
                  - |
                    # Copy the seal: files of a Secret belong to root and a group, but only the node may read it.
                    [ ! -e /etc/kluis/seal ] || install -m 0400 /etc/kluis/seal /run/kluis/seal
                    # Treat an empty volume as a lost disk, unless the whole cluster is new.
                    if [ ! -e /var/lib/kluis/data/identity ]; then
                      if [ "$NEW_CLUSTER" = yes ]; then how=--init; else how=--join; fi
                      kluisd $how --config "/etc/kluis/$NODE.conf"
                    fi
                    exec kluisd --config "/etc/kluis/$NODE.conf"
                env:
                  - name: NODE
                    valueFrom:
                      fieldRef: {fieldPath: metadata.name}
                  - name: NEW_CLUSTER
                    valueFrom:
                      configMapKeyRef: {name: kluis-new, key: new, optional: true}
                  - name: MALLOC_ARENA_MAX # kluisd would count the host's CPUs, whatever the limit.
                    valueFrom:
                      resourceFieldRef: {resource: limits.cpu, divisor: "1"}
                  - {name: KLUIS_ENDPOINT, value: "localhost:7400"}
                  - {name: KLUIS_CA_FILE, value: /etc/kluis/ca.crt}
                ports:
                  - {name: client, containerPort: 7400}
                  - {name: peer, containerPort: 7401}
                  - {name: metrics, containerPort: 7402}
                startupProbe:
                  httpGet: {path: /livez, port: metrics}
                  periodSeconds: 2
                  failureThreshold: 300
                livenessProbe:
                  httpGet: {path: /livez, port: metrics}
                  timeoutSeconds: 5
                  failureThreshold: 6
                readinessProbe:
                  httpGet: {path: /readyz, port: metrics}
                  periodSeconds: 5
                  timeoutSeconds: 5
                resources:
                  requests: {cpu: 500m, memory: 512Mi}
                securityContext:
                  allowPrivilegeEscalation: false
                  readOnlyRootFilesystem: true
                  capabilities: {drop: [ALL]}
                volumeMounts:
                  - {name: config, mountPath: /etc/kluis, readOnly: true}
                  - {name: run, mountPath: /run/kluis}
                  - {name: data, mountPath: /var/lib/kluis}

  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: kluis-east}
    spec:
      <<: *set
      replicas: 2
      selector:
        matchLabels: &east {app: kluis, site: east, role: server}
      template:
        metadata: {labels: *east}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-b}
          volumes:
            - {name: config, secret: {secretName: kluis-east, defaultMode: 0440}}
            - *run
          <<: *pod

  - apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: kluis-witness}
    spec:
      <<: *set
      replicas: 1
      selector:
        matchLabels: &witness {app: kluis, site: witness, role: witness}
      template:
        metadata: {labels: *witness}
        spec:
          nodeSelector: {topology.kubernetes.io/zone: zone-c}
          volumes:
            - {name: config, secret: {secretName: kluis-witness, defaultMode: 0440}}
            - *run
          <<: *pod
