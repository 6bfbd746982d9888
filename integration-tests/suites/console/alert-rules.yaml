# Unit tests of the alert rules that no injected failure lasts long enough to fire, for `promtool test rules`.
rule_files: [../../../docs/monitoring/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_consumergroup_lag_unknown_partitions{consumergroup="a",topic="t"}', values: 2x10}
      - {series: 'ottla_consumergroup_lag_unknown_partitions{consumergroup="b",topic="t"}', values: 0x10}
      - {series: 'ottla_group_coordinators_unavailable{instance="1"}', values: 1x10}
      - {series: 'ottla_group_coordinators_unavailable{instance="2"}', values: 0x10}
      - {series: 'ottla_certificate_days{instance="1",listener="A"}', values: -1x10}
      - {series: 'ottla_certificate_days{instance="2",listener="A"}', values: 3x10}
      - {series: 'ottla_troubles{instance="1",cause="certificate"}', values: 1x10}
      - {series: 'ottla_troubles{instance="2",cause="certificate"}', values: 1x10}
      - {series: 'ottla_share_group_discarded_records_total{consumergroup="a",topic="t"}', values: 0 0 1x8}
      - {series: 'ottla_share_group_dead_letters_total{consumergroup="a",topic="t"}', values: 7x10}
      - {series: 'ottla_share_group_dead_letters_total{consumergroup="b",topic="t"}', values: 0 0 1x8}
      - {series: 'ottla_share_group_expired_locks_total{consumergroup="c",topic="t"}', values: 0+1x10}
    alert_rule_test:
      - alertname: OttlaQueueDiscardsTasks
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: a}
            exp_annotations: {summary: "Share group a discards failed tasks without dead letters; run `ottla group describe`"}
      - alertname: OttlaQueueDeadLetters
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: b}
            exp_annotations: {summary: "Share group b has new dead letters; fix the cause, and run `ottla topic redrive`"}
      - alertname: OttlaQueueLocksExpire
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: c}
            exp_annotations: {summary: "Tasks of share group c outlast their locks and run again; raise share.record.lock.duration.ms"}
      - alertname: OttlaGroupLagUnknown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, consumergroup: a}
            exp_annotations: {summary: "Consumer lag of group a is unknown in 2 partitions; `ottla group lag` names them"}
      - alertname: OttlaGroupCoordinatorsUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 1 partitions of __consumer_offsets are offline or loading; their groups cannot commit and have no lag series
      - alertname: OttlaCertificateExpired
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, cause: certificate, instance: "1", listener: A}
            exp_annotations: {summary: "The certificate of A at 1 has expired, and clients reject it"}
      - alertname: OttlaCertificateEnds
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, cause: certificate, instance: "2", listener: A}
            exp_annotations: {summary: "The certificate of A at 2 expires in 3 days"}
  - interval: 1m
    input_series:
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{job="ottla",instance="1",topic="growing"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{job="ottla",instance="1",topic="steady"}', values: 5x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{job="ottla",instance="1"}', values: 5+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{job="ottla",instance="1"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{job="ottla",instance="1",topic="growing"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotedeleteerrors_total{job="ottla",instance="1"}', values: 0x77 1x12}
      - {series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{job="ottla",instance="2"}', values: 0+1x90}
    alert_rule_test:
      - alertname: OttlaRemoteCopyLagGrowing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: "1", topic: growing}
            exp_annotations: {summary: "1 falls behind in copying growing to remote storage; its disk keeps the segments"}
      - alertname: OttlaRemoteCopyErrors
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: "1"}
            exp_annotations: {summary: "1 fails to copy segments to remote storage; see its /readyz"}
      # A single failure raises no alert.
      - {alertname: OttlaRemoteDeleteErrors, eval_time: 80m, exp_alerts: []}
      - alertname: OttlaRemoteFetchErrors
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: critical, job: ottla, instance: "2"}
            exp_annotations: {summary: "2 fails to serve records from remote storage; see its /readyz"}
  - name: only its own active controller silences the quorum loss of a cluster
    interval: 1m
    input_series:
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="x"}', values: 1x30}
      - {series: 'ottla_health_issues{job="ottla",namespace="a",ottla_cluster="x",cause="no-active-controller"}', values: 1x30}
      - {series: 'ottla_health_issues{job="ottla",namespace="a",ottla_cluster="y",instance="cut-off",cause="no-active-controller"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{job="ottla",namespace="a",ottla_cluster="y"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{job="ottla",namespace="b",ottla_cluster="x"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{job="ottla",namespace="a",ottla_cluster="x",cluster="east"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{job="kafka"}', values: 1x30}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaNoActiveController",job="ottla",namespace="a",ottla_cluster="x"}', value: 1}
  - name: each cluster has its own alerts under any job name, and Kafka's exporters raise none
    interval: 1m
    input_series:
      - {series: 'ottla_build_info{job="other"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="ottla",namespace="a",ottla_cluster="x"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="ottla",namespace="b",ottla_cluster="x"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="other"}', values: 1x30}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{job="kafka"}', values: 1x30}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{job="kafka"}', values: 1x30}
      - {series: 'kafka_consumergroup_lag_seconds{job="kafka"}', values: 900x30}
      - {series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{job="kafka"}', values: 0+1x30}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaPartitionsOffline",job="ottla",namespace="a",ottla_cluster="x"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsOffline",job="ottla",namespace="b",ottla_cluster="x"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsOffline",job="other"}', value: 1}
  - name: nodes of two clusters may have the same address
    interval: 1m
    input_series:
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="x"}', values: 1x30}
      - {series: 'ottla_log_directory_free_bytes{job="ottla",namespace="a",ottla_cluster="x",instance="1"}', values: 1x30}
      - {series: 'ottla_log_directory_size_bytes{job="ottla",namespace="a",ottla_cluster="x",instance="1"}', values: 100x30}
      - {series: 'ottla_health_issues{job="ottla",namespace="a",ottla_cluster="x",cluster="east",instance="1",cause="disk-low"}', values: 1x30}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaDiskFilling",job="ottla",namespace="a",ottla_cluster="x",instance="1"}', value: 1}
  - name: a cluster is absent without targets, but not after its targets changed
    interval: 1m
    input_series:
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="x"}', values: 1x5 stale}
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="y",instance="old"}', values: 1x5 stale}
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="y",instance="new"}', values: _x8 1x22}
      - {series: 'up{job="ottla",namespace="b"}', values: 1x5 stale}
      - {series: 'up{job="ottla",namespace="b",ottla_cluster="x"}', values: _x6 1x24}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaClusterAbsent",job="ottla",namespace="a",ottla_cluster="x"}', value: 1}
  - name: the only cluster is absent once
    interval: 1m
    input_series:
      - {series: 'up{job="ottla",namespace="a",ottla_cluster="x"}', values: 1x5 stale}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaClusterAbsent",job="ottla",namespace="a",ottla_cluster="x"}', value: 1}
  - name: no target ever existed
    interval: 1m
    input_series:
      - {series: 'up{job="kafka"}', values: 1x30}
    promql_expr_test:
      - expr: group without (alertstate, severity, cause) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="OttlaClusterAbsent",job="ottla"}', value: 1}
