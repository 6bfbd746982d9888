#!/bin/bash-static
# The default command of wurstmeister's image and, as `start`, of Debezium's.
exec /etc/kafka/docker/run
