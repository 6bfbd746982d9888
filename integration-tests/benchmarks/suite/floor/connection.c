/* Frames on a blocking socket. */
#include "wire.h"

#include <poll.h>
#include <sys/socket.h>

enum { SIZE_BYTES = 4, RECEIVE_MAX = 128 * KIB };

static receive_result_t receive_some(connection_t *connection, int64_t bytes_max) {
    CHECK(connection->received + bytes_max <= (int64_t)sizeof connection->input);
    ssize_t size = recv(connection->socket, connection->input + connection->received, bytes_max, MSG_DONTWAIT);
    if (size < 0 && errno == EAGAIN) return WOULD_BLOCK;
    if (size <= 0) return CLOSED;
    connection->received += size;
    return RECEIVED;
}

receive_result_t connection_receive(connection_t *connection) {
    connection->received -= connection->handled;
    memmove(connection->input, connection->input + connection->handled, connection->received);
    connection->handled = 0;
    return receive_some(connection, RECEIVE_MAX);
}

/* Waits for exactly the rest of a large frame, so that no bytes of the next one need to move. */
static void receive_until(connection_t *connection, int64_t end) {
    while (receive_some(connection, end - connection->received) != CLOSED && connection->received < end) {
        poll(&(struct pollfd){.fd = connection->socket, .events = POLLIN}, 1, -1);
    }
}

uint8_t *connection_next_frame(connection_t *connection) {
    if (connection->received - connection->handled < SIZE_BYTES) return NULL;
    uint8_t *in = connection->input + connection->handled;
    int64_t size = get(&in, SIZE_BYTES), end = connection->handled + SIZE_BYTES + size;
    CHECK(size > 0);
    if (size > RECEIVE_MAX && end > connection->received) receive_until(connection, end);
    if (end > connection->received) return NULL;
    connection->handled = end;
    return in;
}

uint8_t *connection_begin_frame(connection_t *connection) {
    CHECK(connection->unsent + 2 * INLINE_MAX <= (int64_t)sizeof connection->output);
    return &connection->output[connection->unsent + SIZE_BYTES];
}

void connection_end_frame(connection_t *connection, const uint8_t *end, int64_t file_bytes) {
    uint8_t *start = connection->output + connection->unsent;
    int64_t size = end - start;
    put(&start, SIZE_BYTES, size - SIZE_BYTES + file_bytes);
    connection->unsent += size;
}

void connection_flush(connection_t *connection, int flags) {
    /* After an error, the next receive finds the connection closed. */
    if (connection->unsent) send(connection->socket, connection->output, connection->unsent, flags);
    connection->unsent = 0;
}
