# A cluster of three collectors. See docs/operations/kubernetes.md.
# The pods wait for the Secret quorate-collector-access, which that page describes, and for one with their certificates:
#   quorate certificates collector.toml --dir collectors --host quorate-collector,quorate-collector-query --secret quorate-collector-tls | kubectl apply --filename -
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
          command: [sh, -ec]
          # The query port identifies clients by tokens, because a probe cannot present a certificate.
          args:
            - |
              service=quorate-collector-peers
              files=/etc/quorate/tls/collector-$POD_NAME.$service
              cat >/var/lib/quorate/collector.toml <<END
              [data]
              dir = "/var/lib/quorate/data"
              [listen]
              grpc = "0.0.0.0:4317"
              http = "0.0.0.0:4318"
              query = "0.0.0.0:16686"
              [cluster]
              name = "traces"
              listen = "0.0.0.0:7401"
              peer = "$POD_NAME.$service:7401"
              join = ["quorate-collector-0.$service:7401", "quorate-collector-1.$service:7401", "quorate-collector-2.$service:7401"]
              [tls]
              peers = { ca = "$files.peer-ca.crt", cert = "$files.peer.crt", key = "$files.peer.key" }
              query = { cert = "$files.server.crt", key = "$files.server.key" }
              [access]
              rules = "/etc/quorate/access/access.toml"
              END
              exec quorate collector --config /var/lib/quorate/collector.toml
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # For commands under `kubectl exec`.
            - {name: QUORATE_COLLECTOR, value: "https://localhost:16686"}
            - {name: QUORATE_TLS_CA, value: /etc/quorate/tls/client-admin.ca.crt}
            - {name: QUORATE_AUTH_TOKEN_FILE, value: /etc/quorate/access/admin.token}
          ports:
            - {name: otlp-grpc, containerPort: 4317}
            - {name: otlp-http, containerPort: 4318}
            - {name: query, containerPort: 16686}
            - {name: peer, containerPort: 7401}
          livenessProbe:
            httpGet: {path: /healthz, port: query, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          # The next pod is stopped only when this one has copied what it has missed.
          readinessProbe:
            httpGet: {path: /readyz/caught-up, port: query, scheme: HTTPS}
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
            # Without `subPath`, so that renewed certificates and new rules reach a running pod.
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            - {name: access, mountPath: /etc/quorate/access, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: quorate-collector-tls, defaultMode: 0440}
        - name: access
          secret: {secretName: quorate-collector-access, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # The store takes up to 20 GiB by default.
          requests: {storage: 30Gi}
