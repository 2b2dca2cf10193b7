# Alert rules for ringwal's metrics. List this file under `rule_files` in prometheus.yml.
groups:
  - name: ringwal
    rules:
      - alert: RingwalStalled
        # The gauge is a duration already, so the rule needs no `for`.
        expr: ringwal_stalled_seconds > 10
        labels:
          severity: critical
        annotations:
          summary: "The log {{ $labels.log }} has been stalled for {{ $value | humanizeDuration }}."
          description: Appends are waiting for the disk or a callback. The stall's event says which.

      - alert: RingwalFailed
        # The counter catches a log that was reopened between two scrapes.
        expr: ringwal_poisoned == 1 or increase(ringwal_failures_total[10m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "An I/O error has poisoned {{ $labels.log }}."
          description: Every append returns the cause. Fix it, then close and reopen the log.

      - alert: RingwalDiskFull
        expr: increase(ringwal_spares_refused_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.log }} cannot create a segment."
          description: >-
            Free disk space, or raise the limit on open files. Appends then resume.
            A spool also resumes when its consumers catch up; make its limit fit the disk.

      - alert: RingwalLogFull
        expr: >-
          increase(ringwal_appends_refused_total[5m]) > 0
          unless increase(ringwal_spares_refused_total[5m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.log }} refuses appends at its byte limit."
          description: >-
            Run `ringwal consumers`, and let the one that lags catch up, or raise the limit.
            If none lags, the error of the append names the cause. No stored record is lost.

      - alert: RingwalConsumerLagging
        expr: ringwal_consumer_limit_used_ratio > 0.75 unless ringwal_consumer_lost == 1
        labels:
          severity: warning
        annotations:
          summary: >-
            Consumer {{ $labels.consumer }} of {{ $labels.log }} has used
            {{ $value | humanizePercentage }} of its limit.
          description: >-
            Check that it and its sink are running. Near 90%, a spool refuses appends.
            Without a lag limit, 100% is a full disk.
            Above 100%, the log may free the records that it has not read.

      - alert: RingwalConsumerLost
        expr: ringwal_consumer_lost == 1
        labels:
          severity: critical
        annotations:
          summary: "Consumer {{ $labels.consumer }} cannot resume reading {{ $labels.log }}."
          description: Run `ringwal consumers` to see what it missed, and to reset it.

      - alert: RingwalSnapshotsFailing
        expr: ringwal_snapshot_failing == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The state machine in {{ $labels.log }} cannot take a snapshot."
          description: Its log keeps growing. `snapshot_failure()` and tracing report the cause.

      - alert: RingwalCompactionFailing
        # A compaction is retried at least every five minutes.
        expr: ringwal_compaction_failing == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.log }} cannot be compacted."
          description: >-
            It keeps growing. `compaction_failure()` has the cause. Look for a full disk with
            `ringwal stat`, and for damage with `ringwal verify`, before you restart the service.
