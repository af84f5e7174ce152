# The controllers. To change `replicas` changes no membership: see kv/docs/members.md.
apiVersion: v1
kind: Service
metadata:
  name: ctrler
spec:
  clusterIP: None
  # Members become ready only by reaching each other.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
  ports:
    - { name: native, port: 7000 }
    - { name: http, port: 10000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ctrler
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ctrler
  labels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
spec:
  serviceName: ctrler
  replicas: 3
  # A pod's number is its member's.
  ordinals: { start: 1 }
  # One member alone never becomes ready.
  podManagementPolicy: Parallel
  # A group can have pods of two sets, which must not roll at once: see kv/docs/separate.md.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
  template:
    metadata:
      labels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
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
                matchLabels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/component: ctrler, holdfast/group: "0" }
      containers:
        - name: server
          command: [ctrler]
          image: holdfast
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: CTRLER_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            - name: CTRLER_PEERS
              value: 1=ctrler-1.ctrler.holdfast.svc:7000,2=ctrler-2.ctrler.holdfast.svc:7000,3=ctrler-3.ctrler.holdfast.svc:7000
            - name: CTRLER_MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            # Kubernetes copies this label from the node, from 1.35 on. Without it the zone is empty.
            - name: CTRLER_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - { name: CTRLER_DATA, value: /data/server }
            - { name: CTRLER_SECRET_FILE, value: /secret/secret }
            - { name: CTRLER_HTTP, value: ":10000" }
            - { name: CTRLER_LOG_FORMAT, value: json }
          ports:
            - { name: native, containerPort: 7000 }
            - { name: http, containerPort: 10000 }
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
            requests: { cpu: 100m, memory: 256Mi }
            limits: { memory: 256Mi }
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
          requests: { storage: 1Gi }
