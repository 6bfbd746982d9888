# Three nodes, each a controller and a broker; any one of them may fail. Clients in the cluster connect to ottla:9092.
# `scripts/check-chart --write` renders this file from the Helm chart. See docs/KUBERNETES.md.
# Only the cluster's own pods reach the controllers: without authentication, that access controls the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "ottla"
  labels:
    app: ottla
spec:
  podSelector:
    matchLabels:
      app: ottla
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 9092
      from:
        - podSelector: {}
    - ports:
        - port: 9644
      from:
        - podSelector: {}
    # The pods of `helm test` and of the provisioning hook.
    - ports:
        - port: 9092
      from:
        - podSelector:
            matchLabels:
              ottla/hook: "ottla"
    - from:
        - podSelector:
            matchLabels:
              app: ottla
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "ottla"
  labels:
    app: ottla
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: ottla
---
apiVersion: v1
kind: Service
metadata:
  name: "ottla"
  labels:
    app: ottla
spec:
  # Brokers that are not in sync, such as after a restart with full disks, still serve reads and administrators.
  publishNotReadyAddresses: true
  selector:
    app: ottla
  ports:
    - name: kafka
      port: 9092
---
# Gives each pod a name. A node must be reachable before it is ready, or it cannot catch up.
apiVersion: v1
kind: Service
metadata:
  name: "ottla-nodes"
  labels:
    app: ottla
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: ottla
  ports:
    - name: kafka
      port: 9092
    - name: controller
      port: 9093
    - name: admin
      port: 9644
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "ottla"
  labels:
    app: ottla
spec:
  serviceName: ottla-nodes
  replicas: 3
  # No node becomes ready without a majority of the controllers, so the pods must start together.
  podManagementPolicy: Parallel
  # Together with the delay of the readiness probe, the time for name servers to learn a pod's new address.
  minReadySeconds: 5
  selector:
    matchLabels:
      app: ottla
  template:
    metadata:
      labels:
        app: ottla
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      # fsGroup opens the volumes to the image's user. Leave it out where the cluster chooses users, as OpenShift does.
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app: ottla
              topologyKey: kubernetes.io/hostname
            weight: 100
      containers:
        - name: ottla
          image: "ottla:dev"
          command: ["ottla", "container", "run"]
          ports:
            - name: kafka
              containerPort: 9092
            - name: controller
              containerPort: 9093
            - name: admin
              containerPort: 9644
          env:
            # The number at the end of the pod's name is the node id.
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CLUSTER_ID
              value: "Bb0hlNFHSCS2Yc7p-QN8ew"
            - name: KAFKA_ADVERTISED_LISTENERS
              value: "PLAINTEXT://$(POD_NAME).ottla-nodes.$(NAMESPACE).svc:9092"
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: "0@ottla-0.ottla-nodes:9093,1@ottla-1.ottla-nodes:9093,2@ottla-2.ottla-nodes:9093"
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_INTER_BROKER_LISTENER_NAME
              value: "PLAINTEXT"
            - name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP
              value: "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
            - name: KAFKA_LISTENERS
              value: "PLAINTEXT://:9092,CONTROLLER://:9093"
            - name: KAFKA_LOG_DIRS
              value: "/var/lib/kafka/data"
            - name: KAFKA_MIN_INSYNC_REPLICAS
              value: "2"
            - name: KAFKA_OTTLA_ADMIN_LISTENER
              value: "0.0.0.0:9644"
            - name: KAFKA_PROCESS_ROLES
              value: "broker,controller"
          # A node is live while it waits for others, and ready once it has caught up. Updates and evictions wait for that.
          startupProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /syncz
              port: admin
            # Time for the clients' name servers to learn the pod's new address.
            initialDelaySeconds: 35
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: data
              mountPath: /var/lib/kafka/data
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: "10Gi"
