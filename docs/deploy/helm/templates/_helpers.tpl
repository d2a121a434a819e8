{{- define "carillon.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* The prefix of all names. A StatefulSet's name may have 52 characters. */}}
{{- define "carillon.fullname" -}}
{{- $chart := include "carillon.name" . -}}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* Selects the members and observers of this release. */}}
{{- define "carillon.selectorLabels" -}}
app.kubernetes.io/name: {{ include "carillon.name" . }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects only the members. */}}
{{- define "carillon.memberLabels" -}}
{{ include "carillon.selectorLabels" . }}
app.kubernetes.io/component: member
{{- end }}

{{- define "carillon.labels" -}}
{{ include "carillon.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "carillon.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{/* The scheme of the client port, which is also its name in the Service. */}}
{{- define "carillon.scheme" -}}
{{ .Values.tls.enabled | ternary "https" "http" }}
{{- end }}

{{/* Empty if the pods use the namespace's default account. */}}
{{- define "carillon.serviceAccountName" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "carillon.fullname" .) "") }}
{{- end }}

{{/* Fails unless the values name the proxy. Otherwise all clients without a token would share the proxy's limits. */}}
{{- define "carillon.requireTrustedProxy" -}}
{{- $config := .Values.config | default dict }}
{{- if not (or (get $config "trust-proxy") (int (get $config "proxy-hops"))) }}
{{- fail "set config.trust-proxy to the networks from which your ingress controller or Gateway connects: the pod network if it runs in the cluster, or the subnets of a cloud load balancer. Add 127.0.0.6 behind an Istio sidecar. Whoever is in these networks can forge client addresses, so keep them narrow. See docs/operations/kubernetes.md#trust-the-proxy" }}
{{- end }}
{{- end }}

{{/* The name of the ingress controller, or nothing if there is no Ingress. */}}
{{- define "carillon.ingressController" -}}
{{ if .Values.ingress.enabled }}{{ coalesce .Values.ingress.controller .Values.ingress.className "nginx" }}{{ end }}
{{- end }}

{{/* Not empty if members have a state file. */}}
{{- define "carillon.hasState" -}}
{{ if and .Values.persistence.enabled (not .Values.jetstream.servers) }}true{{ end }}
{{- end }}

{{/* The options of a node that follow from the values. Takes the root context plus `component`. */}}
{{- define "carillon.options" -}}
{{- $name := include "carillon.fullname" . -}}
{{- $isDualStack := .Values.service.ipFamilyPolicy | default "" | hasSuffix "DualStack" -}}
{{- $any := or .Values.ipv6 $isDualStack | ternary "[::]" "0.0.0.0" -}}
{{- $ip := .Values.ipv6 | ternary "[$(POD_IP)]" "$(POD_IP)" -}}
name: $(POD_NAME)
machine: $(POD_HOST)
listen: "{{ $any }}:7400"
url: "{{ include "carillon.scheme" . }}://{{ $ip }}:7400"
admin-listen: 127.0.0.1:7401
health-listen: "{{ $any }}:7402"
{{- if .Values.tls.enabled }}
tls-cert: /etc/carillon-tls/tls.crt
tls-key: /etc/carillon-tls/tls.key
{{- end }}
{{- if .Values.jetstream.servers }}
jetstream: {{ .Values.jetstream.servers | quote }}
{{- else }}
{{- /* Pod addresses are reused, so a node may dial a pod of another release, which may have the same secret. */}}
cluster: {{ $name }}.$(POD_NAMESPACE)
peer-listen: "{{ $any }}:7500"
{{- /* Nodes advertise addresses, because the name of a restarted pod resolves to its old address for a while. */}}
advertise: "{{ $ip }}:7500"
secret-file: /etc/carillon/peer-secret
{{- if .Values.tls.enabled }}
peer-ca: /etc/carillon-tls/ca.crt
{{- end }}
{{- if eq .component "observer" }}
observe: {{ $name }}-peers:7500,{{ $name }}-seed:7500
{{- else }}
{{- if gt (int .Values.replicaCount) 1 }}
join: {{ $name }}-peers:7500,{{ $name }}-seed:7500
{{- end }}
quorum: {{ div .Values.replicaCount 2 | add1 }}
{{- if include "carillon.hasState" . }}
state-file: /var/lib/carillon/state
{{- end }}
{{- end }}
{{- end }}
{{- end }}
