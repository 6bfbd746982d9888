# Unit tests of the alert rules that no injected failure lasts long enough to fire, for `promtool test rules`.
rule_files: [../../docs/monitoring/alerts.yaml]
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
    alert_rule_test:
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
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{instance="1",topic="growing"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{instance="1",topic="steady"}', values: 5x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{instance="1"}', values: 5+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{instance="1"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{instance="1",topic="growing"}', values: 0+1x90}
      - {series: 'kafka_server_brokertopicmetrics_remotedeleteerrors_total{instance="1"}', values: 0x77 1x12}
      - {series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{instance="2"}', values: 0+1x90}
    alert_rule_test:
      - alertname: OttlaRemoteCopyLagGrowing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "1", topic: growing}
            exp_annotations: {summary: "1 falls behind in copying growing to remote storage; its disk keeps the segments"}
      - alertname: OttlaRemoteCopyErrors
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, instance: "1"}
            exp_annotations: {summary: "1 fails to copy segments to remote storage; see its /readyz"}
      # A single failure raises no alert.
      - {alertname: OttlaRemoteDeleteErrors, eval_time: 80m, exp_alerts: []}
      - alertname: OttlaRemoteFetchErrors
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: critical, instance: "2"}
            exp_annotations: {summary: "2 fails to serve records from remote storage; see its /readyz"}
