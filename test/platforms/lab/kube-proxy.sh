#!/bin/bash
# Runs kube-proxy in a box. With the two limits at 0, it leaves the kernel's global table of connections alone.
exec kube-proxy --kubeconfig /lab/run/platforms/kubeconfig --cluster-cidr 10.244.0.0/16 \
  --conntrack-max-per-core 0 --conntrack-min 0 --oom-score-adj 0
