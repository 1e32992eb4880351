# Alert rules for redislock. docs/telemetry.md explains each alert and how to
# respond. Adjust the thresholds to your workload.
#
# Metrics from OpenTelemetry have the labels redislock_reason, redislock_name and
# so on, instead of reason and name. Each rule accepts both spellings.
#
# The errors of a short outage stay in a five-minute rate long after it is over.
# "changes(x[15m:1m]) > 2" therefore requires errors in three of the last fifteen
# minutes. One quick restart touches at most two, while a crash loop keeps adding
# more. Stray errors and a counter's reset count too. The rules need at least one
# sample per minute.
groups:
  - name: redislock
    rules:
      - alert: RedislockLost
        expr: |
          sum by (job, name) (label_replace(
            increase(redislock_locks_ended_total{reason=~"lost|not_held"}[10m])
              or increase(redislock_locks_ended_total{redislock_reason=~"lost|not_held"}[10m]),
            "name", "$1", "redislock_name", "(.+)"
          )) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Locks {{ with $labels.name }}"{{ . }}" {{ end }}of {{ $labels.job }} were lost while they were held'
          description: The work under them was stopped, or may have run twice. The redislock log says why they were lost.

      - alert: RedislockRenewalsFail
        expr: |
          sum by (job) (
            rate(redislock_renewals_total{outcome="failed"}[5m])
              or rate(redislock_renewals_total{redislock_outcome="failed"}[5m])
          ) / sum by (job) (rate(redislock_renewals_total[5m])) > 0.1
          and on (job) (
            changes(redislock_renewals_total{outcome="failed"}[15m:1m]) > 2
              or changes(redislock_renewals_total{redislock_outcome="failed"}[15m:1m]) > 2
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} cannot renew its locks: {{ $value | humanizePercentage }} of the attempts fail'
          description: A lock is lost if no renewal succeeds before its lease ends. Check Redis and the network.

      # A service with few calls has minutes without errors even while Redis is down.
      # So a few errors are ignored only if Redis has also granted a lock or found it taken.
      - alert: RedislockUnavailable
        expr: |
          sum by (job) (
            rate(redislock_acquisitions_total{outcome=~"error|timeout"}[5m])
              or rate(redislock_acquisitions_total{redislock_outcome=~"error|timeout"}[5m])
          ) / sum by (job) (rate(redislock_acquisitions_total[5m])) > 0.05
          unless on (job) (
            (
              rate(redislock_acquisitions_total{outcome=~"acquired|taken"}[5m])
                or rate(redislock_acquisitions_total{redislock_outcome=~"acquired|taken"}[5m])
            ) > 0 unless on (job) (
              changes(redislock_acquisitions_total{outcome=~"error|timeout"}[15m:1m]) > 2
                or changes(redislock_acquisitions_total{redislock_outcome=~"error|timeout"}[15m:1m]) > 2
            )
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }} gets no answer or errors from Redis for {{ $value | humanizePercentage }} of its acquisitions'
          description: The work that needs these locks is not done. Check Redis, the ACL and the connection pool.

      # The library already waits a minute before it reports, so this needs no "for".
      - alert: RedislockServerFails
        expr: sum by (job) (increase(redislock_server_failing_total[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: 'A server in the quorum of {{ $labels.job }} keeps failing'
          description: The next failure may stop all locks. The redislock log names the server.

      - alert: RedislockWaitsLong
        expr: |
          histogram_quantile(0.95, sum by (job, name, le) (
            label_replace(rate(redislock_wait_seconds_bucket[10m]), "name", "$1", "redislock_name", "(.+)")
          )) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Callers in {{ $labels.job }} wait {{ $value | humanizeDuration }} for locks{{ with $labels.name }} "{{ . }}"{{ end }}'
          description: This is the 95th percentile. Locks are held for too long, or too many callers contend for one name.

      - alert: RedislockJobHangs
        expr: |
          max by (job, name) (label_replace(redislock_job_running_seconds, "name", "$1", "redislock_name", "(.+)")) > 3600
        labels:
          severity: warning
        annotations:
          summary: 'A scheduled job {{ with $labels.name }}"{{ . }}" {{ end }}of {{ $labels.job }} has been running for {{ $value | humanizeDuration }}'
          description: No host can run a later tick until it ends. Revoke its lock or restart its process.

      - alert: RedislockPolls
        expr: |
          sum by (job) (
            increase(redislock_locks_acquired_total{via="poll"}[30m])
              or increase(redislock_locks_acquired_total{redislock_via="poll"}[30m])
          ) > sum by (job) (
            increase(redislock_locks_acquired_total{via=~"poll|push"}[30m])
              or increase(redislock_locks_acquired_total{redislock_via=~"poll|push"}[30m])
          ) / 2 and sum by (job) (redislock_polling_total) > 0
        for: 10m
        labels:
          severity: info
        annotations:
          summary: 'Redis pushes no grants to {{ $labels.job }}, whose waiters poll'
          description: Locks are safe, but waiting takes longer, is not in order, and loads Redis. The redislock log says why; usually the ACL lacks the channels.
