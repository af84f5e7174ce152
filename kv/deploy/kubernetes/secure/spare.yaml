apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: spare
  namespace: holdfast
spec:
  template:
    spec:
      containers:
        - name: server
          env:
            - { name: KV_TLS_CA, value: /tls/ca.crt }
            - { name: KV_TLS_CERT, value: /tls/tls.crt }
            - { name: KV_TLS_KEY, value: /tls/tls.key }
          livenessProbe: { httpGet: { scheme: HTTPS } }
          # The whole directory, so that renewed certificates arrive.
          volumeMounts:
            - { name: tls, mountPath: /tls, readOnly: true }
      volumes:
        - name: tls
          secret: { secretName: spare-tls, defaultMode: 0440 }
