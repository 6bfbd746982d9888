# Three combined nodes with TLS, SCRAM-SHA-512 and ACLs, a load balancer per broker, and a ServiceMonitor (needs its CRD).
# Clients connect with SASL_SSL as `admin`, to RELEASE.NAMESPACE.svc:9092 or from outside to RELEASE-N.kafka.example.com:9095.
# Secrets:
#   ottla-tls    ca.crt, tls.crt, tls.key (PEM). The certificate has the subject CN=ottla-node, the usages serverAuth and clientAuth,
#                and the names *.RELEASE-nodes.NAMESPACE.svc, RELEASE.NAMESPACE.svc and *.kafka.example.com.
#   ottla-users  admin-password
tls:
  enabled: true
  secretName: ottla-tls
sasl:
  enabled: true
  secretName: ottla-users
external:
  enabled: true
  type: LoadBalancer
  host: "{pod}.kafka.example.com"
  annotations:
    external-dns.alpha.kubernetes.io/hostname: "{pod}.kafka.example.com"
serviceMonitor:
  enabled: true
schemaRegistry:
  enabled: true
