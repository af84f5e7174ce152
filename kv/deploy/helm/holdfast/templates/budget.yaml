apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "holdfast.name" . }}
  labels: {{ include "holdfast.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "holdfast.labels" . }}
