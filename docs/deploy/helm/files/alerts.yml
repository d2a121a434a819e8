# Alert rules for Prometheus. docs/operations/monitoring.md shows how to load them and how to scrape the nodes.
# The selector job!="" matches every job. The Helm chart replaces it with the labels of its release.
groups:
  - name: carillon
    rules:
      - alert: CarillonNodeDown
        expr: up{job!=""} == 0 and on (namespace, job, instance) last_over_time(carillon_ready[1d])
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: The other nodes continue, with one fewer replica of each message. Read the log of this node, and start it again.
          runbook_url: docs/operations/troubleshooting.md#carillonnodedown
      - alert: CarillonAllDown
        expr: >-
          group by (namespace, job) (last_over_time(carillon_ready{job!=""}[1d]))
          unless on (namespace, job) carillon_ready{job!=""} == 1
          or on () absent(carillon_ready{job!=""})
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No node accepts requests
          description: Nobody can publish or subscribe. Start the nodes. If all of them had stopped, the retained messages are lost.
          runbook_url: docs/operations/troubleshooting.md#carillonalldown
      - alert: CarillonNotReady
        expr: carillon_ready{job!=""} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running but accepts no requests"
          description: Its /readyz and its log say why. `carillon doctor` names the remedy.
          runbook_url: docs/operations/troubleshooting.md#carillonnotready
      - alert: CarillonNetworkPartition
        expr: carillon_has_quorum{job!=""} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has less than half of the nodes in its view"
          description: Both sides of a network partition continue, and exchange their messages afterwards. Repair the network between the peer ports, or use `carillon remove` for crashed nodes that will not return.
          runbook_url: docs/operations/troubleshooting.md#carillonnetworkpartition
      - alert: CarillonSkew
        expr: max by (namespace, job) (carillon_subscriber_skew{job!=""}) > 0.2 and sum by (namespace, job) (carillon_subscribers{job!=""}) > 100
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Subscribers are spread unevenly over the nodes
          description: The nodes cannot move their clients. Look for a sticky proxy, or one that lacks a node. See docs/operations/troubleshooting.md.
          runbook_url: docs/operations/troubleshooting.md#carillonskew
      - alert: CarillonMemberPartitioned
        expr: carillon_cluster_members{job!="", state="partitioned"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is connected to a node in another view"
          description: The nodes cannot agree on a view. Look for a connection that works in only one direction.
          runbook_url: docs/operations/troubleshooting.md#carillonmemberpartitioned
      - alert: CarillonFlapping
        expr: increase(carillon_view_changes_total{job!=""}[10m]) > 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has changed its view {{ $value }} times in ten minutes"
          description: Publishes wait during each change. Look for an overloaded machine or an unstable network.
          runbook_url: docs/operations/troubleshooting.md#carillonflapping
      - alert: CarillonReplicationLag
        expr: carillon_replication_lag_messages{job!=""} > 1000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} messages behind {{ $labels.instance }}"
          description: The slowest node delays all publishes. Check its CPU and its network, or stop it.
          runbook_url: docs/operations/troubleshooting.md#carillonreplicationlag
      - alert: CarillonPublishSlow
        expr: histogram_quantile(0.99, sum by (namespace, job, instance, le) (rate(carillon_publish_duration_seconds_bucket{job!=""}[5m]))) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The p99 publish latency of {{ $labels.instance }} is above one second"
          description: Look for the slowest node (carillon_replication_lag_messages), for CPU saturation, and for network problems.
          runbook_url: docs/operations/troubleshooting.md#carillonpublishslow
      - alert: CarillonGaps
        expr: sum by (namespace, job, instance) (rate(carillon_gaps_total{job!="", reason=~"evicted|data_lost"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports missing messages to subscribers"
          description: They reconnect after the messages were dropped. Retain more (--retention-count, --retention-seconds, --retention-bytes). With the reason data_lost, the nodes that had the messages have crashed.
          runbook_url: docs/operations/troubleshooting.md#carillongaps
      - alert: CarillonLimitReached
        expr: sum by (namespace, job, instance) (rate(carillon_limits_reached_total{job!="", limit!="queue_delay"}[5m])) > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because a limit is reached"
          description: carillon_limits_reached_total names the limit. Raise it, or add a node.
          runbook_url: docs/operations/troubleshooting.md#carillonlimitreached
      - alert: CarillonOverloaded
        expr: rate(carillon_requests_shed_total{job!=""}[1m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks CPU time and sheds requests"
          description: Connected users are still served. Add workers, nodes or CPU, or reduce the load. See docs/operations/sizing.md.
          runbook_url: docs/operations/troubleshooting.md#carillonoverloaded
      - alert: CarillonNearLimit
        expr: >-
          sum by (namespace, job, instance) (carillon_subscribers{job!="", transport!="poll"}) / on (namespace, job, instance) group_right carillon_limit{limit="streaming_connections"} > 0.75
          or carillon_http_connections{job!=""} / on (namespace, job, instance) group_right carillon_limit{limit="connections"} > 0.75
          or carillon_memory_bytes{job!=""} / on (namespace, job, instance) group_right carillon_limit{limit="memory"} > 0.75
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of {{ $labels.limit }}"
          description: Add a node, or raise that limit (--max-streaming-connections, --max-connections or --max-memory).
          runbook_url: docs/operations/troubleshooting.md#carillonnearlimit
      - alert: CarillonQuotaNearlyFull
        expr: carillon_quota_usage_ratio{job!=""} >= 0.75
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota {{ $labels.quota }}"
          description: At 100%, new last values, revocations or purges are refused with quota_exceeded. `carillon doctor` says what to raise.
          runbook_url: docs/operations/troubleshooting.md#carillonquotanearlyfull
      - alert: CarillonFull
        expr: carillon_subscriber_capacity_remaining{job!=""} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no capacity for more subscribers"
          description: "`carillon doctor` names the limit. Raise it, or add a node."
          runbook_url: docs/operations/troubleshooting.md#carillonfull
      - alert: CarillonNoFailoverCapacity
        expr: carillon_failover_shortfall{job!=""} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "If {{ $labels.instance }} fails, {{ $value }} of its subscribers will find no capacity"
          description: The same holds for a rolling restart. Add a node, or raise the limits of all nodes.
          runbook_url: docs/operations/troubleshooting.md#carillonnofailovercapacity
      - alert: CarillonSlowConsumers
        expr: sum by (namespace, job, instance) (rate(carillon_slow_consumer_disconnects_total{job!=""}[5m])) > 1
        for: 5m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} disconnects subscribers that read too slowly"
          description: They continue without a loss when they reconnect. Look at their network, or send them fewer channels.
          runbook_url: docs/operations/troubleshooting.md#carillonslowconsumers
      - alert: CarillonReconnectStorm
        expr: sum by (namespace, job, instance) (rate(carillon_http_requests_total{job!=""}[1m])) > 5 * sum by (namespace, job, instance) (rate(carillon_http_requests_total{job!=""}[1h])) + 100
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives far more requests than usual"
          description: Clients are probably retrying without backoff. Find them in the log of the proxy, and limit them with --publish-rate or in the proxy.
          runbook_url: docs/operations/troubleshooting.md#carillonreconnectstorm
      - alert: CarillonStateNotSaved
        expr: carillon_state_file_failing{job!=""} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its state file"
          description: The node keeps serving, but recent bans and last values may be lost if all nodes stop. Free some disk space; the log of the node has the error.
          runbook_url: docs/operations/troubleshooting.md#carillonstatenotsaved
      - alert: CarillonWebhookFailing
        expr: max by (namespace, job) (carillon_webhook_failing{job!=""}) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Webhooks cannot be delivered
          description: Your backend receives no online status or no messages. The cluster keeps retrying, and `carillon doctor` has the reason.
          runbook_url: docs/operations/troubleshooting.md#carillonwebhookfailing
      - alert: CarillonWebhookGaps
        expr: sum by (namespace, job) (increase(carillon_webhook_gaps_total{job!=""}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: Messages were gone before they could be posted as webhooks
          description: Your backend has received a gap. The log event webhook_gap has the tenant and the reason.
          runbook_url: docs/operations/troubleshooting.md#carillonwebhookgaps
      - alert: CarillonOutboxFailing
        expr: max by (namespace, job) (carillon_outbox_failing{job!=""}) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: The outbox is blocked, or a node cannot use its database
          description: The rows wait in the table. The nodes keep retrying, and `carillon doctor` has the reason.
          runbook_url: docs/operations/troubleshooting.md#carillonoutboxfailing
      - alert: CarillonOutboxRefused
        expr: max by (namespace, job) (carillon_outbox_marked_rows{job!=""}) > 0
        labels: { severity: warning }
        annotations:
          summary: Rows of the outbox were refused
          description: They have not taken effect, and their column error says why. Later rows go on.
          runbook_url: docs/operations/troubleshooting.md#carillonoutboxrefused
      - alert: CarillonTrytonLost
        expr: carillon_tryton_listening{job!=""} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not receive the notifications of {{ $labels.database }}"
          description: If no other node receives them either, they are lost. Check PostgreSQL and --tryton-listen; the log of the node has the reason.
          runbook_url: docs/operations/troubleshooting.md#carillontrytonlost
      - alert: CarillonCertificateEnds
        expr: carillon_certificate_remaining_seconds{job!=""} < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Renew the file of --{{ $labels.file }}, and reload the node. Otherwise clients and nodes can't connect any more.
          runbook_url: docs/operations/troubleshooting.md#carilloncertificateends
