# Three nodes, each a controller and a broker; any one of them may die. Clients in the cluster connect to ottla:9092.
apiVersion: v1
kind: Service
metadata:
  name: ottla
spec:
  selector:
    app: ottla
  ports:
    - name: kafka
      port: 9092
---
# Gives each node a name. Nodes find each other by it before they are ready, which they must to catch up.
apiVersion: v1
kind: Service
metadata:
  name: ottla-nodes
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: ottla
---
# Whoever reaches the controllers decides about the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ottla
spec:
  podSelector:
    matchLabels:
      app: ottla
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 9092
        - port: 9644
    - from:
        - podSelector:
            matchLabels:
              app: ottla
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
spec:
  serviceName: ottla-nodes
  replicas: 3
  # No node gets ready without a majority, so they must start together.
  podManagementPolicy: Parallel
  # Time for name servers to learn a pod's new address. The readiness probe waits for its replicas.
  minReadySeconds: 40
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
      securityContext:
        runAsNonRoot: true
        # Opens the volume to the image's user. Leave it out where the cluster chooses users, as OpenShift does.
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app: ottla
      containers:
        - name: ottla
          image: ottla:dev
          command: ["ottla", "container", "run"]
          ports:
            - name: kafka
              containerPort: 9092
            - name: controller
              containerPort: 9093
            - name: admin
              containerPort: 9644
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # The pod's name: the number at its end is the node's id.
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CLUSTER_ID
              value: Bb0hlNFHSCS2Yc7p-QN8ew
            - name: KAFKA_PROCESS_ROLES
              value: broker,controller
            - name: KAFKA_CONTROLLER_QUORUM_VOTERS
              value: 0@ottla-0.ottla-nodes:9093,1@ottla-1.ottla-nodes:9093,2@ottla-2.ottla-nodes:9093
            - name: KAFKA_LISTENERS
              value: PLAINTEXT://:9092,CONTROLLER://:9093
            - name: KAFKA_ADVERTISED_LISTENERS
              value: PLAINTEXT://$(KAFKA_NODE_ID).ottla-nodes.$(NAMESPACE).svc:9092
            - name: KAFKA_LOG_DIRS
              value: /var/lib/kafka/data
            - name: KAFKA_DEFAULT_REPLICATION_FACTOR
              value: "3"
            - name: KAFKA_MIN_INSYNC_REPLICAS
              value: "2"
            - name: KAFKA_OTTLA_ADMIN_LISTENER
              value: 0.0.0.0:9644
          # A node is alive while it waits for others, and ready once its replicas are in sync.
          # An update or an eviction stops the next node only then.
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
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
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
            storage: 10Gi
