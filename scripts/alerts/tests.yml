# Unit tests of the alert rules, for `promtool test rules`. scripts/alerts/run.sh runs them.
rule_files: [../../examples/prometheus-alerts.yml]
evaluation_interval: 1m

tests:
  - name: a short stall is ignored, and a long one fires until it ends
    interval: 1m
    input_series:
      - { series: 'ringwal_stalled_seconds{log="/a"}', values: 0 4 64 0 }
    alert_rule_test:
      - { eval_time: 1m, alertname: RingwalStalled }
      - eval_time: 2m
        alertname: RingwalStalled
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: The log /a has been stalled for 1m 4s.
              description: Appends are waiting for the disk or a callback. The stall's event says which.
      - { eval_time: 3m, alertname: RingwalStalled }

  - name: a failure fires until the log is reopened, and for ten minutes at least
    interval: 1m
    input_series:
      # It failed before the first scrape, and is reopened after half an hour.
      - { series: 'ringwal_failures_total{log="/a"}', values: 1+0x60 }
      - { series: 'ringwal_poisoned{log="/a"}', values: 1+0x30 0+0x29 }
      # It fails and is reopened between two scrapes.
      - { series: 'ringwal_failures_total{log="/b"}', values: 0+0x39 1+0x20 }
      - { series: 'ringwal_poisoned{log="/b"}', values: 0+0x60 }
    alert_rule_test:
      - eval_time: 30m
        alertname: RingwalFailed
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: An I/O error has poisoned /a.
              description: Every append returns the cause. Fix it, then close and reopen the log.
      - { eval_time: 35m, alertname: RingwalFailed }
      - eval_time: 45m
        alertname: RingwalFailed
        exp_alerts:
          - exp_labels: { log: /b, severity: critical }
            exp_annotations:
              summary: An I/O error has poisoned /b.
              description: Every append returns the cause. Fix it, then close and reopen the log.
      - { eval_time: 55m, alertname: RingwalFailed }

  - name: a full disk fires while spares are refused
    interval: 1m
    input_series:
      - { series: 'ringwal_spares_refused_total{log="/a"}', values: 0+0x4 1+3x5 16+0x10 }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingwalDiskFull }
      - eval_time: 5m
        alertname: RingwalDiskFull
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: /a cannot create a segment.
              description: >-
                Free disk space, or raise the limit on open files. Appends then resume.
                A spool also resumes when its consumers catch up; make its limit fit the disk.
      - { eval_time: 20m, alertname: RingwalDiskFull }

  - name: a full spool fires while it refuses appends, unless its disk is the cause
    interval: 1m
    input_series:
      - { series: 'ringwal_appends_refused_total{log="/a"}', values: 0+0x4 1+3x5 16+0x10 }
      - { series: 'ringwal_spares_refused_total{log="/a"}', values: 0+0x21 }
      - { series: 'ringwal_appends_refused_total{log="/b"}', values: 0+9x21 }
      - { series: 'ringwal_spares_refused_total{log="/b"}', values: 0+1x21 }
    alert_rule_test:
      - { eval_time: 4m, alertname: RingwalLogFull }
      - eval_time: 5m
        alertname: RingwalLogFull
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: /a refuses appends at its byte limit.
              description: >-
                Run `ringwal consumers`, and let the one that lags catch up, or raise the limit.
                If none lags, the error of the append names the cause. No stored record is lost.
      - { eval_time: 20m, alertname: RingwalLogFull }

  - name: lag fires before the limit, and stops when the consumer is lost
    interval: 1m
    input_series:
      - series: 'ringwal_consumer_limit_used_ratio{log="/a",consumer="slow"}'
        values: 0.7+0x14 0.8+0x15
      - { series: 'ringwal_consumer_lost{log="/a",consumer="slow"}', values: 0+0x19 1+0x10 }
    alert_rule_test:
      - { eval_time: 14m, alertname: RingwalConsumerLagging }
      - eval_time: 15m
        alertname: RingwalConsumerLagging
        exp_alerts:
          - exp_labels: { log: /a, consumer: slow, severity: warning }
            exp_annotations:
              summary: Consumer slow of /a has used 80% of its limit.
              description: >-
                Check that it and its sink are running. Near 90%, a spool refuses appends.
                Without a lag limit, 100% is a full disk.
                Above 100%, the log may free the records that it has not read.
      - { eval_time: 15m, alertname: RingwalConsumerLost }
      - { eval_time: 20m, alertname: RingwalConsumerLagging }
      - eval_time: 20m
        alertname: RingwalConsumerLost
        exp_alerts:
          - exp_labels: { log: /a, consumer: slow, severity: critical }
            exp_annotations:
              summary: Consumer slow cannot resume reading /a.
              description: Run `ringwal consumers` to see what it missed, and to reset it.

  - name: snapshots that keep failing fire until one succeeds
    interval: 1m
    input_series:
      - { series: 'ringwal_snapshot_failing{log="/a"}', values: 0 1 1 0 1+0x9 0 }
    alert_rule_test:
      - { eval_time: 2m, alertname: RingwalSnapshotsFailing }
      - { eval_time: 8m, alertname: RingwalSnapshotsFailing }
      - eval_time: 9m
        alertname: RingwalSnapshotsFailing
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: The state machine in /a cannot take a snapshot.
              description: Its log keeps growing. `snapshot_failure()` and tracing report the cause.
      - { eval_time: 14m, alertname: RingwalSnapshotsFailing }

  - name: a compaction that keeps failing fires, and one that recovers does not
    interval: 1m
    input_series:
      - { series: 'ringwal_compaction_failing{log="/a"}', values: 1+0x4 0 1+0x14 0 }
    alert_rule_test:
      - { eval_time: 15m, alertname: RingwalCompactionFailing }
      - eval_time: 16m
        alertname: RingwalCompactionFailing
        exp_alerts:
          - exp_labels: { log: /a, severity: critical }
            exp_annotations:
              summary: /a cannot be compacted.
              description: >-
                It keeps growing. `compaction_failure()` has the cause. Look for a full disk with
                `ringwal stat`, and for damage with `ringwal verify`, before you restart the service.
      - { eval_time: 21m, alertname: RingwalCompactionFailing }
