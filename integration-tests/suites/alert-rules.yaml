# Unit tests of the alert rules that no injected failure lasts long enough to fire, for `promtool test rules`.
rule_files: [../../docs/monitoring/alerts.yaml]
tests:
  - input_series:
      - {series: 'ottla_consumergroup_lag_unknown_partitions{consumergroup="a",topic="t"}', values: 2x10}
      - {series: 'ottla_consumergroup_lag_unknown_partitions{consumergroup="b",topic="t"}', values: 0x10}
      - {series: 'ottla_group_coordinators_unavailable{instance="1"}', values: 1x10}
      - {series: 'ottla_group_coordinators_unavailable{instance="2"}', values: 0x10}
      - {series: 'ottla_certificate_days{instance="1",listener="A"}', values: -1x10}
      - {series: 'ottla_certificate_days{instance="2",listener="A"}', values: 3x10}
      - {series: 'ottla_troubles{instance="1",cause="certificate"}', values: 1x10}
      - {series: 'ottla_troubles{instance="2",cause="certificate"}', values: 1x10}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing",alertname!="OttlaTrouble"}) by (alertname, consumergroup, instance)
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="OttlaGroupLagUnknown",consumergroup="a"}', value: 1}
          - {labels: '{alertname="OttlaGroupCoordinatorsUnavailable"}', value: 1}
          - {labels: '{alertname="OttlaCertificateExpired",instance="1"}', value: 1}
          - {labels: '{alertname="OttlaCertificateEnds",instance="2"}', value: 1}
