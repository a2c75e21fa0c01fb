# Values that Bitnami's chart of etcd also has keep their names. Unknown ones are refused.

image:
  # No image is published: push that of the packages to a registry of your own.
  registry: ""
  repository: mainstay
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The name of the objects and of the clients' Service; by default made from that of the release.
fullnameOverride: ""

# 3 or 5; 1 to try it out; 0 pauses the cluster and keeps its volumes.
replicaCount: 3

# Memory follows the number of versions: 1 GiB holds about 1.7 million. The quota follows the volume.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}

persistence:
  size: 20Gi
  storageClass: ""

# Further options of `mainstay serve`, as in its configuration file: {profile: wan}.
# Options that name a file need extraVolumes.
config: {}
extraEnvVars: []
extraVolumes: []
extraVolumeMounts: []

auth:
  # TLS. A Secret has tls.crt, tls.key and ca.crt, as those of cert-manager do. The certificate
  # needs the usages serverAuth and clientAuth, and these names:
  #   NAME, NAME.NAMESPACE.svc, *.NAME-nodes.NAMESPACE.svc
  # Nodes load a renewed one by themselves.
  client:
    secureTransport: false
    existingSecret: ""
    # Whether clients must present a certificate.
    enableAuthentication: false
  peer:
    secureTransport: false
    existingSecret: ""
  # Users, which the nodes require from their first request. After each installation and upgrade, a
  # Job adds what is missing. It changes no password and removes nothing.
  rbac:
    create: false
    # Either the password, or a Secret whose key `root-user` is root:PASSWORD.
    rootPassword: ""
    existingSecret: ""
    # Each user gets a role of its name. Without existingSecret, it logs in by certificate.
    #   - name: apisix
    #     existingSecret: apisix-store   # with the key `password`
    #     permissions: [{prefix: /apisix, access: readwrite}]   # all keys: prefix: "", force: true
    users: []

# Restores the cluster from its archive: docs/runbook/restored-cluster.md#on-kubernetes.
restore:
  # Stops all nodes and runs `mainstay restore` on the first one's volume. Switch it off again to start them.
  enabled: false
  # Further options of that command, such as [--time, "2026-12-19T17:30:00Z"]. Empty it with the switch.
  args: []

archive:
  # s3://BUCKET/PATH, gs://... or az://...; or a directory of extraVolumes that all nodes share.
  url: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID.
  credentialsSecret: ""
  # A Secret whose key `archive.keys` was made by `mainstay backup key new`.
  keySecret: ""

# One of two sites, which share archive.url; each is a release of its own.
site:
  name: ""
  # Whether a new cluster becomes the standby. It stays as it is when the sites swap.
  standby: false
  # The client URLs of the witness, and a Secret whose key `user` is NAME:PASSWORD there.
  witness: []
  witnessSecret: ""
  # off, observe or on.
  failover: observe

metrics:
  # For the Prometheus operator; the labels are those that it selects by.
  podMonitor: {enabled: false, additionalLabels: {}}
  prometheusRule: {enabled: false, additionalLabels: {}}
  # A ConfigMap for the sidecar of Grafana.
  dashboard: {enabled: false, additionalLabels: {grafana_dashboard: "1"}}

pdb:
  create: true

admissionPolicy:
  # Whether the API server guards the quorum of this release. That needs rights beyond the namespace.
  # true, false, or auto: only where the chart cannot see the cluster, as with `helm template`.
  create: auto

networkPolicy:
  enabled: true
  # Clients and Prometheus are admitted from the release's namespace, and from these peers:
  #   - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  extraFrom: []

# hard: one node on a machine. soft: also several, for clusters with few machines.
podAntiAffinityPreset: hard
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# An existing ServiceAccount, for the credentials of a cloud.
serviceAccountName: ""
# Set the ids to null where the platform assigns them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
