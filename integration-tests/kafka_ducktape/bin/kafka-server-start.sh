#!/bin/bash
# The tests fail a log directory with chmod, which a process with this capability would ignore.
restricted=(setpriv --bounding-set -dac_override --inh-caps -dac_override)
if [ -e /run/ottla ]; then
    # The tests expect Kafka's defaults. Their own settings follow, and so take precedence.
    printf '%s\n' default.replication.factor=1 min.insync.replicas=1 log.flush.interval.messages=9223372036854775807 \
        ottla.group.share.retry.backoff.ms=0 ottla.group.share.dead.letters.fallback.enable=false | cat - "$1" >"$1.ottla"
    # The tests' template has this line also without an SSL listener, and Ottla would then create no cluster.
    grep -q '^listener.security.protocol.map=.*:SSL' "$1" || sed -i '/^ssl.client.auth=/d' "$1.ottla"
    set -- "$1.ottla" "${@:2}"
    # The tests find a server by this name.
    exec "${restricted[@]}" bash -c 'exec -a kafka.Kafka /run/ottla kafka-server-start "$@"' - "$@"
fi
KAFKA_HEAP_OPTS=-Xmx1G exec "${restricted[@]}" "${0%/*}/kafka-run-class.sh" kafka.Kafka "$@"
