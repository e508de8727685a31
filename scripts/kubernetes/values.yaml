# docs/operate/kubernetes.md explains these values, and values.schema.json checks them.

# An image that you have built from scripts/container/Dockerfile, such as registry.example.com/kraft:0.4.0.
image: ""

# The number of nodes: 1, or 3 and more. Change it with `helm upgrade`, because `kubectl scale` does not drain.
replicas: 3

# The volume of each node. Kubernetes does not let an upgrade change these two.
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

# Encryption, logins and access control. Name both Secrets or neither, at the installation.
tls:
  secret: ""       # with tls.crt, tls.key and ca.crt
  adminSecret: ""  # with `password`, for the user admin

resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 2Gi}

# How long the DNS may cache the old address of a pod. A pod that starts is not ready before this time has passed, so
# that the other nodes know its new address before an upgrade or an eviction stops the next pod.
dnsCacheSeconds: 30

# More fields for the specification of all pods: nodeSelector, tolerations, imagePullSecrets, serviceAccountName.
pod: {}
