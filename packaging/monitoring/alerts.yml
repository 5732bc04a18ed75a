# Alert rules for Prometheus; see docs/howto/production.md. Each cluster is one job.
# Every node reports the whole cluster, so the rules combine the reports into one alert.
groups:
  - name: hacore
    rules:
      - alert: HacoreMetricsMissing
        expr: up{job=~"hacore.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Run: systemctl status hacore-metrics"
      - alert: HacoreNotRunning
        expr: hacore_node_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "hacore is not running on {{ $labels.instance }}"
          description: "Run: systemctl status hacore"
      - alert: HacoreStoreUnavailable
        expr: hacore_store_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read the store; reboot no node"
          description: "Run: hacore doctor"
      - alert: HacoreNoMaster
        expr: max by (job) (hacore_master) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node manages the cluster, so no service is recovered"
          description: "Run: hacore doctor"
      - alert: HacoreNodeLost
        expr: max by (job, node) (hacore_node_state{state=~"offline|being fenced"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not online"
          description: "Run: hacore why {{ $labels.node }}"
      - alert: HacoreNodeCheckFailing
        expr: max by (job, node, check) (hacore_node_check_passing) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The check {{ $labels.check }} does not pass on {{ $labels.node }}"
          description: "Run: hacore status"
      - alert: HacorePeerUnreachable
        expr: min by (job, node) (hacore_peer_paths) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not answer a peer, so an outage of the store may interrupt services"
          description: "Run: hacore doctor"
      - alert: HacoreServiceDown
        expr: >-
          max by (job, service) (hacore_service_state{state="failed"} == 1 or hacore_service_running == 0)
          unless max by (job, service) (hacore_service_state{state="unmonitored"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} is not running"
          description: "Run: hacore why {{ $labels.service }}"
      - alert: HacoreMemoryShort
        expr: max by (job, subject) (hacore_warning{code=~"no_room|node_overcommitted"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "There is too little memory for {{ $labels.subject }}"
          description: "Run: hacore status"
      - alert: HacoreServiceUnhealthy
        expr: max by (job, service) (max_over_time(hacore_service_health{health="unhealthy"}[5m])) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} has failed its health check"
          description: "Run: hacore history {{ $labels.service }}"
      - alert: HacoreServiceUnmonitored
        expr: max by (job, service) (hacore_service_monitored) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} cannot be monitored, so its failure would not be noticed"
          description: "Run: hacore why {{ $labels.service }}"
      - alert: HacoreStandbyNotReady
        expr: max by (job, service, node) (hacore_standby_state{state="not ready"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} cannot fail over to {{ $labels.node }}"
          description: "Run: hacore status {{ $labels.service }}"
      - alert: HacoreStandbyUnknown
        expr: max by (job, service, node) (hacore_standby_state{state="unknown"}) == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "It is unknown whether {{ $labels.node }} could start {{ $labels.service }}"
          description: "Run: hacore doctor"
      - alert: HacoreServiceFrozen
        expr: max by (job, subject) (hacore_warning{code="service_frozen"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} is neither monitored nor recovered, because hacore restarts on its node"
          description: "Run: hacore status {{ $labels.subject }}"
      - alert: HacoreServiceCrashing
        expr: max by (job, service) (increase(hacore_unexpected_exits_total[10m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} keeps crashing"
          description: "Run: hacore logs {{ $labels.service }}"
      - alert: HacoreSecondCopyRunning
        expr: max by (job, service, node) (hacore_second_copy_running) == 1
        labels: {severity: critical}
        annotations:
          summary: "A second copy of {{ $labels.service }} runs on {{ $labels.node }}"
          description: "Run: hacore status"
      - alert: HacoreSecondCopyFound
        expr: max by (job, service) (increase(hacore_second_copies_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} was started outside hacore; check its data"
          description: "Run: hacore status"
      - alert: HacoreReplicaDegraded
        expr: max by (job, subject) (hacore_warning{code=~"replica_.*"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.subject }} is not fully replicated, so a failover may be impossible"
          description: "Run: hacore status"
      - alert: HacoreLockUnstable
        expr: max by (job, lock) (increase(hacore_lock_token[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: "The lock {{ $labels.lock }} is lost and taken again and again"
          description: "Run: hacore doctor"
      - alert: HacorePaused
        expr: max by (job) (hacore_paused) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is paused, so no service is recovered"
          description: "Run: hacore cluster resume"
      - alert: HacoreShutDown
        expr: max by (job) (hacore_warning{code="shut_down"}) == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The cluster is shut down, but its machines still run"
          description: "If the power is back, run: hacore cluster shutdown --cancel"
      - alert: HacoreEtcdMemberDown
        expr: min by (job, member) (hacore_etcd_member_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd's member {{ $labels.member }} is down; stop no other machine"
          description: "Run: hacore status"
      - alert: HacoreFenceDeviceUnusable
        expr: max by (job, subject) (hacore_warning{code=~"fence_device_failed|pair_without_fence_device"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A fence device of {{ $labels.subject }} fails or is missing, so a failover may be slow or impossible"
          description: "Run: hacore status"
      - alert: HacoreVotesMissing
        expr: max by (job) (hacore_warning{code=~"etcd_too_few_members|node_without_vote"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "etcd has fewer voting members than it needs, or than it should have; stop no machine"
          description: "Run: hacore status"
      - alert: HacoreServiceLocked
        expr: max by (job, subject) (hacore_warning{code="service_locked"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} has a lock that no operation holds, so it is neither restarted nor moved"
          description: "Run: hacore status"
      - alert: HacoreCertificateExpiring
        expr: hacore_warning{code="certificate_expiring"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.subject }}, seen by {{ $labels.instance }}, expires within 60 days"
          description: "Run: hacore cluster certificates --rotate certificates"
      - alert: HacoreEtcdFillingUp
        expr: max by (job, endpoint) (hacore_etcd_near_quota == 1 or hacore_etcd_compaction_overdue == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd at {{ $labels.endpoint }} is running out of space"
          description: "Run: hacore doctor"
      - alert: HacoreEtcdFull
        expr: max by (job) (hacore_etcd_space_alarm) == 1
        labels: {severity: critical}
        annotations:
          summary: "etcd is full, and rejects writes"
          description: "Run: hacore doctor"
      - alert: HacoreWarningPersists
        expr: max by (job, code, subject) (hacore_warning) == 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "The warning {{ $labels.code }} {{ $labels.subject }} has lasted for an hour"
          description: "Run: hacore status"
