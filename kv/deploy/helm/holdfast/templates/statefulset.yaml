{{- if lt (int .Values.replicas) 3 }}
{{- fail (printf "replicas is %v, but must be at least 3: the pods 0 to 2 found the cluster together" .Values.replicas) }}
{{- end }}
{{- $name := include "holdfast.name" . }}
{{- $labels := include "holdfast.labels" . }}
{{- $domain := include "holdfast.podDomain" . }}
{{- $service := print $name "." .Release.Namespace }}
{{- $hosts := list $name $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ int .Values.replicas }}
  # One pod alone never becomes ready.
  podManagementPolicy: Parallel
  # A pod is ready only when its servers have caught up, so the next one can stop then.
  updateStrategy: { type: RollingUpdate }
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      automountServiceAccountToken: false
      # For a Service named holdfast, Kubernetes would set HOLDFAST_PORT to a URL.
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      terminationGracePeriodSeconds: 45
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      # Holdfast takes each pod for a machine that fails by itself.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
      containers:
        - name: holdfast
          image: {{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [holdfast, start]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: HOLDFAST_ADDRESS
              value: $(POD_NAME).{{ $domain }}
            # The list does not depend on `replicas`, so a change of that number restarts no pod.
            - name: HOLDFAST_JOIN
              value: {{ $name }}-0.{{ $domain }},{{ $name }}-1.{{ $domain }},{{ $name }}-2.{{ $domain }}
            # Kubernetes copies this label from the node, from 1.35 on. Without it the zone is empty.
            - name: HOLDFAST_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            # The root of a volume belongs to root, and can contain lost+found.
            - { name: HOLDFAST_DATA, value: /data/machine }
            - { name: HOLDFAST_CERTS, value: /secrets/authority }
            - { name: HOLDFAST_PASSWORD_FILE, value: /secrets/password/password }
            - name: HOLDFAST_TLS_HOST
              value: {{ concat $hosts .Values.tls.hosts | join "," | quote }}
            {{- range $variable, $value := .Values.env }}
            - name: {{ $variable }}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: ctrler, containerPort: 7000 }
            - { name: supervisor, containerPort: 7010 }
            - { name: member, containerPort: 7011 }
            - { name: http, containerPort: 10000 }
            - { name: ctrler-http, containerPort: 10001 }
          # Only the supervisor's port is open while the pod waits for the others.
          livenessProbe:
            tcpSocket: { port: supervisor }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # The Service sends new connections to a stopping pod for a moment longer.
          lifecycle:
            preStop:
              exec: { command: [sleep, "5"] }
          resources:
            requests: { cpu: {{ quote .Values.cpu }}, memory: {{ quote .Values.memory }} }
            limits: { memory: {{ quote .Values.memory }} }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: authority, mountPath: /secrets/authority, readOnly: true }
            - { name: password, mountPath: /secrets/password, readOnly: true }
      volumes:
        # The mode 288 is 0440 in octal.
        - name: authority
          secret: { secretName: {{ include "holdfast.authoritySecret" . | quote }}, defaultMode: 288 }
        - name: password
          secret: { secretName: {{ include "holdfast.passwordSecret" . | quote }}, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.storage.size }} }
