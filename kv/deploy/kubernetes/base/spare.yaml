# The spares. The autopilot keeps one, and forms a group of every three more: raise `replicas` to grow. Never lower
# it, because the pods may have become members.
apiVersion: v1
kind: Service
metadata:
  name: spare
spec:
  clusterIP: None
  # Members become ready only by reaching each other.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/component: spare }
  ports:
    - { name: native, port: 7000 }
    - { name: http, port: 10000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: spare
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/component: spare }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: spare
  labels: { app.kubernetes.io/component: spare }
spec:
  serviceName: spare
  replicas: 1
  ordinals: { start: 1 }
  podManagementPolicy: Parallel
  # A group can have pods of two sets, which must not roll at once: see kv/docs/separate.md.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app.kubernetes.io/component: spare }
  template:
    metadata:
      labels: { app.kubernetes.io/component: spare }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 15
      # They go to different machines where there are enough.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/component: spare }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/component: spare }
      containers:
        - name: server
          command: [kv]
          image: holdfast
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          envFrom:
            - configMapRef: { name: cluster }
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: KV_SPARE, value: "$(POD).spare.holdfast.svc:7000" }
            - name: KV_MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            # Kubernetes copies this label from the node, from 1.35 on. Without it the zone is empty.
            - name: KV_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - { name: KV_DATA, value: /data/server }
            - { name: KV_HTTP, value: ":10000" }
            - { name: KV_LOG_FORMAT, value: json }
            - { name: KV_REDIS_PROXY, value: ":6379" }
            - { name: KV_SENTINEL, value: ":26379" }
            - { name: KV_REDIS, value: ":8000" }
          ports:
            - { name: native, containerPort: 7000 }
            - { name: http, containerPort: 10000 }
            - { name: redis, containerPort: 6379 }
            - { name: sentinel, containerPort: 26379 }
            - { name: redis-cluster, containerPort: 8000 }
          # It answers while the server replays its log, and without a leader.
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Unlike /readyz, this passes while it waits for a group, so it blocks no drain.
          readinessProbe:
            exec: { command: [kv, --ready] }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          # The server sizes its caches by the limit.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: cluster, defaultMode: 0440, optional: true }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
