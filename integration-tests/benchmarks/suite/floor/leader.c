/* The leader. Each round reads the clock once, handles the requests that have arrived, and sends the responses that are due. */
#include "wire.h"

#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { CLIENTS_MAX = 32, FOLLOWERS_MAX = 7, TICK_NS = 100 * 1000 * 1000, MUTED_US = 2000 };

typedef struct {
    int correlation_id;
    int64_t base_offset, end_offset;
} produce_t;

typedef struct {
    bool is_parked, is_follower;
    int correlation_id, bytes_max;
    int64_t offset, deadline_us;
} fetch_t;

typedef struct {
    /* As in Ottla, the next Fetch of a caught-up consumer stays unread until there are records, which saves a wakeup. */
    bool is_muted, is_closed;
    int64_t muted_until_us;
    fetch_t fetch;
    /* A ring of the Produce requests that wait for the high watermark. */
    unsigned acknowledged, produced;
    produce_t produces[IN_FLIGHT_MAX];
    connection_t connection;
} client_t;

static broker_t broker;
static client_t *clients[CLIENTS_MAX];
static int client_count, follower_count, poller;
static int64_t follower_offsets[FOLLOWERS_MAX], now_us;

static void watch(int operation, int descriptor, uint32_t events, void *owner) {
    struct epoll_event event = {.events = events, .data.ptr = owner};
    CHECK(!epoll_ctl(poller, operation, descriptor, &event));
}

static void set_muted(client_t *client, bool is_muted) {
    if (client->is_muted != is_muted) watch(EPOLL_CTL_MOD, client->connection.socket, is_muted ? 0 : EPOLLIN, client);
    client->is_muted = is_muted;
    client->muted_until_us = now_us + MUTED_US;
}

static uint8_t *begin_response(client_t *client, int correlation_id) {
    uint8_t *out = connection_begin_frame(&client->connection);
    put(&out, 4, correlation_id);
    return out;
}

static void handle_produce(client_t *client, int correlation_id, uint8_t *in) {
    skip_string(&in);              /* transactional_id */
    in += 2 + 4 + PARTITION_BYTES; /* acks, timeout_ms */
    int64_t size = get(&in, 4), base_offset = log_end_offset();
    log_append(in, size);
    CHECK(client->produced - client->acknowledged < IN_FLIGHT_MAX);
    client->produces[client->produced++ % IN_FLIGHT_MAX] = (produce_t){correlation_id, base_offset, log_end_offset()};
}

static void handle_fetch(fetch_t *fetch, int correlation_id, uint8_t *in) {
    int replica_id = get(&in, 4);
    CHECK(replica_id <= follower_count);
    *fetch = (fetch_t){.is_parked = true, .is_follower = replica_id > 0, .correlation_id = correlation_id};
    fetch->deadline_us = now_us + 1000 * get(&in, 4);
    in += 4 + 4 + 1 + PARTITION_BYTES; /* min_bytes, max_bytes, isolation_level */
    fetch->offset = get(&in, 8);
    fetch->bytes_max = get(&in, 4);
    if (fetch->is_follower) follower_offsets[replica_id - 1] = fetch->offset;
}

static void handle_request(client_t *client, uint8_t *in) {
    int api_key = get(&in, 2);
    in += 2; /* version */
    int correlation_id = get(&in, 4);
    skip_string(&in); /* client_id */
    if (api_key == PRODUCE) handle_produce(client, correlation_id, in);
    else if (api_key == FETCH) handle_fetch(&client->fetch, correlation_id, in);
    else connection_end_frame(&client->connection, bootstrap_respond(&broker, api_key, in, begin_response(client, correlation_id)), 0);
}

static void receive(client_t *client) {
    receive_result_t result = connection_receive(&client->connection);
    if (result == CLOSED) client->is_closed = true;
    if (result == WOULD_BLOCK) set_muted(client, false);
    for (uint8_t *request; (request = connection_next_frame(&client->connection));) handle_request(client, request);
    log_write();
}

static void complete_produces(client_t *client) {
    for (; client->acknowledged != client->produced; client->acknowledged++) {
        const produce_t *produce = &client->produces[client->acknowledged % IN_FLIGHT_MAX];
        if (produce->end_offset > broker.high_watermark) return;
        uint8_t *out = begin_response(client, produce->correlation_id);
        put_partition(&out);
        put(&out, 2, 0); /* error_code */
        put(&out, 8, produce->base_offset);
        put(&out, 8, -1); /* log_append_time_ms */
        put(&out, 8, 0);  /* log_start_offset */
        put(&out, 4, 0);  /* throttle_time_ms */
        connection_end_frame(&client->connection, out, 0);
    }
}

static void complete_fetch(client_t *client) {
    fetch_t *fetch = &client->fetch;
    int64_t end_offset = fetch->is_follower ? log_end_offset() : broker.high_watermark;
    if (fetch->offset >= end_offset && now_us < fetch->deadline_us) return;
    slice_t slice = log_read(fetch->offset, end_offset, fetch->bytes_max);
    uint8_t *out = begin_response(client, fetch->correlation_id);
    put(&out, 4, 0); /* throttle_time_ms */
    put_partition(&out);
    put(&out, 2, 0); /* error_code */
    put(&out, 8, broker.high_watermark);
    put(&out, 8, broker.high_watermark); /* last_stable_offset */
    put(&out, 4, 0);                     /* aborted_transactions */
    put(&out, 4, slice.size);
    if (slice.cached) out = mempcpy(out, slice.cached, slice.size);
    int64_t file_bytes = slice.cached ? 0 : slice.size;
    connection_end_frame(&client->connection, out, file_bytes);
    if (file_bytes) {
        connection_flush(&client->connection, MSG_MORE);
        log_send(client->connection.socket, &slice);
    }
    fetch->is_parked = false;
    fetch->offset = slice.next_offset;
    if (!fetch->is_follower) set_muted(client, slice.cached != NULL);
}

static void respond(client_t *client) {
    bool has_records = client->fetch.offset < broker.high_watermark;
    if (client->is_muted && !client->fetch.is_parked && (has_records || now_us > client->muted_until_us)) receive(client);
    complete_produces(client);
    if (client->fetch.is_parked) complete_fetch(client);
    connection_flush(&client->connection, 0);
}

static void finish_round(void) {
    broker.high_watermark = log_end_offset();
    for (int i = 0; i < follower_count; i++) broker.high_watermark = MIN(broker.high_watermark, follower_offsets[i]);
    for (int i = 0; i < client_count;) {
        if (clients[i]->is_closed) {
            close(clients[i]->connection.socket);
            free(clients[i]);
            clients[i] = clients[--client_count];
        } else {
            respond(clients[i++]);
        }
    }
}

static void accept_client(int listener) {
    client_t *client = calloc(1, sizeof *client);
    CHECK(client && client_count < CLIENTS_MAX);
    client->connection.socket = accept(listener, NULL, NULL);
    watch(EPOLL_CTL_ADD, client->connection.socket, EPOLLIN, client);
    clients[client_count++] = client;
}

void leader_run(int listener, int port, int followers) {
    CHECK(followers <= FOLLOWERS_MAX);
    follower_count = followers;
    broker.port = port;
    poller = epoll_create1(0);
    /* A periodic timer expires the deadlines, so that no round has to set one. */
    int ticker = timerfd_create(CLOCK_MONOTONIC, 0);
    const struct itimerspec period = {.it_interval.tv_nsec = TICK_NS, .it_value.tv_nsec = TICK_NS};
    CHECK(!timerfd_settime(ticker, 0, &period, NULL));
    watch(EPOLL_CTL_ADD, ticker, EPOLLIN, &ticker);
    watch(EPOLL_CTL_ADD, listener, EPOLLIN, &listener);
    for (;;) {
        struct epoll_event events[CLIENTS_MAX];
        int count = epoll_wait(poller, events, CLIENTS_MAX, -1);
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        now_us = now.tv_sec * 1000000 + now.tv_nsec / 1000;
        for (int i = 0; i < count; i++) {
            uint64_t ticks;
            if (events[i].data.ptr == &listener) accept_client(listener);
            else if (events[i].data.ptr == &ticker) CHECK(read(ticker, &ticks, sizeof ticks) > 0);
            else receive(events[i].data.ptr);
        }
        finish_round();
    }
}
