#!/bin/bash
# worker.sh N: runs containerd, kube-proxy and a kubelet in the box of that worker.
set -euo pipefail
n=$1
if [ "$(hostname)" != "worker-$n" ] || [ "${container:-}" != lab ]; then
  echo "$0 runs only in the lab: see README.md" >&2
  exit 2
fi
logs=/lab/run/logs

until ip -brief address show eth0 2>/dev/null | grep -q 'UP.*10\.9\.'; do sleep 0.2; done
ip route add default via 10.9.0.1
for other in 1 2 3; do
  if [ $other != "$n" ]; then ip route add 10.244.$other.0/24 via 10.9.0.1$other; fi
done
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables

# A kubelet insists on these kernel settings. It reads them from plain files here, so the kernel's own stay as they are.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp)
  echo "${setting#*=}" >"$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done
ln -s null /dev/kmsg

mkdir -p /etc/cni/net.d /etc/containerd/certs.d/registry.example.org
# Without hairpinMode, a pod cannot reach itself through a Service.
cat >/etc/cni/net.d/10-pods.conflist <<END
{
  "cniVersion": "0.4.0",
  "name": "pods",
  "plugins": [{
    "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": { "type": "host-local", "subnet": "10.244.$n.0/24" }
  }]
}
END

# Root may lack the capability to lower a process's OOM score, so neither containerd nor the kubelet tries.
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example.org/pause:1"
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
registry.config_path = "/etc/containerd/certs.d"
END
echo '[host."http://10.9.0.1"]' >/etc/containerd/certs.d/registry.example.org/hosts.toml

# Eviction and image collection are off, because both would judge by the memory and the disk of the whole host.
cat >/etc/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupDriver: cgroupfs
failCgroupV1: false
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
evictionHard: { memory.available: "0%", nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%" }
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
clusterDNS: [10.9.0.1]
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
END

containerd >>"$logs/containerd-$n.log" 2>&1 &
until ctr version >/dev/null 2>&1; do sleep 0.5; done
"$(dirname "$0")/kube-proxy.sh" >>"$logs/proxy-$n.log" 2>&1 &
exec kubelet --config /etc/kubelet.yaml --kubeconfig /lab/run/platforms/kubeconfig --node-ip "10.9.0.1$n" \
  --housekeeping-interval 60s --node-labels "topology.kubernetes.io/zone=zone-$n" >>"$logs/kubelet-$n.log" 2>&1
