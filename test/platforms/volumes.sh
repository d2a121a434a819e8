#!/bin/bash
# volumes.sh FOLDER: creates folders in FOLDER, and prints the manifests that make them the volumes of the default
# storage class. Every worker must see FOLDER at the same path, so that a volume follows its pod, as a network disk does.
# The volumes are `local`, because `hostPath` ignores a pod's `fsGroup`.
set -euo pipefail

cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: disk, annotations: { storageclass.kubernetes.io/is-default-class: "true" } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END

# A volume is used only once, and one run of the suite needs nine.
for n in $(seq 40); do
  mkdir -p "$1/$n/lost+found"
  cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: disk-$n }
spec:
  storageClassName: disk
  capacity: { storage: 2Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $1/$n }
  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/os, operator: Exists }] }] } }
END
done
