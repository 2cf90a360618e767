# A cluster of three members. See docs/operations/kubernetes.md.
# The pods wait for a Secret with their certificates:
#   quorate certificates members.toml --dir members --secret quorate-tls | kubectl apply --filename -
# Found it once, when the pods run. Never do that in a hook or a job: it would found an empty cluster if the volumes are missing.
#   kubectl exec quorate-0 -- quorate cluster init --timeout 5m
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  # No pod is ready before the pods have found each other, and `quorate cluster init` has run.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: peer, port: 7101}
    - {name: client, port: 7201}
    - {name: metrics, port: 7301}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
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
            matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: member
          image: quorate:0.10.0
          command: [sh, -ec]
          # A member's id is the number of its pod plus one.
          args:
            - |
              member=`expr ${POD_NAME##*-} + 1`
              files=/etc/quorate/tls/member-$member
              cat >/var/lib/quorate/node.toml <<END
              cluster = "quorate"
              id = $member
              data = "/var/lib/quorate/data"
              listen_peer = "0.0.0.0:7101"
              listen_client = "0.0.0.0:7201"
              metrics = "0.0.0.0:7301"
              [members]
              1 = { peer = "quorate-0.quorate:7101", client = "quorate-0.quorate:7201" }
              2 = { peer = "quorate-1.quorate:7101", client = "quorate-1.quorate:7201" }
              3 = { peer = "quorate-2.quorate:7101", client = "quorate-2.quorate:7201" }
              [tls]
              peers = { ca = "$files.peer-ca.crt", cert = "$files.peer.crt", key = "$files.peer.key" }
              clients = { ca = "$files.ca.crt", cert = "$files.server.crt", key = "$files.server.key" }
              END
              # A restore refuses a data directory that has taken part, so a request that is left behind does no harm.
              if [ "$RESTORE_POD" = "$POD_NAME" ]; then
                quorate member restore --config /var/lib/quorate/node.toml || true
              fi
              exec quorate node --config /var/lib/quorate/node.toml
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # The pod that has lost its volume, as the operator confirms in an optional ConfigMap.
            - name: RESTORE_POD
              valueFrom:
                configMapKeyRef: {name: quorate-restore, key: pod, optional: true}
            # For commands under `kubectl exec`.
            - {name: QUORATE_TLS_CA, value: /etc/quorate/tls/client-admin.ca.crt}
            - {name: QUORATE_TLS_CERT, value: /etc/quorate/tls/client-admin.client.crt}
            - {name: QUORATE_TLS_KEY, value: /etc/quorate/tls/client-admin.client.key}
          ports:
            - {name: peer, containerPort: 7101}
            - {name: client, containerPort: 7201}
            - {name: metrics, containerPort: 7301}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          # A member reads its log before it serves /healthz.
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            failureThreshold: 60
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            # Without `subPath`, so that renewed certificates reach a running pod.
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: quorate-tls, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
