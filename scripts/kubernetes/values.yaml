# docs/operate/kubernetes.md explains these values, and values.schema.json checks them.

# An image that you have built from scripts/container/Dockerfile, such as registry.example.com/kraft:0.5.0.
image: ""

# The number of nodes: 1, or 3 and more. Change it with `helm upgrade`, because `kubectl scale` does not drain.
replicas: 3

# Require an even spread of the pods over zones, and give each node its zone as broker.rack.
zones: false

# The volume of each node. An upgrade alone can't change these two: the manual has a recipe for each.
storage:
  size: 20Gi
  className: ""  # empty: the default class

# Settings of all nodes, such as `num.partitions: 6`. They are stored in a ConfigMap.
settings: {}
# The name of a Secret with more settings as variables, such as KAFKA_SCHEMA_REGISTRY_URL.
settingsSecret: ""

# Tiered storage.
store:
  url: ""     # s3://BUCKET/PREFIX?region=NAME
  secret: ""  # the name of a Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY

# A nightly backup. Set either `url` or `claim` to turn it on.
backup:
  url: ""     # s3://BUCKET/PREFIX?region=NAME
  secret: ""  # the name of a Secret with the keys for `url`; empty: store.secret
  claim: ""   # the name of a PersistentVolumeClaim that you have created
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  keep: 30d   # an age, or a number of checkpoints
  resources: {}  # empty: 0.1 cores, and 256Mi to 1Gi

# Encryption, logins and access control. Name both Secrets or neither, at the installation.
tls:
  secret: ""       # with tls.crt, tls.key and ca.crt
  adminSecret: ""  # with `password`, for the user admin

# The processes that check schemas may together take half of the limit of memory.
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# How long the DNS may cache the old address of a pod. A pod that starts is not ready before this time has passed, so
# that the other nodes know its new address before an upgrade or an eviction stops the next pod.
dnsCacheSeconds: 30

# More fields for the specification of all pods: nodeSelector, tolerations, imagePullSecrets, serviceAccountName.
pod: {}

# Labels and annotations of all pods: those of the nodes, of the hooks and of the backup.
podLabels: {}
podAnnotations: {}

# More volumes for the pods of the nodes and of the backup, and where their containers mount them.
extraVolumes: []
extraVolumeMounts: []

# The pods run as user and group 1000. Set this where the platform assigns these ids itself, as OpenShift does.
platformChoosesUid: false

# The name of the objects and pods, which an upgrade can't change. Empty: RELEASE, or RELEASE-kraft in a subchart.
fullnameOverride: ""
