# Runs a secure cluster that Ottla 0.2.0 or earlier created, on its volumes node1 to node3. Pass both files to every command:
#
#   docker compose -f docker/compose.secure.yaml -f docker/compose.secure-0.2.yaml up --build -d
#
# compose.cluster.yaml uses the same volumes, so give that cluster another project name with -p.
services:
  secrets:
    command:
      - bash-static
      - -c
      - |
        if [[ ! -e /etc/kafka/secrets/password || -e /etc/kafka/secrets/.own-volumes ]]; then
          echo "ottla: found no secure cluster of Ottla 0.2.0; use compose.secure.yaml alone" >&2
          exit 1
        fi
  node1:
    volumes:
      - node1:/var/lib/kafka/data
  node2:
    volumes:
      - node2:/var/lib/kafka/data
  node3:
    volumes:
      - node3:/var/lib/kafka/data

volumes:
  node1:
  node2:
  node3:
