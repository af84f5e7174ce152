# kv/docs/kubernetes.md explains how to install, upgrade and resize the cluster.

image:
  # Build the Dockerfile, push the image, and name it here.
  repository: holdfast
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # For example: [{ name: my-registry }]
  pullSecrets: []

# The number of pods, at least three. Each needs a node of its own. Drain a pod before you lower the number.
replicas: 3

# The processors that each pod requests.
cpu: 500m
# The memory that each pod requests, and its limit. The servers size their caches by it.
memory: 2Gi

# The volume of each pod. Kubernetes does not let an upgrade change these two values.
storage:
  size: 10Gi
  # The default is the cluster's default class.
  className: ""

password:
  # A Secret with the key `password`. Without one, the chart generates a password.
  existingSecret: ""

tls:
  # A Secret with the keys `ca.crt` and `ca.key`, as `holdfast certs init` writes them. Without one, the chart
  # generates a certificate authority.
  existingSecret: ""
  # Further names or IP addresses by which clients reach the Service.
  hosts: []

service:
  type: ClusterIP
  annotations: {}

clusterDomain: cluster.local

# Further variables of `holdfast start --help`, for example: { HOLDFAST_MAX_CLIENTS: "20000" }
env: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
