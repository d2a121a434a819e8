#!/bin/bash
# Starts the platforms in the outer box, and fills the folder that ../README.md describes: two Docker engines, a
# registry, and a Kubernetes cluster with three workers. The tests start the machines with systemd themselves.
set -euo pipefail
. "$(dirname "$0")/inside.sh"
mkdir -p $platforms /lab/run/kubernetes
ln -s $scripts/host.sh $platforms/host
export DOCKER_HOST=unix://$platforms/classic-store.sock KUBECONFIG=$platforms/kubeconfig

# The first engine runs in this box, so that the tests reach its published ports. The second one only builds.
start_engines() {
  start_daemon docker dockerd --host $DOCKER_HOST
  start_box builder catatonit -- dockerd --host unix://$platforms/containerd-store.sock --config-file /lab/run/builder.json
  for store in classic containerd; do retry docker --host unix://$platforms/$store-store.sock info; done

  # Docker accepts a registry without TLS on a loopback address.
  echo '127.0.0.1 registry.example.org' >>/etc/hosts
  echo '{ version: 0.1, http: { addr: ":80" }, storage: { filesystem: { rootdirectory: /lab/run/registry } } }' >/etc/registry.yml
  start_daemon registry docker-registry serve /etc/registry.yml
}

# The lab has no network, so it provides stand-ins under the names of the public images.
import_images() {
  local name nats store
  for store in classic containerd; do
    tar -C /lab/base -c . | docker --host unix://$platforms/$store-store.sock import \
      --change 'ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' - base
    while read -r name; do docker --host unix://$platforms/$store-store.sock tag base "$name"; done </lab/base-names
  done

  nats=$(sed -n 's/^ *image: \(nats:.*\)/\1/p' /carillon/docs/deploy/compose.jetstream.yaml)
  { echo /usr/sbin/nats-server; ldd /usr/sbin/nats-server | grep -o '/[^ ]*'; } | tar -ch --files-from - 2>/dev/null |
    docker import --change 'ENTRYPOINT ["/usr/sbin/nats-server"]' - "$nats"

  tar -C /usr/bin -ch catatonit | docker import --change 'ENTRYPOINT ["/catatonit", "-P"]' - registry.example.org/pause:1
  retry docker push registry.example.org/pause:1
}

start_control_plane() {
  cd /lab/run/kubernetes
  add_bridge workers 10.9.0.1/24
  ip route add 10.96.0.0/16 dev workers
  for n in 1 2 3; do ip route add 10.244.$n.0/24 via 10.9.0.1$n; done
  # The workers' packets must cross the bridge unchanged by this box's kube-proxy.
  echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables

  openssl genrsa -out accounts.key 2048
  echo "$(openssl rand -hex 16),admin,1,system:masters" >tokens
  kubectl config set-cluster lab --server https://10.9.0.1:6443 --insecure-skip-tls-verify
  kubectl config set-credentials lab --token "$(cut -d , -f 1 tokens)"
  kubectl config set-context lab --cluster lab --user lab
  kubectl config use-context lab

  start_daemon etcd etcd --data-dir /tmp/etcd
  start_daemon apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --advertise-address 10.9.0.1 \
    --token-auth-file tokens --service-cluster-ip-range 10.96.0.0/16 --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
  retry kubectl get --raw /readyz
  start_daemon controllers kube-controller-manager --kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0 \
    --service-account-private-key-file accounts.key
  start_daemon scheduler kube-scheduler --kubeconfig $KUBECONFIG --leader-elect=false --secure-port 0
  start_daemon proxy $scripts/kube-proxy.sh

  cat >Corefile <<END
cluster.local {
  bind 10.9.0.1
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG
    ttl 30
  }
  cache 30
}
. {
  bind 10.9.0.1
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
  start_daemon dns coredns -conf Corefile
}

{
  echo '{ "features": { "containerd-snapshotter": true } }' >/lab/run/builder.json
  start_engines
  import_images &
  start_control_plane
  $scripts/../volumes.sh /lab/run/volumes | kubectl create --filename -
  for n in 1 2 3; do $platforms/host on worker-$n; done
  add_bridge machines 10.0.0.254/24
  wait $!
  retry kubectl wait --for condition=Ready node/worker-{1,2,3}
} >/lab/run/logs/start.log
echo "the platforms have started after $SECONDS s"
