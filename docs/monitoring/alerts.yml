# Prometheus alert rules for Kenger. They expect the jobs `kenger-member` and `kenger-gateway`, and tell
# clusters apart by the optional label `cluster`.
#
# critical: requests or writes fail, or one more fault makes them fail. warning: can wait for office hours.
groups:
  - name: kenger-problems
    rules:
      - alert: KengerProblem
        # Names no codes, so that it also covers those of later releases. The rules below fire sooner or say more,
        # but see only the members and gateways that are scraped.
        expr: max by (cluster, code) (kenger_problems_by_code) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The cluster has had the problem {{ $labels.code }} for 10 minutes
          description: >-
            `kengerctl cluster status` says what it concerns, and has the remedy. Problems of tokens and
            webhooks need an admin's token.

  - name: kenger-members
    rules:
      - alert: KengerMemberDown
        expr: up{job="kenger-member"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Member {{ $labels.instance }} is down
          description: >-
            Read its log (`journalctl -u kenger-member`) and start it. If it runs, Prometheus's Targets
            page has the error, such as an expired token or an old CA file.

      - alert: KengerNoLeader
        expr: >-
          count by (cluster) (up{job="kenger-member"})
          unless count by (cluster) (kenger_member_has_leader == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No member reports a leader that commits writes
          description: >-
            Writes, rollouts and certificate renewals have stopped; gateways keep their last known nodes.
            Repair the members, disks and links that `kengerctl cluster status` names. If a majority is lost for
            good, see `kenger recover`.

      - alert: KengerQuorumAtRisk
        # Silent while all voters respond, even in a cluster too small to tolerate a failure.
        expr: >-
          max by (cluster) (
            kenger_raft_voters_reachable < kenger_raft_voters
            and kenger_raft_voters_reachable - 1 <= kenger_raft_voters / 2
          )
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: Only {{ $value }} voters respond; one more failure stops all writes
          description: >-
            Do not restart another member. `kengerctl cluster status` has the cause and the remedy.

      - alert: KengerMemberOutOfSync
        expr: >-
          kenger_member_has_leader * kenger_member_is_caught_up == 0
          and on (cluster) kenger_member_is_leader == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Member {{ $labels.instance }} does not follow the leader
          description: >-
            It is cut off or far behind. Run `kenger doctor` on its machine to check the disk and the
            connections to the other members.

      - alert: KengerLeaderFlapping
        # A rolling restart of five members transfers leadership up to five times.
        expr: max by (cluster) (changes(kenger_raft_term[15m])) > 5
        labels: { severity: warning }
        annotations:
          summary: The leader has changed {{ $value }} times in 15 minutes
          description: >-
            Look for restarts, CPU starvation and packet loss. On slow links, `kenger doctor` prints
            suitable election timeouts.

      - alert: KengerDiskFillingUp
        expr: >-
          predict_linear(kenger_disk_free_bytes[6h], 24 * 3600) < 0
          and kenger_disk_free_bytes < kenger_disk_size_bytes * 0.4
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The disk of member {{ $labels.instance }} will be full within a day
          description: Find what grows on the file system of the data directory, or enlarge it.

      - alert: KengerDiskAlmostFull
        # 1 GB, or 10% of a small disk, as in `kengerctl cluster status`.
        expr: kenger_disk_free_bytes < clamp_max(kenger_disk_size_bytes / 10, 1e9)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The disk of member {{ $labels.instance }} is almost full
          description: >-
            The member writes no backups to this disk, and stops when it is full. Free some space, but
            delete nothing in the data directory.

      - alert: KengerDiskSlow
        expr: >-
          rate(kenger_log_sync_duration_seconds_sum[10m])
          / rate(kenger_log_sync_duration_seconds_count[10m]) > 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: An fsync takes {{ $value | humanizeDuration }} on member {{ $labels.instance }}
          description: >-
            Writes and failovers are slow. Move other I/O off the disk, or the data directory to a local
            SSD.

      - alert: KengerBackupOverdue
        expr: time() - kenger_last_backup_time_seconds > kenger_backup_interval_seconds + 600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The backup of member {{ $labels.instance }} is overdue
          description: >-
            The member's log has the error. Check the free space and the permissions of `backup_dir`.

      - alert: KengerWebhookStuck
        # Events expire after an hour.
        expr: max by (cluster) (kenger_webhook_queue_events) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: Webhook events are not delivered
          description: >-
            The leader's log has the receiver's response. Check that all members have the same
            `webhook_url`.

      - alert: KengerApiCertificateExpiring
        expr: (kenger_tls_certificate_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The API certificate of member {{ $labels.instance }} has less than a week left
          description: >-
            Renew `tls_cert_file`; the member reloads it. If it is already renewed, `kengerctl tls status`
            says why the new files are rejected.

  - name: kenger-gateways
    rules:
      - alert: KengerGatewayDown
        expr: up{job="kenger-gateway"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Gateway {{ $labels.instance }} is down
          description: >-
            Read its log (`journalctl -u kenger-gateway`) and start it, or take its address out of DNS or
            the load balancer.

      - alert: KengerGatewayStale
        expr: kenger_gateway_stale == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Gateway {{ $labels.instance }} is not connected to the registry
          description: >-
            It keeps serving, but misses new nodes, routes and certificates. `/readyz` of its admin API
            has the error; check its token and the network to the members.

      - alert: KengerNoRoutableNodes
        expr: kenger_gateway_routable_nodes == 0 unless kenger_gateway_maintenance == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: Gateway {{ $labels.instance }} has no node for {{ $labels.namespace }}
          description: >-
            Requests get 503. `kengerctl node list` shows whether nodes are missing, offline or at weight 0.
            Start the service, or delete its routes.

      - alert: KengerNodesUnhealthy
        expr: kenger_gateway_panic == 1 unless kenger_gateway_maintenance == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Too few nodes of {{ $labels.namespace }} are healthy on gateway {{ $labels.instance }}
          description: >-
            The gateway is in panic mode and also uses unhealthy nodes. `/health` of its admin API has the
            reasons; fix the service or its health path.

      - alert: KengerGatewayErrorRate
        # The 503 of a route in maintenance counts neither as an error nor as a response. The second condition
        # ignores a few errors on an idle site.
        expr: >-
          sum by (cluster, instance) (
            rate(kenger_gateway_requests_total{class="5xx"}[5m])
            or -rate(kenger_gateway_errors_total{code="maintenance"}[5m])
          ) / sum by (cluster, instance) (
            rate(kenger_gateway_requests_total[5m]) or -rate(kenger_gateway_errors_total{code="maintenance"}[5m])
          ) > 0.05
          and sum by (cluster, instance) (
            increase(kenger_gateway_requests_total{class="5xx"}[5m])
            or -increase(kenger_gateway_errors_total{code="maintenance"}[5m])
          ) > 10
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the responses of gateway {{ $labels.instance }} are 5xx"
          description: >-
            `kenger_gateway_errors_total` has the gateway's own errors by code, and
            `kenger_gateway_version_errors_total` those of the services by namespace and version.

      - alert: KengerServiceErrorRate
        expr: >-
          sum by (cluster, namespace) (
            rate(kenger_gateway_version_errors_total[5m]) + rate(kenger_gateway_version_failures_total[5m])
          ) / sum by (cluster, namespace) (rate(kenger_gateway_version_requests_total[5m])) > 0.05
          and sum by (cluster, namespace) (
            increase(kenger_gateway_version_errors_total[5m]) + increase(kenger_gateway_version_failures_total[5m])
          ) > 10
          unless min by (cluster, namespace) (kenger_gateway_maintenance) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.namespace }} fail"
          description: >-
            Its nodes return 5xx or no complete response. Kenger's dashboard shows the version; read the
            service's log, or return to the previous version.

      - alert: KengerGatewayConnectionLimit
        expr: >-
          sum by (cluster, instance) (
            rate(kenger_gateway_evicted_connections_total[5m]) + rate(kenger_gateway_accept_errors_total[5m])
          ) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Gateway {{ $labels.instance }} closes idle connections or cannot accept new ones
          description: Raise `connections_max` and the open file limit (`LimitNOFILE=`), or add a gateway.

  # Every member reports the certificates and the rollouts, so these rules aggregate over the members.
  - name: kenger-certificates
    rules:
      - alert: KengerCertificateOrderFailing
        expr: max by (cluster, name) (kenger_certificate_state{state=~"pending|renewing|failing"})
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Certificate {{ $labels.name }} cannot be issued or renewed
          description: >-
            `kengerctl cert list` has the error. The host's DNS and port 80 must lead to a gateway, and
            the members must reach the CA. Then run `kengerctl cert renew HOST --wait`.

      - alert: KengerCertificateExpiring
        expr: max by (cluster, name) (kenger_certificate_state{state="expiring"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Certificate {{ $labels.name }} expires soon, and nothing renews it
          description: Upload a new one with `kengerctl cert add`, or run `kengerctl acme enable`.

      - alert: KengerCertificateAboutToExpire
        # Three days, or a tenth of the lifetime of a short-lived certificate.
        expr: >-
          max by (cluster, name) (
            kenger_certificate_expiry_timestamp_seconds - time() < clamp_max(
              (kenger_certificate_expiry_timestamp_seconds - kenger_certificate_issued_timestamp_seconds) / 10,
              3 * 86400
            )
            and ignoring (state) kenger_certificate_state{state!="unused"}
          )
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Certificate {{ $labels.name }} is about to expire, or has expired
          description: >-
            `kengerctl cert list` says why it was not renewed. Upload one with `kengerctl cert add`, or
            remove it with `kengerctl cert delete` if it is no longer needed.

      - alert: KengerCertificateKeyMissing
        expr: kenger_gateway_certificate_keys_missing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Gateway {{ $labels.instance }} lacks the key of a certificate
          description: >-
            It serves the previous certificate, or none. Its token needs the grant `keys`, and its
            connection to the members needs TLS.

  - name: kenger-rollouts
    rules:
      - alert: KengerRolloutRolledBack
        # Resolves after an hour, or when the next rollout starts.
        expr: >-
          max by (cluster, namespace, version) (
            kenger_rollout_state{state="rolled_back"}
            and ignoring (state) time() - kenger_rollout_changed_timestamp_seconds < 3600
          )
        labels: { severity: warning }
        annotations:
          summary: Version {{ $labels.version }} of {{ $labels.namespace }} was rolled back
          description: >-
            The stable version serves all requests. `kengerctl rollout status NAMESPACE` has the reason.

      - alert: KengerRolloutBlocked
        expr: max by (cluster, namespace, version) (kenger_rollout_state{state="blocked"})
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: The rollout of {{ $labels.namespace }} to {{ $labels.version }} is blocked
          description: >-
            `kengerctl rollout status NAMESPACE` has the reason. Remove the cause, or decide with
            `kengerctl rollout promote` or `abort`.

  - name: kenger-processes
    rules:
      - alert: KengerFileDescriptorsLow
        expr: >-
          process_open_fds{job=~"kenger-(member|gateway)"}
          / process_max_fds{job=~"kenger-(member|gateway)"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open file limit"
          description: Raise the limit (`LimitNOFILE=`, `ulimit -n`) and restart the process.

      - alert: KengerRestartLoop
        expr: changes(process_start_time_seconds{job=~"kenger-(member|gateway)"}[15m]) > 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} {{ $labels.instance }} has restarted {{ $value }} times in 15 minutes"
          description: >-
            Its log has the cause; the kernel's log shows out-of-memory kills. A gateway's reloads also
            count as restarts.
