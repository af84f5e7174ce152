apiVersion: v1
kind: Namespace
metadata:
  name: holdfast
  labels: { pod-security.kubernetes.io/enforce: restricted }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: cluster
data:
  KV_CTRLERS: ctrler-1.ctrler.holdfast.svc:7000,ctrler-2.ctrler.holdfast.svc:7000,ctrler-3.ctrler.holdfast.svc:7000
---
# One address for all clients of Redis: holdfast.holdfast.svc:6379. It leads to the members that are ready.
apiVersion: v1
kind: Service
metadata:
  name: holdfast
spec:
  selector: { app.kubernetes.io/component: kv }
  ports:
    - { name: redis, port: 6379, targetPort: redis }
    - { name: sentinel, port: 26379, targetPort: sentinel }
