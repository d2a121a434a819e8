# Alert rules for Prometheus. They need the job of the nodes to be named carillon. docs/operations/monitoring.md shows
# how to load them and how to scrape the nodes.
groups:
  - name: carillon
    rules:
      - alert: CarillonNodeDown
        expr: up{job="carillon"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: The other nodes continue, with one fewer replica of each message. Read the log of this node, and start it again.
      - alert: CarillonAllDown
        expr: absent(carillon_ready{job="carillon"} == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node accepts requests
          description: Nobody can publish or subscribe. Start the nodes. If all of them had stopped, the retained messages are lost.
      - alert: CarillonNotReady
        expr: carillon_ready{job="carillon"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running but accepts no requests"
          description: Its /readyz and its log say why. `carillon doctor` names the remedy.
      - alert: CarillonNetworkPartition
        expr: carillon_has_quorum{job="carillon"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has less than half of the nodes in its view"
          description: Both sides of a network partition continue, and exchange their messages afterwards. Repair the network between the peer ports, or use `carillon remove` for crashed nodes that will not return.
      - alert: CarillonSkew
        expr: max(carillon_subscriber_skew{job="carillon"}) > 0.2 and sum(carillon_subscribers{job="carillon"}) > 100
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Subscribers are spread unevenly over the nodes
          description: The nodes cannot move their clients. Look for a sticky proxy, or one that lacks a node. See docs/operations/troubleshooting.md.
      - alert: CarillonMemberPartitioned
        expr: carillon_cluster_members{job="carillon", state="partitioned"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is connected to a node in another view"
          description: The nodes cannot agree on a view. Look for a connection that works in only one direction.
      - alert: CarillonFlapping
        expr: increase(carillon_view_changes_total{job="carillon"}[10m]) > 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has changed its view {{ $value }} times in ten minutes"
          description: Publishes wait during each change. Look for an overloaded machine or an unstable network.
      - alert: CarillonReplicationLag
        expr: carillon_replication_lag_messages{job="carillon"} > 1000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} messages behind {{ $labels.instance }}"
          description: The slowest node delays all publishes. Check its CPU and its network, or stop it.
      - alert: CarillonPublishSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(carillon_publish_duration_seconds_bucket{job="carillon"}[5m]))) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 publish latency of {{ $labels.instance }} is above one second"
          description: Look for the slowest node (carillon_replication_lag_messages), for CPU saturation, and for network problems.
      - alert: CarillonGaps
        expr: sum by (instance) (rate(carillon_gaps_total{job="carillon", reason=~"evicted|data_lost"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports missing messages to subscribers"
          description: They reconnect after the messages were dropped. Retain more (--retention-count, --retention-seconds, --retention-bytes). With the reason data_lost, the nodes that had the messages have crashed.
      - alert: CarillonLimitReached
        expr: sum by (instance) (rate(carillon_limits_reached_total{job="carillon", limit!="queue_delay"}[5m])) > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because a limit is reached"
          description: carillon_limits_reached_total names the limit. Raise it, or add a node.
      - alert: CarillonOverloaded
        expr: rate(carillon_requests_shed_total{job="carillon"}[1m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks CPU time and sheds requests"
          description: Connected users are still served. Add workers, nodes or CPU, or reduce the load. See docs/operations/sizing.md.
      - alert: CarillonNearLimit
        expr: >-
          sum by (instance) (carillon_subscribers{job="carillon", transport!="poll"}) / on (instance) group_right carillon_limit{limit="streaming_connections"} > 0.75
          or carillon_http_connections{job="carillon"} / on (instance) group_right carillon_limit{limit="connections"} > 0.75
          or carillon_memory_bytes{job="carillon"} / on (instance) group_right carillon_limit{limit="memory"} > 0.75
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of {{ $labels.limit }}"
          description: Add a node, or raise that limit (--max-streaming-connections, --max-connections or --max-memory).
      - alert: CarillonQuotaNearlyFull
        expr: carillon_quota_usage_ratio{job="carillon"} >= 0.75
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota {{ $labels.quota }}"
          description: At 100%, new last values or revocations are refused with quota_exceeded. `carillon doctor` says what to raise.
      - alert: CarillonFull
        expr: carillon_subscriber_capacity_remaining{job="carillon"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no capacity for more subscribers"
          description: "`carillon doctor` names the limit. Raise it, or add a node."
      - alert: CarillonNoFailoverCapacity
        expr: carillon_failover_shortfall{job="carillon"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "If {{ $labels.instance }} fails, {{ $value }} of its subscribers will find no capacity"
          description: The same holds for a rolling restart. Add a node, or raise the limits of all nodes.
      - alert: CarillonSlowConsumers
        expr: sum by (instance) (rate(carillon_slow_consumer_disconnects_total{job="carillon"}[5m])) > 1
        for: 5m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} disconnects subscribers that read too slowly"
          description: They continue without a loss when they reconnect. Look at their network, or send them fewer channels.
      - alert: CarillonReconnectStorm
        expr: sum by (instance) (rate(carillon_http_requests_total{job="carillon"}[1m])) > 5 * sum by (instance) (rate(carillon_http_requests_total{job="carillon"}[1h])) + 100
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives far more requests than usual"
          description: Clients are probably retrying without backoff. Find them in the log of the proxy, and limit them with --publish-rate or in the proxy.
      - alert: CarillonStateNotSaved
        expr: carillon_state_file_failing{job="carillon"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its state file"
          description: The node keeps serving, but recent bans and last values may be lost if all nodes stop. Free some disk space; the log of the node has the error.
      - alert: CarillonTrytonLost
        expr: carillon_tryton_listening{job="carillon"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not receive the notifications of {{ $labels.database }}"
          description: If no other node receives them either, they are lost. Check PostgreSQL and --tryton-listen; the log of the node has the reason.
      - alert: CarillonCertificateEnds
        expr: carillon_certificate_remaining_seconds{job="carillon"} < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Renew the file of --{{ $labels.file }}, and reload the node. Otherwise clients and nodes can't connect any more.
