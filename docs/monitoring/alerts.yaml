# Prometheus alert rules. Each `for` outlasts the restart of one node.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job="ottla"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down"
      - alert: OttlaPartitionsOffline
        expr: max(kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are offline (no leader)"
      - alert: OttlaTooFewReplicas
        expr: sum(kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are below min.insync.replicas and reject acks=all"
      - alert: OttlaUnderReplicated
        expr: sum(kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated"
      - alert: OttlaTrouble
        expr: sum by (instance, cause) (ottla_troubles{cause!~"old-client|denied|log-in|quota"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the health issue {{ $labels.cause }}; see its /readyz"
      - alert: OttlaDiskLow
        expr: ottla_log_directory_free_bytes / ottla_log_directory_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} free disk space in {{ $labels.directory }}"
      - alert: OttlaCertificateEnds
        expr: ottla_certificate_days < 14 and on (instance) ottla_troubles{cause="certificate"} > 0
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} at {{ $labels.instance }} expires in {{ $value }} days"
      - alert: OttlaGroupBehind
        expr: max by (consumergroup) (kafka_consumergroup_lag_seconds) > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Consumer lag of group {{ $labels.consumergroup }} is {{ $value | humanizeDuration }}; the console shows the cause"
