{{- if not .Values.password.existingSecret }}
{{- $data := dict "password" (randAlphaNum 32 | b64enc) }}
---
{{ include "holdfast.secret" (dict "root" . "name" (include "holdfast.passwordSecret" .) "data" $data) }}
{{- end }}
{{- if not .Values.tls.existingSecret }}
{{- $key := include "holdfast.newKey" . }}
{{- $authority := genCAWithKey (print "Holdfast authority " (randAlphaNum 16)) 3650 $key }}
{{- $data := dict "ca.crt" (b64enc $authority.Cert) "ca.key" (b64enc $key) }}
---
{{ include "holdfast.secret" (dict "root" . "name" (include "holdfast.authoritySecret" .) "data" $data) }}
{{- end }}
