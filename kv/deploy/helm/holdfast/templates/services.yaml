# One address for all clients of Redis. It leads to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}
  labels: {{ include "holdfast.labels" . }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{ include "holdfast.labels" . }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
---
# This Service gives each pod its name in DNS.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "holdfast.name" . }}-pods
  labels: {{ include "holdfast.labels" . }}
spec:
  clusterIP: None
  # Pods become ready only by reaching each other.
  publishNotReadyAddresses: true
  selector: {{ include "holdfast.labels" . }}
  ports:
    - { name: http, port: 10000 }
    - { name: ctrler-http, port: 10001 }
