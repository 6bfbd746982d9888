/* A follower: one loop of fetch, receive and append. */
#include "wire.h"

#include <sys/epoll.h>

static connection_t leader;

static void send_fetch(int replica_id) {
    uint8_t *out = connection_begin_frame(&leader);
    put(&out, 2, FETCH);
    put(&out, 2, 4);  /* version */
    put(&out, 4, 0);  /* correlation_id */
    put(&out, 2, -1); /* client_id */
    put(&out, 4, replica_id);
    put(&out, 4, 500);      /* max_wait_ms */
    put(&out, 4, 1);        /* min_bytes */
    put(&out, 4, 10 * MIB); /* max_bytes */
    put(&out, 1, 0);        /* isolation_level */
    put_partition(&out);
    put(&out, 8, log_end_offset());
    put(&out, 4, MIB); /* partition_max_bytes */
    connection_end_frame(&leader, out, 0);
    connection_flush(&leader, 0);
}

static void append_response(uint8_t *in) {
    in += 4 + 4 + PARTITION_BYTES; /* correlation_id, throttle_time_ms */
    in += 2 + 8 + 8 + 4;           /* error_code, high_watermark, last_stable_offset, aborted_transactions */
    int64_t size = get(&in, 4);
    log_append(in, size);
    log_write();
}

/* A blocking receive would be cheaper, but a real broker has more than one socket to wait for. */
void follower_run(int socket, int replica_id) {
    int poller = epoll_create1(0);
    struct epoll_event event = {.events = EPOLLIN};
    CHECK(!epoll_ctl(poller, EPOLL_CTL_ADD, socket, &event));
    leader.socket = socket;
    for (;;) {
        send_fetch(replica_id);
        uint8_t *response;
        while (!(response = connection_next_frame(&leader))) {
            epoll_wait(poller, &event, 1, -1);
            if (connection_receive(&leader) == CLOSED) return;
        }
        append_response(response);
    }
}
