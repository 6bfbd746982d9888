# Three dedicated controllers (ids 1000 to 1002), and one broker with two log directories in each of three zones.
# The machines need the label topology.kubernetes.io/zone, and the API server must copy it to the pods:
# Kubernetes 1.35, or --feature-gates=PodTopologyLabelsAdmission=true.
# Secrets: none.
controllers:
  dedicated: true
  resources:
    requests:
      cpu: 250m
      memory: 256Mi
brokers:
  replicas: 1
  storage:
    volumes: 2
  config:
    replica.selector.class: org.apache.kafka.common.replica.RackAwareReplicaSelector
racks:
  zones: [zone-a, zone-b, zone-c]
networkPolicy:
  allow: namespace
