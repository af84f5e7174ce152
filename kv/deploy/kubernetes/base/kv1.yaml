# Group 1. To change `replicas` changes no membership: see kv/docs/members.md.
apiVersion: v1
kind: Service
metadata:
  name: kv1
spec:
  clusterIP: None
  # Members become ready only by reaching each other.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/component: kv, holdfast/group: "1" }
  ports:
    - { name: native, port: 7000 }
    - { name: http, port: 10000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv1
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv1
  labels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
spec:
  serviceName: kv1
  replicas: 3
  # A pod's number is its member's.
  ordinals: { start: 1 }
  # One member alone never becomes ready.
  podManagementPolicy: Parallel
  # A group can have pods of two sets, which must not roll at once: see kv/docs/separate.md.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
  template:
    metadata:
      labels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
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
      # Members of a group must be on different machines.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/component: kv, holdfast/group: "1" }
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
            - { name: KV_GROUP, value: "1" }
            - name: KV_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: KV_PEERS
              value: 1=kv1-1.kv1.holdfast.svc:7000,2=kv1-2.kv1.holdfast.svc:7000,3=kv1-3.kv1.holdfast.svc:7000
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
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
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
