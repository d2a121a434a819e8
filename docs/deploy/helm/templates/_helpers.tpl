{{/* The prefix of all names. A StatefulSet's name may have 52 characters. */}}
{{- define "carillon.fullname" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* Selects the members and observers of this release. */}}
{{- define "carillon.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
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
{{- end }}

{{/* The scheme of the client port, which is also its name in the Service. */}}
{{- define "carillon.scheme" -}}
{{ .Values.tls.enabled | ternary "https" "http" }}
{{- end }}

{{/* Not empty if members have a state file. */}}
{{- define "carillon.hasState" -}}
{{ if and .Values.persistence.enabled (not .Values.jetstream.servers) }}true{{ end }}
{{- end }}

{{/* The options of a node that follow from the values. Takes the root context plus `component`. */}}
{{- define "carillon.options" -}}
{{- $name := include "carillon.fullname" . -}}
{{- $any := .Values.ipv6 | ternary "[::]" "0.0.0.0" -}}
{{- $ip := .Values.ipv6 | ternary "[$(POD_IP)]" "$(POD_IP)" -}}
name: $(POD_NAME)
listen: "{{ $any }}:7400"
url: "{{ include "carillon.scheme" . }}://{{ $ip }}:7400"
admin-listen: 127.0.0.1:7401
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
join: {{ $name }}-peers:7500,{{ $name }}-seed:7500
quorum: {{ div .Values.replicaCount 2 | add1 }}
{{- if include "carillon.hasState" . }}
state-file: /var/lib/carillon/state
{{- end }}
{{- end }}
{{- end }}
{{- end }}
