# Prometheus alert rules. Each `for` outlasts the restart of one node.
# The label `cause` is the name that `ottla cluster health`, `ottla doctor` and the console use; see docs/TROUBLESHOOTING.md.
# The labels job, cluster, namespace and ottla_cluster identify a cluster; all but job are optional.
groups:
  - name: ottla
    rules:
      # The jobs that scrape Ottla. Apache Kafka's exporters have series of the same names.
      - record: job:ottla:info
        expr: group by (job) (ottla_build_info) or label_replace(vector(1), "job", "ottla", "", "")
      # A node that is merely cut off from the active controller raises OttlaMetadataStale.
      - alert: OttlaNoActiveController
        expr: >-
          max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="no-active-controller"}) > 0
          unless max by (job, cluster, namespace, ottla_cluster) (kafka_controller_kafkacontroller_activecontrollercount) > 0
        for: 1m
        labels: {severity: critical, cause: no-active-controller}
        annotations:
          summary: "The cluster has no active controller; see docs/DISASTER-RECOVERY.md#quorum-loss"
      - alert: OttlaMetadataStale
        expr: ottla_health_issues{cause="metadata-stale"} > 0
        for: 5m
        labels: {severity: warning, cause: metadata-stale}
        annotations:
          summary: "The metadata of {{ $labels.instance }} may be out of date; see its /readyz"
      - alert: OttlaNodeDown
        expr: up{job="ottla"} == 0
        for: 2m
        labels: {severity: critical, cause: node-unresponsive}
        annotations:
          summary: "{{ $labels.instance }} is down"
      # A pod without an address is no target, so it has no `up`. The second `unless` covers targets that have just gained
      # the label ottla_cluster. After you remove a cluster, silence this alert for a day.
      - alert: OttlaClusterAbsent
        expr: >-
          group by (job, cluster, namespace, ottla_cluster) (max_over_time(up{job="ottla"}[1d]))
          unless group by (job, cluster, namespace, ottla_cluster) (up{job="ottla"})
          unless group by (job, cluster, namespace) (up{job="ottla"})
          or on () (absent(up{job="ottla"}) unless on () ottla_build_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no target for the cluster; check its pods and the scrape configuration"
      - alert: OttlaBrokerDown
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="broker-down"}) > 0
        for: 2m
        labels: {severity: critical, cause: broker-down}
        annotations:
          summary: "{{ $value }} brokers are fenced or not registered"
      - alert: OttlaVoterDown
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="voter-down"}) > 0
        for: 2m
        labels: {severity: critical, cause: voter-down}
        annotations:
          summary: "{{ $value }} controllers do not fetch the metadata log"
      - alert: OttlaVoterLagging
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="voter-lagging"}) > 0
        for: 5m
        labels: {severity: warning, cause: voter-lagging}
        annotations:
          summary: "{{ $value }} controllers lag behind the metadata log"
      - alert: OttlaDirectoryOffline
        expr: ottla_health_issues{cause="directory-offline"} > 0
        for: 1m
        labels: {severity: critical, cause: directory-offline}
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed or hangs"
      - alert: OttlaDiskFull
        expr: ottla_health_issues{cause="disk-full"} > 0
        for: 1m
        labels: {severity: critical, cause: disk-full}
        annotations:
          summary: "A disk of {{ $labels.instance }} is full"
      - alert: OttlaCorruptBatch
        expr: ottla_health_issues{cause="corrupt-batch"} > 0
        labels: {severity: critical, cause: corrupt-batch}
        annotations:
          summary: "{{ $labels.instance }} has a corrupt replica; see its /readyz"
      - alert: OttlaPartitionsOffline
        expr: >-
          max by (job, cluster, namespace, ottla_cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
          and on (job) job:ottla:info
        for: 1m
        labels: {severity: critical, cause: partition-offline}
        annotations:
          summary: "{{ $value }} partitions are offline (no leader)"
      - alert: OttlaTooFewReplicas
        expr: >-
          sum by (job, cluster, namespace, ottla_cluster) (kafka_server_replicamanager_underminisrpartitioncount) > 0
          and on (job) job:ottla:info
        for: 2m
        labels: {severity: critical, cause: under-min-isr}
        annotations:
          summary: "{{ $value }} partitions are below min.insync.replicas and reject acks=all"
      - alert: OttlaUnderReplicated
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="under-replicated"}) > 0
        for: 10m
        labels: {severity: warning, cause: under-replicated}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
      - alert: OttlaReassignmentSlow
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="reassignment"}) > 0
        for: 12h
        labels: {severity: warning, cause: reassignment}
        annotations:
          summary: "{{ $value }} partitions are still being reassigned"
      - alert: OttlaStateUnknown
        expr: ottla_health_issues{cause="state-unknown"} > 0
        for: 5m
        labels: {severity: warning, cause: state-unknown}
        annotations:
          summary: "{{ $labels.instance }} cannot determine the health of the cluster; see its /readyz"
      - alert: OttlaInternalTopicReplicas
        expr: max by (job, cluster, namespace, ottla_cluster) (ottla_health_issues{cause="internal-topic-replicas"}) > 0
        for: 1h
        labels: {severity: warning, cause: internal-topic-replicas}
        annotations:
          summary: "{{ $value }} partitions of internal topics have too few replicas"
      # The remaining node-local causes. The series has the label `cause`.
      - alert: OttlaTrouble
        expr: ottla_troubles{cause!~"old-client|denied|log-in|quota|directory-offline|disk-full|corrupt-batch"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the health issue {{ $labels.cause }}; see its /readyz"
      - alert: OttlaDiskLow
        expr: >-
          ottla_log_directory_free_bytes / ottla_log_directory_size_bytes < 0.1
          and on (job, cluster, namespace, ottla_cluster, instance) ottla_health_issues{cause="disk-low"} > 0
        for: 10m
        labels: {severity: warning, cause: disk-low}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} free disk space in {{ $labels.directory }}"
      # An earlier notice than `disk-low`, for capacity planning.
      - alert: OttlaDiskFilling
        expr: >-
          ottla_log_directory_free_bytes / ottla_log_directory_size_bytes < 0.1
          unless on (job, cluster, namespace, ottla_cluster, instance) ottla_health_issues{cause="disk-low"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} free disk space in {{ $labels.directory }}"
      - alert: OttlaCertificateEnds
        expr: >-
          (ottla_certificate_days >= 0) < 14
          and on (job, cluster, namespace, ottla_cluster, instance) ottla_troubles{cause="certificate"} > 0
        labels: {severity: warning, cause: certificate}
        annotations:
          summary: "The certificate of {{ $labels.listener }} at {{ $labels.instance }} expires in {{ $value }} days"
      - alert: OttlaCertificateExpired
        expr: ottla_certificate_days < 0
        labels: {severity: critical, cause: certificate}
        annotations:
          summary: "The certificate of {{ $labels.listener }} at {{ $labels.instance }} has expired, and clients reject it"
      - alert: OttlaGroupBehind
        expr: >-
          max by (job, cluster, namespace, ottla_cluster, consumergroup) (kafka_consumergroup_lag_seconds{consumergroup!~"ottla-redrive-.*"}) > 600
          and on (job) job:ottla:info
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Consumer lag of group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }}; the console shows the cause"
      # Unknown lag has no series, so OttlaGroupBehind cannot fire for it.
      - alert: OttlaGroupLagUnknown
        expr: sum by (job, cluster, namespace, ottla_cluster, consumergroup) (ottla_consumergroup_lag_unknown_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Consumer lag of group {{ $labels.consumergroup }} is unknown in {{ $value }} partitions; `ottla group lag` names them"
      # OttlaGroupBehind also covers the age of a share group's oldest unfinished task.
      - alert: OttlaQueueDiscardsTasks
        expr: sum by (job, cluster, namespace, ottla_cluster, consumergroup) (increase(ottla_share_group_discarded_records_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.consumergroup }} discards failed tasks without dead letters; run `ottla group describe`"
      - alert: OttlaQueueDeadLetters
        expr: sum by (job, cluster, namespace, ottla_cluster, consumergroup) (increase(ottla_share_group_dead_letters_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Share group {{ $labels.consumergroup }} has new dead letters; fix the cause, and run `ottla topic redrive`"
      - alert: OttlaQueueLocksExpire
        expr: sum by (job, cluster, namespace, ottla_cluster, consumergroup) (increase(ottla_share_group_expired_locks_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Tasks of share group {{ $labels.consumergroup }} outlast their locks and run again; raise share.record.lock.duration.ms"
      - alert: OttlaGroupCoordinatorsUnavailable
        expr: sum by (job, cluster, namespace, ottla_cluster) (ottla_group_coordinators_unavailable) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of __consumer_offsets are offline or loading; their groups cannot commit and have no lag series"
  # Only brokers with tiered storage have these series.
  - name: ottla-tiered-storage
    rules:
      # Raise the times for topics whose remote.copy.lag.ms or remote.copy.lag.bytes delays copies on purpose.
      - alert: OttlaRemoteCopyLagGrowing
        expr: >-
          min_over_time(kafka_server_brokertopicmetrics_remotecopylagsegments{topic!=""}[15m])
          > max_over_time(kafka_server_brokertopicmetrics_remotecopylagsegments{topic!=""}[15m] offset 30m)
          and on (job) job:ottla:info
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} falls behind in copying {{ $labels.topic }} to remote storage; its disk keeps the segments"
      - alert: OttlaRemoteCopyErrors
        expr: increase(kafka_server_brokertopicmetrics_remotecopyerrors_total{topic=""}[5m]) > 0 and on (job) job:ottla:info
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to copy segments to remote storage; see its /readyz"
      - alert: OttlaRemoteDeleteErrors
        expr: increase(kafka_server_brokertopicmetrics_remotedeleteerrors_total{topic=""}[5m]) > 0 and on (job) job:ottla:info
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to delete segments from remote storage; see its /readyz"
      - alert: OttlaRemoteFetchErrors
        expr: increase(kafka_server_brokertopicmetrics_remotefetcherrors_total{topic=""}[5m]) > 0 and on (job) job:ottla:info
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails to serve records from remote storage; see its /readyz"
