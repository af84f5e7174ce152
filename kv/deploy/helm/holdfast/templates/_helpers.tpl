{{/* The name of the StatefulSet and of the Service. Kubernetes appends up to 11 characters to it in labels. */}}
{{- define "holdfast.name" -}}
{{- contains "holdfast" .Release.Name | ternary .Release.Name (print .Release.Name "-holdfast") | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* A pod's address is its name, a dot, and this domain. The cluster stores the addresses, so it must never change. */}}
{{- define "holdfast.podDomain" -}}
{{ include "holdfast.name" . }}-pods.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "holdfast.passwordSecret" -}}
{{ .Values.password.existingSecret | default (print (include "holdfast.name" .) "-password") }}
{{- end -}}

{{- define "holdfast.authoritySecret" -}}
{{ .Values.tls.existingSecret | default (print (include "holdfast.name" .) "-authority") }}
{{- end -}}

{{/* The labels of all objects, and the selector of the pods. They name no version, because a selector cannot change. */}}
{{- define "holdfast.labels" -}}
{ app.kubernetes.io/name: holdfast, app.kubernetes.io/instance: {{ quote .Release.Name }} }
{{- end -}}

{{/*
A new P-256 key in PKCS #8, the only format that Holdfast reads for an authority. Helm writes such a key in SEC 1,
which always has 121 bytes. PKCS #8 is those bytes behind a fixed header that names the curve and their length.
*/}}
{{- define "holdfast.newKey" -}}
{{- $sec1 := regexReplaceAll "-----[A-Z ]+-----|\\s" (genPrivateKey "ecdsa") "" | b64dec -}}
{{- $header := b64dec "MIGTAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHk=" -}}
-----BEGIN PRIVATE KEY-----
{{ print $header $sec1 | b64enc | wrapWith 64 "\n" }}
-----END PRIVATE KEY-----
{{ end -}}

{{/*
A generated Secret. It takes `root`, `name`, and the `data` for the case that the Secret does not exist yet.
The Secret outlasts `helm uninstall`, as the volumes do. It is immutable, so that a tool that renders the chart without
access to the cluster fails to replace it.
*/}}
{{- define "holdfast.secret" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  labels: {{ include "holdfast.labels" .root }}
  annotations: { helm.sh/resource-policy: keep }
immutable: true
data: {{- (lookup "v1" "Secret" .root.Release.Namespace .name).data | default .data | toYaml | nindent 2 }}
{{- end -}}
