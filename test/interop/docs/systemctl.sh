#!/bin/bash
# Stands for systemd in deploy.test.ts: runs the three nodes of the guide on one machine, as the unit says.
set -euo pipefail
pids=/etc/carillon/pids

nodes() {
  local command own i=0 name
  command=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/carillon.service)
  for name in a b c; do
    i=$((i + 1))
    sed -e "s/^name = .*/name = \"$name\"/" -e "/^peer-listen\|^listen/s/10.0.0.1/10.0.0.$i/" \
      -e "/^admin-listen/s/127.0.0.1/127.0.0.$i/" -e "s/a\(-key\)\?\.pem/$name\1.pem/" \
      -e "s/c$name\.pem/ca.pem/" /etc/carillon/carillon.toml > "/etc/carillon/$name.toml"
    install -d -o carillon /run/$name
    own=${command/\/var\/lib\/carillon//run/$name}
    runuser -u carillon -- ${own/carillon.toml/$name.toml} 2> "/etc/carillon/$name.log" &
    echo $! >> "$pids"
  done
  until [ "$(carillon status --server http://127.0.0.1:7490 2>&1 | grep -Ec '^\w[ *]+ready ')" = 3 ]; do sleep 0.5; done
}

case $1 in
  enable | start) nodes ;;
  stop)
    xargs kill < "$pids"
    while xargs kill -0 < "$pids" 2> /dev/null; do sleep 0.1; done
    rm "$pids"
    ;;
esac
