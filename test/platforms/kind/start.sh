#!/bin/bash
# Starts the platforms on a runner of GitHub Actions, and fills the folder $CARILLON_PLATFORMS that ../README.md
# describes. It reconfigures the machine's Docker engine, routes and host names, and never undoes that.
set -euo pipefail
if [ "${RUNNER_ENVIRONMENT:-}" != github-hosted ]; then
  echo "$0 runs only on a runner that is discarded afterwards: see test/platforms/README.md" >&2
  exit 2
fi
here=$(dirname "$(readlink -f "$0")")
platforms=$CARILLON_PLATFORMS
volumes=/var/tmp/carillon-volumes
export DOCKER_HOST=unix://$platforms/classic-store.sock KUBECONFIG=$platforms/kubeconfig

# The image must be one of those that the workflow's release of kind names.
node_image=kindest/node:v1.34.11

mkdir -p "$platforms" $volumes
ln -s "$here/host.sh" "$platforms/host"

# The runner's engine runs the containers. The second one only builds.
start_engines() {
  echo '{ "features": { "containerd-snapshotter": false } }' | sudo tee /etc/docker/daemon.json
  sudo systemctl restart docker
  ln -s /var/run/docker.sock "$platforms/classic-store.sock"
  docker run --detach --privileged --volume "$platforms:/platforms" docker:28-dind \
    dockerd --host unix:///platforms/containerd-store.sock --group "$(stat --format %g /var/run/docker.sock)" \
    --feature containerd-snapshotter=true
  docker pull "$(sed -n 's/^ *image: \(nats:.*\)/\1/p' "$here/../../../docs/deploy/compose.jetstream.yaml")"
}

start_cluster() {
  local worker="{ role: worker, extraMounts: [{ hostPath: $volumes, containerPath: $volumes }] }" address
  kind create cluster --name carillon --image $node_image --wait 5m --config - <<END
apiVersion: kind.x-k8s.io/v1alpha4
kind: Cluster
nodes: [{ role: control-plane }, $worker, $worker, $worker]
END
  address=$(docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' carillon-control-plane)
  sudo ip route add 10.96.0.0/16 via "$address"
  sudo ip route add 10.244.0.0/16 via "$address"

  # kind's own volumes tie a pod to its worker.
  kubectl delete storageclass standard
  "$here/../volumes.sh" $volumes | kubectl create --filename -
}

start_registry() {
  local node folder=/etc/containerd/certs.d/registry.example.org
  # Docker accepts a registry without TLS on a loopback address.
  echo '127.0.0.1 registry.example.org' | sudo tee --append /etc/hosts
  docker run --detach --name registry --network kind --publish 127.0.0.1:80:5000 registry:3
  for node in $(kind get nodes --name carillon); do
    echo '[host."http://registry:5000"]' | docker exec --interactive "$node" sh -ec "mkdir -p $folder; cat > $folder/hosts.toml"
  done
}

prepare_machines() {
  docker network create --subnet 10.0.0.0/24 --gateway 10.0.0.254 machines
  docker build --tag machine - <<END
FROM node:26-trixie
RUN apt-get update && apt-get install --yes --no-install-recommends systemd dbus procps iproute2
ENV container=docker
ENTRYPOINT ["/usr/lib/systemd/systemd"]
END
}

install_traefik() {
  sudo --preserve-env=DOCKER_HOST docker cp "$(docker create traefik:v3.7.1):/usr/local/bin/traefik" /usr/local/bin/
}

start_engines
install_traefik
start_cluster
start_registry
prepare_machines
