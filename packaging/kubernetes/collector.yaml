# A cluster of three collectors. See docs/operations/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: quorate-collector-peers
spec:
  clusterIP: None
  # No pod is ready before the pods have found each other.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate-collector}
  ports:
    - {name: peer, port: 7401}
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-collector
spec:
  selector: {app.kubernetes.io/name: quorate-collector}
  ports:
    - {name: otlp-grpc, port: 4317, appProtocol: kubernetes.io/h2c}
    - {name: otlp-http, port: 4318}
    - {name: query, port: 16686}
---
# A pod that refuses spans can still answer queries, with a warning if the answer is partial.
apiVersion: v1
kind: Service
metadata:
  name: quorate-collector-query
spec:
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate-collector}
  ports:
    - {name: query, port: 16686}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-collector
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate-collector}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-collector
spec:
  serviceName: quorate-collector-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: quorate-collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate-collector}
    spec:
      # A hand-over takes up to 20 seconds, and the delivery of an outbox 5 more.
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      # Kubernetes would set variables such as QUORATE_COLLECTOR_PORT.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: quorate-collector}
      containers:
        - name: collector
          image: quorate:0.10.0
          args:
            - collector
            - --data=/var/lib/quorate/data
            - --grpc=0.0.0.0:4317
            - --http=0.0.0.0:4318
            - --query=0.0.0.0:16686
            - --peer-listen=0.0.0.0:7401
            - --peer=$(POD_NAME).quorate-collector-peers:7401
            - --join=quorate-collector-peers:7401
            - --initial-nodes=3
            - --cluster=traces
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
            - {name: query, containerPort: 16686}
            - {name: peer, containerPort: 7401}
          livenessProbe:
            httpGet: {path: /healthz, port: query}
            timeoutSeconds: 5
            failureThreshold: 6
          # The next pod is stopped only when this one has copied what it has missed.
          readinessProbe:
            httpGet: {path: /readyz/caught-up, port: query}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 2Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # The store takes up to 20 GiB by default.
          requests: {storage: 30Gi}
