# Unit tests for `promtool test rules`. Series have one sample a minute, from time 0.
rule_files: [../../../docs/monitoring/alerts.yml]

tests:
  - name: an expired token lasts, and a rejected client does not
    interval: 1m
    input_series:
      - { series: 'kenger_problems_by_code{instance="a",code="token_expired"}', values: "1x4 stale" }
      - { series: 'kenger_problems_by_code{instance="b",code="token_expired"}', values: "1x10" }
      - { series: 'kenger_problems_by_code{instance="b",code="client_rejected"}', values: "1x5 stale" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerProblem
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerProblem
        exp_alerts:
          - exp_labels: { severity: warning, code: token_expired }
            exp_annotations:
              summary: The cluster has had the problem token_expired for 10 minutes
              description: >-
                `kengerctl cluster status` says what it concerns, and has the remedy. Problems of tokens and
                webhooks need an admin's token.

  - name: services are stopped or broken during maintenance, and the operators try them
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_requests_total{instance="a",class="5xx"}', values: "0+1000x30" }
      - { series: 'kenger_gateway_errors_total{instance="a",code="maintenance"}', values: "0+1000x30" }
      - { series: 'kenger_gateway_maintenance{instance="a",namespace="shop"}', values: "1x30" }
      - { series: 'kenger_gateway_routable_nodes{instance="a",namespace="shop"}', values: "0x30" }
      - { series: 'kenger_gateway_maintenance{instance="a",namespace="blog"}', values: "1x30" }
      - { series: 'kenger_gateway_panic{instance="a",namespace="blog"}', values: "1x30" }
      - { series: 'kenger_gateway_version_errors_total{instance="b",namespace="blog"}', values: "0+20x30" }
      - { series: 'kenger_gateway_version_failures_total{instance="b",namespace="blog"}', values: "0x30" }
      - { series: 'kenger_gateway_version_requests_total{instance="b",namespace="blog"}', values: "0+20x30" }
    promql_expr_test:
      - { expr: "count_over_time(ALERTS[30m])", eval_time: 30m, exp_samples: [] }

  - name: maintenance hides no failure of another site, nor its own service's once it is over
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_requests_total{instance="a",class="5xx"}', values: "0+10010x15" }
      - { series: 'kenger_gateway_requests_total{instance="a",class="2xx"}', values: "0+90x15" }
      - { series: 'kenger_gateway_errors_total{instance="a",code="maintenance"}', values: "0+10000x15" }
      - { series: 'kenger_gateway_maintenance{instance="a",namespace="wiki"}', values: "1x15" }
      - { series: 'kenger_gateway_maintenance{instance="a",namespace="shop"}', values: "1x5 0x10" }
      - { series: 'kenger_gateway_routable_nodes{instance="a",namespace="shop"}', values: "0x15" }
      - { series: 'kenger_gateway_maintenance{instance="a",namespace="blog"}', values: "0x15" }
      - { series: 'kenger_gateway_panic{instance="a",namespace="blog"}', values: "1x15" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="KengerGatewayErrorRate"}', value: 1 }
          - { labels: '{alertname="KengerNoRoutableNodes"}', value: 1 }
          - { labels: '{alertname="KengerNodesUnhealthy"}', value: 1 }

  - name: a member is down; another one restarts
    interval: 1m
    input_series:
      - { series: 'up{job="kenger-member",instance="a"}', values: "0x10" }
      - { series: 'up{job="kenger-member",instance="b"}', values: "1 1 1 1 0 0 1x4" }
      - { series: 'up{job="kenger-gateway",instance="c"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerMemberDown
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerMemberDown
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: kenger-member }
            exp_annotations:
              summary: Member a is down
              description: >-
                Read its log (`journalctl -u kenger-member`) and start it. If it runs, Prometheus's Targets
                page has the error, such as an expired token or an old CA file.

  - name: a cluster has no leader, one is down, and one has an isolated member
    interval: 1m
    input_series:
      - { series: 'up{job="kenger-member",cluster="split",instance="a"}', values: "1x5" }
      - { series: 'kenger_member_has_leader{cluster="split",instance="a"}', values: "1 1 0x3" }
      - { series: 'up{job="kenger-member",cluster="down",instance="b"}', values: "1 1 0x3" }
      - { series: 'kenger_member_has_leader{cluster="down",instance="b"}', values: "1 1 stale" }
      - { series: 'up{job="kenger-member",cluster="fine",instance="c"}', values: "1x5" }
      - { series: 'kenger_member_has_leader{cluster="fine",instance="c"}', values: "0x5" }
      - { series: 'kenger_member_has_leader{cluster="fine",instance="d"}', values: "1x5" }
    alert_rule_test:
      - eval_time: 2m
        alertname: KengerNoLeader
        exp_alerts: []
      - eval_time: 3m
        alertname: KengerNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, cluster: split }
            exp_annotations:
              summary: No member reports a leader that commits writes
              description: &KengerNoLeader >-
                Writes, rollouts and certificate renewals have stopped; gateways keep their last known nodes.
                Repair the members, disks and links that `kengerctl cluster status` names. If a majority is lost for
                good, see `kenger recover`.
          - exp_labels: { severity: critical, cluster: down }
            exp_annotations:
              summary: No member reports a leader that commits writes
              description: *KengerNoLeader

  - name: clusters of several sizes lose voters
    interval: 1m
    input_series:
      - { series: 'kenger_raft_voters_reachable{cluster="1 of 1"}', values: "1x10" }
      - { series: 'kenger_raft_voters{cluster="1 of 1"}', values: "1x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="2 of 2"}', values: "2x10" }
      - { series: 'kenger_raft_voters{cluster="2 of 2"}', values: "2x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="2 of 3"}', values: "2x10" }
      - { series: 'kenger_raft_voters{cluster="2 of 3"}', values: "3x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="3 of 3"}', values: "3x10" }
      - { series: 'kenger_raft_voters{cluster="3 of 3"}', values: "3x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="3 of 4"}', values: "3x10" }
      - { series: 'kenger_raft_voters{cluster="3 of 4"}', values: "4x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="3 of 5"}', values: "3x10" }
      - { series: 'kenger_raft_voters{cluster="3 of 5"}', values: "5x10" }
      - { series: 'kenger_raft_voters_reachable{cluster="4 of 5"}', values: "4x10" }
      - { series: 'kenger_raft_voters{cluster="4 of 5"}', values: "5x10" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerQuorumAtRisk
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerQuorumAtRisk
        exp_alerts:
          - exp_labels: { severity: critical, cluster: 2 of 3 }
            exp_annotations:
              summary: Only 2 voters respond; one more failure stops all writes
              description: &KengerQuorumAtRisk >-
                Do not restart another member. `kengerctl cluster status` has the cause and the remedy.
          - exp_labels: { severity: critical, cluster: 3 of 4 }
            exp_annotations:
              summary: Only 3 voters respond; one more failure stops all writes
              description: *KengerQuorumAtRisk
          - exp_labels: { severity: critical, cluster: 3 of 5 }
            exp_annotations:
              summary: Only 3 voters respond; one more failure stops all writes
              description: *KengerQuorumAtRisk

  - name: members are isolated or behind until the leader is lost
    interval: 1m
    input_series:
      - { series: 'kenger_member_has_leader{instance="leader"}', values: "1x15" }
      - { series: 'kenger_member_is_caught_up{instance="leader"}', values: "1x15" }
      - { series: 'kenger_member_has_leader{instance="isolated"}', values: "0x15" }
      - { series: 'kenger_member_is_caught_up{instance="isolated"}', values: "1x15" }
      - { series: 'kenger_member_has_leader{instance="behind"}', values: "1x15" }
      - { series: 'kenger_member_is_caught_up{instance="behind"}', values: "0x15" }
      - { series: 'kenger_member_is_leader{instance="leader"}', values: "1x10 0x4" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerMemberOutOfSync
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerMemberOutOfSync
        exp_alerts:
          - exp_labels: { severity: warning, instance: isolated }
            exp_annotations:
              summary: Member isolated does not follow the leader
              description: &KengerMemberOutOfSync >-
                It is cut off or far behind. Run `kenger doctor` on its machine to check the disk and the
                connections to the other members.
          - exp_labels: { severity: warning, instance: behind }
            exp_annotations:
              summary: Member behind does not follow the leader
              description: *KengerMemberOutOfSync
      - eval_time: 11m
        alertname: KengerMemberOutOfSync
        exp_alerts: []

  - name: the term changes every minute, or jumps once
    interval: 1m
    input_series:
      - { series: 'kenger_raft_term{cluster="a"}', values: "1+1x6" }
      - { series: 'kenger_raft_term{cluster="b"}', values: "1 1 900x4" }
    alert_rule_test:
      - eval_time: 5m
        alertname: KengerLeaderFlapping
        exp_alerts: []
      - eval_time: 6m
        alertname: KengerLeaderFlapping
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: The leader has changed 6 times in 15 minutes
              description: >-
                Look for restarts, CPU starvation and packet loss. On slow links, `kenger doctor` prints
                suitable election timeouts.

  - name: a disk loses 3 GB an hour
    interval: 1m
    input_series:
      - { series: 'kenger_disk_free_bytes{instance="filling"}', values: "30e9-50e6x90" }
      - { series: 'kenger_disk_size_bytes{instance="filling"}', values: "100e9x90" }
      - { series: 'kenger_disk_free_bytes{instance="steady"}', values: "30e9x90" }
      - { series: 'kenger_disk_size_bytes{instance="steady"}', values: "100e9x90" }
      - { series: 'kenger_disk_free_bytes{instance="roomy"}', values: "90e9-100e6x90" }
      - { series: 'kenger_disk_size_bytes{instance="roomy"}', values: "100e9x90" }
    alert_rule_test:
      - eval_time: 30m
        alertname: KengerDiskFillingUp
        exp_alerts: []
      - eval_time: 90m
        alertname: KengerDiskFillingUp
        exp_alerts:
          - exp_labels: { severity: warning, instance: filling }
            exp_annotations:
              summary: The disk of member filling will be full within a day
              description: >-
                Find what grows on the file system of the data directory, or enlarge it.

  - name: the threshold depends on the size of the disk
    interval: 1m
    input_series:
      - { series: 'kenger_disk_free_bytes{instance="full"}', values: "900e6x5" }
      - { series: 'kenger_disk_size_bytes{instance="full"}', values: "100e9x5" }
      - { series: 'kenger_disk_free_bytes{instance="large"}', values: "5e9x5" }
      - { series: 'kenger_disk_size_bytes{instance="large"}', values: "100e9x5" }
      - { series: 'kenger_disk_free_bytes{instance="small"}', values: "900e6x5" }
      - { series: 'kenger_disk_size_bytes{instance="small"}', values: "2e9x5" }
      - { series: 'kenger_disk_free_bytes{instance="unmeasured"}', values: "0x5" }
      - { series: 'kenger_disk_size_bytes{instance="unmeasured"}', values: "0x5" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerDiskAlmostFull
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerDiskAlmostFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: full }
            exp_annotations:
              summary: The disk of member full is almost full
              description: >-
                The member writes no backups to this disk, and stops when it is full. Free some space, but
                delete nothing in the data directory.

  - name: syncs take 250 ms or 50 ms, or there are none
    interval: 1m
    input_series:
      - { series: 'kenger_log_sync_duration_seconds_sum{instance="slow"}', values: "0+25x30" }
      - { series: 'kenger_log_sync_duration_seconds_count{instance="slow"}', values: "0+100x30" }
      - { series: 'kenger_log_sync_duration_seconds_sum{instance="fast"}', values: "0+5x30" }
      - { series: 'kenger_log_sync_duration_seconds_count{instance="fast"}', values: "0+100x30" }
      - { series: 'kenger_log_sync_duration_seconds_sum{instance="idle"}', values: "9x30" }
      - { series: 'kenger_log_sync_duration_seconds_count{instance="idle"}', values: "10x30" }
    alert_rule_test:
      - eval_time: 10m
        alertname: KengerDiskSlow
        exp_alerts: []
      - eval_time: 30m
        alertname: KengerDiskSlow
        exp_alerts:
          - exp_labels: { severity: warning, instance: slow }
            exp_annotations:
              summary: An fsync takes 250ms on member slow
              description: >-
                Writes and failovers are slow. Move other I/O off the disk, or the data directory to a local
                SSD.

  - name: hourly backups fail, succeed, or are not configured
    interval: 1m
    input_series:
      - { series: 'kenger_last_backup_time_seconds{instance="failing"}', values: "0x120" }
      - { series: 'kenger_backup_interval_seconds{instance="failing"}', values: "3600x120" }
      - { series: 'kenger_last_backup_time_seconds{instance="fine"}', values: "0x60 3610x60" }
      - { series: 'kenger_backup_interval_seconds{instance="fine"}', values: "3600x120" }
      - { series: 'kenger_last_backup_time_seconds{instance="off"}', values: "0x120" }
    alert_rule_test:
      - eval_time: 90m
        alertname: KengerBackupOverdue
        exp_alerts: []
      - eval_time: 2h
        alertname: KengerBackupOverdue
        exp_alerts:
          - exp_labels: { severity: warning, instance: failing }
            exp_annotations:
              summary: The backup of member failing is overdue
              description: >-
                The member's log has the error. Check the free space and the permissions of `backup_dir`.

  - name: the queue stays filled, or drains
    interval: 1m
    input_series:
      - { series: 'kenger_webhook_queue_events{cluster="a"}', values: "2x20" }
      - { series: 'kenger_webhook_queue_events{cluster="b"}', values: "2x10 0 1x8" }
    alert_rule_test:
      - eval_time: 19m
        alertname: KengerWebhookStuck
        exp_alerts: []
      - eval_time: 20m
        alertname: KengerWebhookStuck
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: Webhook events are not delivered
              description: >-
                The leader's log has the receiver's response. Check that all members have the same
                `webhook_url`.

  - name: a certificate has 6 or 8 days left, or there is none
    interval: 1m
    input_series:
      - { series: 'kenger_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: "518400x15" }
      - { series: 'kenger_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: "691200x15" }
      - { series: 'kenger_tls_certificate_expiry_timestamp_seconds{instance="c"}', values: "0x15" }
    alert_rule_test:
      - eval_time: 14m
        alertname: KengerApiCertificateExpiring
        exp_alerts: []
      - eval_time: 15m
        alertname: KengerApiCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The API certificate of member a has less than a week left
              description: >-
                Renew `tls_cert_file`; the member reloads it. If it is already renewed, `kengerctl tls status`
                says why the new files are rejected.

  - name: a gateway goes down
    interval: 1m
    input_series:
      - { series: 'up{job="kenger-gateway",instance="a"}', values: "1 0 0" }
      - { series: 'up{job="kenger-gateway",instance="b"}', values: "1 1 1" }
      - { series: 'up{job="kenger-member",instance="c"}', values: "0 0 0" }
    alert_rule_test:
      - eval_time: 1m
        alertname: KengerGatewayDown
        exp_alerts: []
      - eval_time: 2m
        alertname: KengerGatewayDown
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: kenger-gateway }
            exp_annotations:
              summary: Gateway a is down
              description: >-
                Read its log (`journalctl -u kenger-gateway`) and start it, or take its address out of DNS or
                the load balancer.

  - name: a gateway stays disconnected; another one reconnects
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_stale{instance="a"}', values: "1x5" }
      - { series: 'kenger_gateway_stale{instance="b"}', values: "1 1 0x3" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerGatewayStale
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerGatewayStale
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: Gateway a is not connected to the registry
              description: >-
                It keeps serving, but misses new nodes, routes and certificates. `/readyz` of its admin API
                has the error; check its token and the network to the members.

  - name: a namespace loses its nodes
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_routable_nodes{instance="a",namespace="shop"}', values: "2 0 0 0" }
      - { series: 'kenger_gateway_routable_nodes{instance="a",namespace="blog"}', values: "1x3" }
    alert_rule_test:
      - eval_time: 2m
        alertname: KengerNoRoutableNodes
        exp_alerts: []
      - eval_time: 3m
        alertname: KengerNoRoutableNodes
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, namespace: shop }
            exp_annotations:
              summary: Gateway a has no node for shop
              description: >-
                Requests get 503. `kengerctl node list` shows whether nodes are missing, offline or at weight
                0. Start the service, or delete its routes.

  - name: a namespace is in panic mode
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_panic{instance="a",namespace="shop"}', values: "1x5" }
      - { series: 'kenger_gateway_panic{instance="a",namespace="blog"}', values: "0x5" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerNodesUnhealthy
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerNodesUnhealthy
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, namespace: shop }
            exp_annotations:
              summary: Too few nodes of shop are healthy on gateway a
              description: >-
                The gateway is in panic mode and also uses unhealthy nodes. `/health` of its admin API has the
                reasons; fix the service or its health path.

  - name: 10% or 4% of many responses are errors, or half of a few
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_requests_total{instance="failing",class="5xx"}', values: "0+100x10" }
      - { series: 'kenger_gateway_requests_total{instance="failing",class="2xx"}', values: "0+900x10" }
      - { series: 'kenger_gateway_requests_total{instance="fine",class="5xx"}', values: "0+40x10" }
      - { series: 'kenger_gateway_requests_total{instance="fine",class="2xx"}', values: "0+960x10" }
      - { series: 'kenger_gateway_requests_total{instance="idle",class="5xx"}', values: "0+1x10" }
      - { series: 'kenger_gateway_requests_total{instance="idle",class="2xx"}', values: "0+1x10" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerGatewayErrorRate
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerGatewayErrorRate
        exp_alerts:
          - exp_labels: { severity: critical, instance: failing }
            exp_annotations:
              summary: 10% of the responses of gateway failing are 5xx
              description: >-
                `kenger_gateway_errors_total` has the gateway's own errors by code, and
                `kenger_gateway_version_errors_total` those of the services by namespace and version.

  - name: errors and missing responses add up
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_version_errors_total{namespace="shop"}', values: "0+40x15" }
      - { series: 'kenger_gateway_version_failures_total{namespace="shop"}', values: "0+40x15" }
      - { series: 'kenger_gateway_version_requests_total{namespace="shop"}', values: "0+1000x15" }
      - { series: 'kenger_gateway_version_errors_total{namespace="blog"}', values: "0+20x15" }
      - { series: 'kenger_gateway_version_failures_total{namespace="blog"}', values: "0+20x15" }
      - { series: 'kenger_gateway_version_requests_total{namespace="blog"}', values: "0+1000x15" }
      - { series: 'kenger_gateway_version_errors_total{namespace="idle"}', values: "0+1x15" }
      - { series: 'kenger_gateway_version_failures_total{namespace="idle"}', values: "0+0x15" }
      - { series: 'kenger_gateway_version_requests_total{namespace="idle"}', values: "0+2x15" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerServiceErrorRate
        exp_alerts: []
      - eval_time: 15m
        alertname: KengerServiceErrorRate
        exp_alerts:
          - exp_labels: { severity: warning, namespace: shop }
            exp_annotations:
              summary: 8% of the requests to shop fail
              description: >-
                Its nodes return 5xx or no complete response. Kenger's dashboard shows the version; read the
                service's log, or return to the previous version.

  - name: gateways stay at their limit, or reach it once
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_evicted_connections_total{instance="evicting"}', values: "0+5x15" }
      - { series: 'kenger_gateway_accept_errors_total{instance="evicting"}', values: "0x15" }
      - { series: 'kenger_gateway_evicted_connections_total{instance="rejecting"}', values: "0x15" }
      - { series: 'kenger_gateway_accept_errors_total{instance="rejecting"}', values: "0+5x15" }
      - { series: 'kenger_gateway_evicted_connections_total{instance="burst"}', values: "0 0 90x13" }
      - { series: 'kenger_gateway_accept_errors_total{instance="burst"}', values: "0x15" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerGatewayConnectionLimit
        exp_alerts: []
      - eval_time: 15m
        alertname: KengerGatewayConnectionLimit
        exp_alerts:
          - exp_labels: { severity: warning, instance: evicting }
            exp_annotations:
              summary: Gateway evicting closes idle connections or cannot accept new ones
              description: &KengerGatewayConnectionLimit >-
                Raise `connections_max` and the open file limit (`LimitNOFILE=`), or add a gateway.
          - exp_labels: { severity: warning, instance: rejecting }
            exp_annotations:
              summary: Gateway rejecting closes idle connections or cannot accept new ones
              description: *KengerGatewayConnectionLimit

  - name: an order fails repeatedly; another one succeeds
    interval: 1m
    input_series:
      - { series: 'kenger_certificate_state{name="a",state="renewing"}', values: "1x9 stale" }
      - { series: 'kenger_certificate_state{name="a",state="failing"}', values: "_x10 1x50" }
      - { series: 'kenger_certificate_state{name="b",state="pending"}', values: "1x9 stale" }
      - { series: 'kenger_certificate_state{name="b",state="valid"}', values: "_x10 1x50" }
    alert_rule_test:
      - eval_time: 59m
        alertname: KengerCertificateOrderFailing
        exp_alerts: []
      - eval_time: 1h
        alertname: KengerCertificateOrderFailing
        exp_alerts:
          - exp_labels: { severity: warning, name: a }
            exp_annotations:
              summary: Certificate a cannot be issued or renewed
              description: >-
                `kengerctl cert list` has the error. The host's DNS and port 80 must lead to a gateway, and
                the members must reach the CA. Then run `kengerctl cert renew HOST --wait`.

  - name: two members report the same certificate
    interval: 1m
    input_series:
      - { series: 'kenger_certificate_state{instance="1",name="a",state="expiring"}', values: "1x15" }
      - { series: 'kenger_certificate_state{instance="2",name="a",state="expiring"}', values: "1x15" }
      - { series: 'kenger_certificate_state{instance="1",name="b",state="valid"}', values: "1x15" }
    alert_rule_test:
      - eval_time: 14m
        alertname: KengerCertificateExpiring
        exp_alerts: []
      - eval_time: 15m
        alertname: KengerCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: warning, name: a }
            exp_annotations:
              summary: Certificate a expires soon, and nothing renews it
              description: >-
                Upload a new one with `kengerctl cert add`, or run `kengerctl acme enable`.

  - name: the threshold depends on the lifetime
    interval: 1m
    input_series:
      - { series: 'kenger_certificate_issued_timestamp_seconds{name="2 of 90 days"}', values: "-7603200x5" }
      - { series: 'kenger_certificate_expiry_timestamp_seconds{name="2 of 90 days"}', values: "172800x5" }
      - { series: 'kenger_certificate_state{name="2 of 90 days",state="failing"}', values: "1x5" }
      - { series: 'kenger_certificate_issued_timestamp_seconds{name="expired"}', values: "-7862400x5" }
      - { series: 'kenger_certificate_expiry_timestamp_seconds{name="expired"}', values: "-86400x5" }
      - { series: 'kenger_certificate_state{name="expired",state="expired"}', values: "1x5" }
      - { series: 'kenger_certificate_issued_timestamp_seconds{name="4 of 90 days"}', values: "-7430400x5" }
      - { series: 'kenger_certificate_expiry_timestamp_seconds{name="4 of 90 days"}', values: "345600x5" }
      - { series: 'kenger_certificate_state{name="4 of 90 days",state="failing"}', values: "1x5" }
      - { series: 'kenger_certificate_issued_timestamp_seconds{name="2 of 6 days"}', values: "-345600x5" }
      - { series: 'kenger_certificate_expiry_timestamp_seconds{name="2 of 6 days"}', values: "172800x5" }
      - { series: 'kenger_certificate_state{name="2 of 6 days",state="valid"}', values: "1x5" }
      - { series: 'kenger_certificate_issued_timestamp_seconds{name="unused"}', values: "-7603200x5" }
      - { series: 'kenger_certificate_expiry_timestamp_seconds{name="unused"}', values: "172800x5" }
      - { series: 'kenger_certificate_state{name="unused",state="unused"}', values: "1x5" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerCertificateAboutToExpire
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerCertificateAboutToExpire
        exp_alerts:
          - exp_labels: { severity: critical, name: 2 of 90 days }
            exp_annotations:
              summary: Certificate 2 of 90 days is about to expire, or has expired
              description: &KengerCertificateAboutToExpire >-
                `kengerctl cert list` says why it was not renewed. Upload one with `kengerctl cert add`, or
                remove it with `kengerctl cert delete` if it is no longer needed.
          - exp_labels: { severity: critical, name: expired }
            exp_annotations:
              summary: Certificate expired is about to expire, or has expired
              description: *KengerCertificateAboutToExpire

  - name: a gateway never gets a key; another one does
    interval: 1m
    input_series:
      - { series: 'kenger_gateway_certificate_keys_missing{instance="a"}', values: "1x10" }
      - { series: 'kenger_gateway_certificate_keys_missing{instance="b"}', values: "1 0x9" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerCertificateKeyMissing
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerCertificateKeyMissing
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: Gateway a lacks the key of a certificate
              description: >-
                It serves the previous certificate, or none. Its token needs the grant `keys`, and its
                connection to the members needs TLS.

  - name: a rollback is reported for an hour
    interval: 1m
    input_series:
      - { series: 'kenger_rollout_state{namespace="shop",version="v2",state="running"}', values: "1 1 stale" }
      - { series: 'kenger_rollout_state{namespace="shop",version="v2",state="rolled_back"}', values: "_ _ 1x70" }
      - { series: 'kenger_rollout_changed_timestamp_seconds{namespace="shop",version="v2"}', values: "0 0 120x70" }
      - { series: 'kenger_rollout_state{namespace="blog",version="v2",state="done"}', values: "1x70" }
      - { series: 'kenger_rollout_changed_timestamp_seconds{namespace="blog",version="v2"}', values: "0x70" }
    alert_rule_test:
      - eval_time: 1m
        alertname: KengerRolloutRolledBack
        exp_alerts: []
      - eval_time: 2m
        alertname: KengerRolloutRolledBack
        exp_alerts:
          - exp_labels: { severity: warning, namespace: shop, version: v2 }
            exp_annotations:
              summary: Version v2 of shop was rolled back
              description: >-
                The stable version serves all requests. `kengerctl rollout status NAMESPACE` has the reason.
      - eval_time: 63m
        alertname: KengerRolloutRolledBack
        exp_alerts: []

  - name: a rollout is blocked; an operator has paused another one
    interval: 1m
    input_series:
      - { series: 'kenger_rollout_state{namespace="shop",version="v2",state="blocked"}', values: "1x30" }
      - { series: 'kenger_rollout_state{namespace="blog",version="v2",state="paused"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 29m
        alertname: KengerRolloutBlocked
        exp_alerts: []
      - eval_time: 30m
        alertname: KengerRolloutBlocked
        exp_alerts:
          - exp_labels: { severity: warning, namespace: shop, version: v2 }
            exp_annotations:
              summary: The rollout of shop to v2 is blocked
              description: >-
                `kengerctl rollout status NAMESPACE` has the reason. Remove the cause, or decide with
                `kengerctl rollout promote` or `abort`.

  - name: processes use 90% or 70% of their limit
    interval: 1m
    input_series:
      - { series: 'process_open_fds{job="kenger-gateway",instance="a"}', values: "900x10" }
      - { series: 'process_max_fds{job="kenger-gateway",instance="a"}', values: "1000x10" }
      - { series: 'process_open_fds{job="kenger-member",instance="b"}', values: "700x10" }
      - { series: 'process_max_fds{job="kenger-member",instance="b"}', values: "1000x10" }
      - { series: 'process_open_fds{job="other",instance="c"}', values: "900x10" }
      - { series: 'process_max_fds{job="other",instance="c"}', values: "1000x10" }
    alert_rule_test:
      - eval_time: 9m
        alertname: KengerFileDescriptorsLow
        exp_alerts: []
      - eval_time: 10m
        alertname: KengerFileDescriptorsLow
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: kenger-gateway }
            exp_annotations:
              summary: kenger-gateway a uses 90% of its open file limit
              description: >-
                Raise the limit (`LimitNOFILE=`, `ulimit -n`) and restart the process.

  - name: a member restarts every minute
    interval: 1m
    input_series:
      - { series: 'process_start_time_seconds{job="kenger-member",instance="a"}', values: "0+60x5" }
      - { series: 'process_start_time_seconds{job="kenger-gateway",instance="b"}', values: "0 60x4" }
      - { series: 'process_start_time_seconds{job="other",instance="c"}', values: "0+60x5" }
    alert_rule_test:
      - eval_time: 4m
        alertname: KengerRestartLoop
        exp_alerts: []
      - eval_time: 5m
        alertname: KengerRestartLoop
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, job: kenger-member }
            exp_annotations:
              summary: kenger-member a has restarted 5 times in 15 minutes
              description: >-
                Its log has the cause; the kernel's log shows out-of-memory kills. A gateway's reloads also
                count as restarts.
