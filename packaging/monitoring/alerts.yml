# Alert rules for Prometheus; see docs/operate.md#monitoring. Each cluster is one job.
# Every node reports the whole cluster, so the rules combine the reports into one alert.
groups:
  - name: hacore
    rules:
      # These two have the problems of `hacore status`, so one cause raises one alert.
      - alert: HacoreCritical
        expr: max by (job, problem) (hacore_problem{level="critical"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A service cannot work, or would not be recovered: {{ $labels.problem }}"
          description: "Run: hacore status"
      - alert: HacoreWarning
        expr: >-
          max by (job, problem) (hacore_problem{level="warning"}) == 1
          unless max by (job, problem) (hacore_problem{level="critical"}) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cluster needs attention: {{ $labels.problem }}"
          description: "Run: hacore status"
      # The others have what one look at the cluster does not show.
      - alert: HacoreMetricsMissing
        expr: up{job=~"hacore.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Run: systemctl status hacore-metrics"
      - alert: HacorePeerUnreachable
        expr: >-
          min by (job, node) (hacore_peer_paths) == 0
          unless max by (job, node) (hacore_node_state{state=~"offline|being fenced"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} does not answer a peer, so an outage of the store may interrupt services"
          description: "Run: hacore doctor"
      - alert: HacoreServiceUnmonitored
        expr: max by (job, service) (hacore_service_monitored) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} cannot be monitored, so its failure would not be noticed"
          description: "Run: hacore why {{ $labels.service }}"
      - alert: HacoreStandbyUnknown
        expr: max by (job, service, node) (hacore_standby_state{state="unknown"}) == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "It is unknown whether {{ $labels.node }} could start {{ $labels.service }}"
          description: "Run: hacore doctor"
      - alert: HacoreServiceCrashing
        expr: max by (job, service) (increase(hacore_unexpected_exits_total[10m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} keeps crashing"
          description: "Run: hacore logs {{ $labels.service }}"
      - alert: HacoreLockUnstable
        expr: max by (job, lock) (increase(hacore_lock_token[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: "The lock {{ $labels.lock }} is lost and taken again and again"
          description: "Run: hacore doctor"
      - alert: HacoreEtcdFillingUp
        expr: max by (job, endpoint) (hacore_etcd_near_quota == 1 or hacore_etcd_compaction_overdue == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "etcd at {{ $labels.endpoint }} is running out of space"
          description: "Run: hacore doctor"
