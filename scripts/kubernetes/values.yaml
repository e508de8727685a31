# docs/operate/kubernetes.md shows how to use these values, and values.schema.json checks them.
# The comment above a value is also its row in docs/reference/chart-values.md.

# Required: an image that you have built from `scripts/container/Dockerfile`, such as `registry.example.com/kraft:TAG`.
image: ""

# The number of nodes: 1, or 3 and more. Change it with `helm upgrade`, because `kubectl scale` does not drain.
replicas: 3

# Give each node its zone as `broker.rack`, so that the replicas of a partition are in different zones.
zones: false

# Require an even spread of the pods over zones. A pod whose volume is in the wrong zone then stays Pending.
requireZoneSpread: false

storage:
  # The size of each node's volume. An upgrade alone can't change it: see docs/operate/kubernetes.md#volumes.
  size: 20Gi
  # The storage class of the volumes, if it is not the default class. An upgrade alone can't change it either.
  className: ""
  # With 10, a topic that fills the last tenth of the volumes is refused while the others continue
  # (`log.dir.shared.percent`). 0 leaves that off.
  sharedPercent: 0

# Settings of all nodes, such as `num.partitions: 6`. They are stored in a ConfigMap.
# See docs/reference/configuration.md.
settings: {}
# The name of a Secret with more settings as variables, such as `KAFKA_SCHEMA_REGISTRY_URL`.
settingsSecret: ""

store:
  # Object storage for tiered topics, as `s3://BUCKET/PREFIX?region=NAME`. See docs/operate/tiered-storage.md.
  url: ""
  # The name of a Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
  secret: ""

backup:
  # Turns on a nightly backup to `s3://BUCKET/PREFIX?region=NAME`.
  url: ""
  # The name of a Secret with the keys for `backup.url`, if it is not `store.secret`.
  secret: ""
  # Turns on a nightly backup to a PersistentVolumeClaim that you have created. Set either this or `backup.url`.
  claim: ""
  # When the backup runs, as a cron line.
  schedule: "0 3 * * *"
  # The time zone of that cron line.
  timeZone: Etc/UTC
  # Backup retention: the age or number of checkpoints to keep.
  keep: 30d
  # The requests and limits of the backup. Without them it gets 0.1 cores, and 256 MiB to 1 GiB.
  resources: {}

tls:
  # The name of a Secret with `tls.crt`, `tls.key` and `ca.crt`. It turns on TLS, authentication and access control.
  secret: ""
  # The name of a Secret with the `password` of the user `admin`. Name both Secrets or neither, at the installation.
  adminSecret: ""

# Who may connect, as the `from` of a NetworkPolicy: `[{podSelector: {}}]` means the pods of this namespace. It is
# required without `tls`, because these clients may then do everything.
allowFrom: []

# The requests and limits of each node. The processes that check schemas may together take half of the memory limit.
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# How long the DNS may cache the old address of a pod. A pod that starts is not ready before this time has passed, so
# that the other nodes know its new address before an upgrade or an eviction stops the next pod.
dnsCacheSeconds: 30

# More fields for all pods, such as `nodeSelector`, `tolerations`, `imagePullSecrets` or `serviceAccountName`.
pod: {}

# Labels of all pods: those of the nodes, of the hooks and of the backup.
podLabels: {}
# Annotations of all pods.
podAnnotations: {}

# More volumes for the pods of the nodes and of the backup, written as in a pod.
extraVolumes: []
# Where the containers of those pods mount these volumes.
extraVolumeMounts: []

# The pods run as user and group 1000. Set this where the platform assigns these ids itself, as OpenShift does.
platformChoosesUid: false

# The name of the objects and pods, which an upgrade can't change. By default it is the name of the release, or
# `RELEASE-kraft` in a subchart.
fullnameOverride: ""
