/* The requests that a client sends before it produces or fetches. */
#include "wire.h"

enum { NODE_ID = 1, EARLIEST_TIMESTAMP = -2, COORDINATOR_NOT_AVAILABLE = 15 };

/* The floor implements only the highest version of each API. librdkafka derives features from the lower ones. */
static uint8_t *api_versions(uint8_t *out) {
    static const struct {
        int key, version;
    } APIS[] = {{PRODUCE, 7}, {FETCH, 4}, {LIST_OFFSETS, 1}, {METADATA, 4}, {FIND_COORDINATOR, 0}, {API_VERSIONS, 3}};
    const int count = sizeof APIS / sizeof *APIS;
    put(&out, 2, 0); /* error_code */
    put(&out, 1, count + 1);
    for (int i = 0; i < count; i++) {
        put(&out, 2, APIS[i].key);
        put(&out, 2, 0); /* min_version */
        put(&out, 2, APIS[i].version);
        put(&out, 1, 0); /* tagged fields */
    }
    put(&out, 4, 0); /* throttle_time_ms */
    put(&out, 1, 0); /* tagged fields */
    return out;
}

static uint8_t *metadata(uint8_t *out, int port, bool has_topic) {
    put(&out, 4, 0); /* throttle_time_ms */
    put(&out, 4, 1); /* brokers */
    put(&out, 4, NODE_ID);
    put_string(&out, "127.0.0.1");
    put(&out, 4, port);
    put(&out, 2, -1);          /* rack */
    put_string(&out, "floor"); /* cluster_id */
    put(&out, 4, NODE_ID);     /* controller_id */
    put(&out, 4, has_topic);   /* topics */
    if (!has_topic) return out;
    put(&out, 2, 0); /* error_code */
    put_string(&out, TOPIC);
    put(&out, 1, 0);                       /* is_internal */
    put(&out, 4, 1);                       /* partitions */
    put(&out, 2, 0);                       /* error_code */
    put(&out, 4, 0);                       /* partition_index */
    put(&out, 4, NODE_ID);                 /* leader_id */
    for (int list = 0; list < 2; list++) { /* replica_nodes, isr_nodes */
        put(&out, 4, 1);
        put(&out, 4, NODE_ID);
    }
    return out;
}

static uint8_t *list_offsets(uint8_t *out, int64_t offset) {
    put_partition(&out);
    put(&out, 2, 0);  /* error_code */
    put(&out, 8, -1); /* timestamp */
    put(&out, 8, offset);
    return out;
}

static uint8_t *find_coordinator(uint8_t *out) {
    put(&out, 2, COORDINATOR_NOT_AVAILABLE);
    put(&out, 4, -1);     /* node_id */
    put_string(&out, ""); /* host */
    put(&out, 4, -1);     /* port */
    return out;
}

uint8_t *bootstrap_respond(const broker_t *broker, int api_key, uint8_t *in, uint8_t *out) {
    if (api_key == API_VERSIONS) return api_versions(out);
    if (api_key == METADATA) return metadata(out, broker->port, get(&in, 4) > 0);
    if (api_key == FIND_COORDINATOR) return find_coordinator(out);
    CHECK(api_key == LIST_OFFSETS);
    in += 4 + PARTITION_BYTES; /* replica_id */
    return list_offsets(out, get(&in, 8) == EARLIEST_TIMESTAMP ? 0 : broker->high_watermark);
}
