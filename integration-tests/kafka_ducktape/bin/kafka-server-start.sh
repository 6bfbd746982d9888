#!/bin/bash
# The tests fail a log directory with chmod, which a process with this capability would ignore.
restricted=(setpriv --bounding-set -dac_override --inh-caps -dac_override)
if [ -e /run/ottla ]; then
    # The tests find a server by this name.
    exec "${restricted[@]}" bash -c 'exec -a kafka.Kafka /run/ottla kafka-server-start "$@"' - "$@"
fi
KAFKA_HEAP_OPTS=-Xmx1G exec "${restricted[@]}" "${0%/*}/kafka-run-class.sh" kafka.Kafka "$@"
