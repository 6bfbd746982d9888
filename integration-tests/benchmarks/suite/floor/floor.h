/* The floor: the least that a Kafka broker must do for one partition. It serves real librdkafka clients on one thread.
 *
 * It checks every CRC and, as the leader, every record. It appends to a file, replicates by Fetch, and acknowledges a batch
 * when all followers have it. It has no sessions, epochs, producer state, ACLs, quotas, metrics, index files or segment
 * rolls. It is only a benchmark's baseline: it trusts the lengths in a request, and so listens only on loopback.
 */
#pragma once
#define _GNU_SOURCE
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/uio.h>

#define CHECK(condition)                                                                                        \
    do {                                                                                                        \
        if (!(condition)) {                                                                                     \
            fprintf(stderr, "floor: %s:%d: failed check %s (errno %d)\n", __FILE__, __LINE__, #condition, errno); \
            exit(1);                                                                                            \
        }                                                                                                       \
    } while (0)

enum { KIB = 1024, MIB = 1024 * KIB };
enum { PRODUCE = 0, FETCH = 1, LIST_OFFSETS = 2, METADATA = 3, FIND_COORDINATOR = 10, API_VERSIONS = 18 };
/* A response copies up to INLINE_MAX bytes of recent records from memory, and sends others with sendfile. */
enum { INLINE_MAX = 32 * KIB, IN_FLIGHT_MAX = 64 };

/* batch.c */
void batch_init(void);
int64_t batch_size(const uint8_t *batch);
int64_t batch_record_count(const uint8_t *batch);
void batch_check_crc(const uint8_t *batch);
void batch_check_records(uint8_t *batch);

/* log.c */
typedef struct {
    int64_t position, size, next_offset;
    /* The same bytes in memory, or NULL. */
    const uint8_t *cached;
} slice_t;

void log_open(const char *path, bool leads);
int64_t log_end_offset(void);
/* Validates and indexes batches. They must stay in place until log_write, which writes all new ones with one system call. */
void log_append(uint8_t *batches, int64_t size);
void log_write(void);
/* Whole batches from `offset` to at most `end_offset`. The first one may exceed `bytes_max`. */
slice_t log_read(int64_t offset, int64_t end_offset, int64_t bytes_max);
void log_send(int socket, const slice_t *slice);

/* connection.c */
typedef struct {
    int socket;
    /* Bytes of `input` that were received and handled, and of `output` that are unsent. */
    int64_t received, handled, unsent;
    uint8_t output[4 * INLINE_MAX], input[2 * MIB];
} connection_t;

typedef enum { RECEIVED, WOULD_BLOCK, CLOSED } receive_result_t;

/* Invalidates the frames that connection_next_frame has returned. */
receive_result_t connection_receive(connection_t *connection);
/* The bytes after the size of the next complete frame, or NULL. */
uint8_t *connection_next_frame(connection_t *connection);
uint8_t *connection_begin_frame(connection_t *connection);
/* `file_bytes` belong to the frame too, and the caller sends them. */
void connection_end_frame(connection_t *connection, const uint8_t *end, int64_t file_bytes);
void connection_flush(connection_t *connection, int flags);

/* bootstrap.c: writes the response to a request other than Produce and Fetch, and returns its end. */
typedef struct {
    int port;
    int64_t high_watermark;
} broker_t;

uint8_t *bootstrap_respond(const broker_t *broker, int api_key, uint8_t *in, uint8_t *out);

/* leader.c, follower.c */
void leader_run(int listener, int port, int followers);
void follower_run(int socket, int replica_id);
