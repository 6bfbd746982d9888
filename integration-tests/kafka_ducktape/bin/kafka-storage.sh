#!/bin/sh
[ -e /run/ottla ] && exec /run/ottla kafka-storage "$@"
exec "${0%/*}/kafka-run-class.sh" kafka.tools.StorageTool "$@"
