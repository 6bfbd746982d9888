# docs/reference/helm-chart.md explains these values. "Fixed" marks those that cannot change once the cluster has data.

# The name of the objects and of the clients' Service. Empty: the release's name. Fixed.
fullnameOverride: ""
# The id from `ottla storage random-uuid`. Empty: derived from the release's name and namespace. Fixed.
clusterId: ""
# Replaces the labels that select the pods, to take over an existing StatefulSet. Fixed.
selectorLabels: {}
# Labels of every object and pod.
commonLabels: {}

# No image is published: build one and push it to your registry. The slim image works too.
image:
  repository: ottla
  tag: dev
  # sha256:...; replaces the tag.
  digest: ""
  pullPolicy: ""
# Such as [{name: registry-credentials}].
imagePullSecrets: []

# Settings of every node, as in server.properties. A change restarts the pods one by one.
# min.insync.replicas applies only to a new cluster.
config: {}
#  num.partitions: 6
#  log.retention.bytes: 10000000000
# Settings whose values come from Secrets.
secretConfig: {}
#  delegation.token.secret.key: {name: ottla-tokens, key: secret}

brokers:
  # The number of brokers; with racks.zones, per zone.
  replicas: 3
  # To scale down, drain the brokers with the highest ids, then list those ids here.
  drained: []
  storage:
    size: 10Gi
    # Empty: the default StorageClass.
    className: ""
    # The number of volumes, and so of log directories, of each broker.
    volumes: 1
  resources:
    requests:
      cpu: 500m
      memory: 512Mi
  # Overrides `config` on these pods.
  config: {}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Without a podAntiAffinity here, the pods prefer different machines.
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

controllers:
  # false: the first brokers are also the controllers. true: controllers have their own pods, with ids from 1000. Fixed.
  dedicated: false
  # 1, 3 or 5. Fixed.
  replicas: 3
  # Whether controllers on empty volumes may create the cluster. With 3 or 5 controllers, set it to false after the first start;
  # that restarts no pod. null: true, until a `helm upgrade` finds a ready broker.
  bootstrap: null
  # `static` exists for clusters created from docker/kubernetes.yaml. Fixed.
  quorum: dynamic
  # The rest applies to dedicated controllers only.
  storage:
    # Empty: 5Gi.
    size: ""
    className: ""
  # Empty: as for the brokers.
  resources: {}
  config: {}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ""

racks:
  # Values of topology.kubernetes.io/zone. The pods spread over these zones, and a broker's rack is its zone.
  # Needs Kubernetes 1.35, or the feature gate PodTopologyLabelsAdmission.
  zones: []

# Encrypts every Kafka listener. Nodes authenticate to each other with the certificate.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt.
  secretName: ""
  # A key of that Secret with the private key and the chain in one PEM file, such as cert-manager's tls-combined.pem.
  # It replaces tls.crt and tls.key.
  combinedKey: ""
  # The certificate's subject, which becomes a super user.
  nodeSubject: CN=ottla-node
  # `required` authenticates clients by their certificates, and enables ACLs.
  clientAuth: none

# Authenticates clients with SCRAM, and enables ACLs.
sasl:
  enabled: false
  # A Secret with admin-password, the initial password of the super user `admin`.
  secretName: ""
  # Without TLS: the key of that Secret with the password of the nodes' own user, `ottla-node`. Set it for a new cluster.
  nodePasswordKey: ""
  # Without TLS, for an existing cluster without that key: nodes authenticate as `admin`, whose initial password stays valid on their ports.
  nodesUseAdmin: false
  mechanisms: [SCRAM-SHA-512]

# More super users, such as User:CN=operator.
superUsers: []

# The Service through which clients inside Kubernetes bootstrap.
service:
  annotations: {}
  # Whether this Service and the external one also lead to brokers that are not ready, so that a cluster with full disks stays
  # reachable. null: true, unless schemaRegistry is enabled, whose clients would fail while a pod restarts.
  publishNotReadyAddresses: null

# A listener for clients outside Kubernetes, with one Service per broker and one to bootstrap.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The host that each broker advertises; {pod} is the pod's name, as in "{pod}.kafka.example.com".
  # With NodePort, empty advertises the IPv4 address of the pod's machine.
  host: ""
  # The port of the load balancers.
  port: 9095
  # With NodePort, the port to bootstrap. Broker N has the port nodePort + 1 + N.
  nodePort: 31090
  # Annotations of the brokers' Services, also with {pod}, and of the bootstrap Service.
  annotations: {}
  bootstrapAnnotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: Cluster
  # Permits an external listener without TLS or without authentication.
  allowInsecure: false

tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or file:///PATH on a shared volume in extraVolumeMounts.
  url: ""
  s3:
    region: ""
    endpoint: ""
    # A Secret with access-key-id and secret-access-key. Empty: the pod's cloud identity.
    secretName: ""

# Lets evictions take one broker and one dedicated controller at a time.
podDisruptionBudget:
  enabled: true

# Every broker serves the schema registry on port 8081, with the TLS settings and the users of the client port.
schemaRegistry:
  enabled: false

# A Deployment that mirrors another Kafka cluster into this one; see docs/MIRROR.md.
mirror:
  enabled: false
  # The arguments of `ottla mirror run`, without the destination.
  args: []
  #  - --all
  #  - --from=kafka-1.example.com:9092
  #  - --from-config=/etc/ottla/mirror/source.properties
  # A Secret to mount at /etc/ottla/mirror. With `tls` or `sasl`, it needs destination.properties, the client settings for this cluster.
  secretName: ""
  resources:
    requests:
      cpu: 250m
      memory: 256Mi

# A Job that runs `ottla` commands after each installation and upgrade, once all pods are updated and ready.
provisioning:
  enabled: false
  # Argument lists of `topic create --if-not-exists`, `topic alter`, `config set`, `user add`, `acl add` and `quota set`.
  commands: []
  #  - [topic, create, orders, --if-not-exists, -p, 12]
  #  - [user, add, shop, --password-file, /etc/ottla/passwords/shop-user/password]
  #  - [acl, add, shop, write, topic, orders]
  # With `tls` or `sasl`: a Secret with client.properties, the client settings of an administrator. It is mounted at /etc/ottla/client.
  clientSecretName: ""
  # Secrets with passwords. Each is mounted at /etc/ottla/passwords/NAME.
  passwordSecretNames: []
  # When the Job gives up, including its wait for the rollout. Helm stops waiting after its own --timeout.
  timeoutSeconds: 3600
  # The rest also applies to the pod of `helm test`.
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
  # A service mesh's sidecar can keep these pods from completing. Exclude them, as with {sidecar.istio.io/inject: "false"}.
  podLabels: {}
  podAnnotations: {}

# Only the cluster's pods reach the controller and internal ports. The external listener is open to all.
networkPolicy:
  enabled: true
  # Who may reach the client port and the admin port, which has the metrics and the console: the pods of this `namespace`, or `all`.
  # Without authentication, choose one of them, or set clientsFrom. Empty: all, on a port without a list below.
  allow: ""
  # NetworkPolicy peers that may reach the client port, and the admin port. With `allow: namespace`, they are admitted in addition.
  clientsFrom: []
  adminFrom: []

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 30s
  # At most the interval. Empty: the default of Prometheus.
  scrapeTimeout: ""
  relabelings: []
  metricRelabelings: []

serviceAccount:
  create: true
  # Empty: the objects' name or, without `create`, the namespace's default account.
  name: ""
  annotations: {}

# How long an updated pod must run before the next one stops. Keep it above the TTL of the cluster's DNS records.
# A node spends up to 35 s of it not ready, so that evictions wait too; a change of that part restarts the pods.
minReadySeconds: 40
terminationGracePeriodSeconds: 60
# `helm upgrade` fails if it would restart a ready pod while another is down, or undo a failed upgrade. To proceed anyway, set this to
# the release revision that the error names. It has no effect on later revisions.
skipRolloutCheck: 0

# These defaults meet the Pod Security level `restricted`.
podSecurityContext:
  runAsNonRoot: true
  # Opens the volumes to the image's user. Set it to null where the cluster chooses users, as OpenShift does.
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Added to every node's pod, in Kubernetes's syntax.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
