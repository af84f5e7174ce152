apiVersion: apps/v1
kind: Deployment
metadata:
  name: archiver
  namespace: holdfast
spec:
  template:
    spec:
      containers:
        - name: kvctl
          env:
            - { name: KV_TLS_CA, value: /client/ca.crt }
            - { name: KV_USER, value: admin }
            - { name: KV_PASSWORD_FILE, value: /client/password }
          volumeMounts:
            - { name: client, mountPath: /client, readOnly: true }
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:
              - secret: { name: admin }
              - secret: { name: ctrler-tls, items: [{ key: ca.crt, path: ca.crt }] }
