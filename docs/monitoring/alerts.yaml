# Rules for Prometheus. `for` is longer than a rolling restart of one node takes.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job="ottla"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: OttlaPartitionsOffline
        expr: max(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: nobody writes or reads them"
      - alert: OttlaTooFewReplicas
        expr: sum(kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Producers with acks=all are refused in {{ $value }} partitions"
      - alert: OttlaUnderReplicated
        expr: sum(kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a copy in sync"
      - alert: OttlaTrouble
        expr: sum by (instance, cause) (ottla_troubles{cause!~"old-client|denied|log-in|quota"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.cause }}; /readyz of the node says it in words"
      - alert: OttlaDiskLow
        expr: ottla_log_directory_free_bytes / ottla_log_directory_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of {{ $labels.directory }} left"
      - alert: OttlaCertificateEnds
        expr: ottla_certificate_days < 14 and on (instance) ottla_troubles{cause="certificate"} > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} at {{ $labels.instance }} ends in {{ $value }} days"
      - alert: OttlaGroupBehind
        expr: max by (consumergroup) (kafka_consumergroup_lag_seconds) > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind; the console says why"
