/* The log: one file in the page cache, an index in memory, and on the leader a copy of the latest small batches. */
#include "wire.h"

#include <fcntl.h>
#include <sys/sendfile.h>

enum { BATCHES_MAX = 1 << 20, RECENT_BATCHES = 16, CACHED_WRITE_MAX = INLINE_MAX / 4 };

static int file;
static bool is_leader;
/* The base offset and the position of each batch. Entry `batch_count` is the log end. */
static int64_t offsets[BATCHES_MAX], positions[BATCHES_MAX], batch_count;
static struct iovec unwritten[IN_FLIGHT_MAX];
static int unwritten_count;
/* `tail` holds the file's bytes from `tail_start` to `written`. */
static uint8_t tail[4 * INLINE_MAX];
static int64_t tail_start, written;

void log_open(const char *path, bool leads) {
    is_leader = leads;
    file = open(path, O_RDWR | O_CREAT | O_EXCL, 0600);
    CHECK(file >= 0);
}

int64_t log_end_offset(void) { return offsets[batch_count]; }

void log_append(uint8_t *batches, int64_t size) {
    for (uint8_t *batch = batches; batch < batches + size; batch += batch_size(batch)) {
        CHECK(batch_size(batch) <= batches + size - batch && batch_count + 1 < BATCHES_MAX);
        batch_check_crc(batch);
        if (is_leader) {
            uint8_t *base_offset = batch;
            batch_check_records(batch);
            put(&base_offset, 8, log_end_offset());
        }
        CHECK(peek(batch, 8) == log_end_offset());
        offsets[batch_count + 1] = offsets[batch_count] + batch_record_count(batch);
        positions[batch_count + 1] = positions[batch_count] + batch_size(batch);
        batch_count++;
    }
    CHECK(unwritten_count < IN_FLIGHT_MAX);
    if (size) unwritten[unwritten_count++] = (struct iovec){batches, size};
}

static void copy_to_tail(int64_t size) {
    if (written + size - tail_start > (int64_t)sizeof tail) {
        memmove(tail, tail + (written - tail_start - INLINE_MAX), INLINE_MAX);
        tail_start = written - INLINE_MAX;
    }
    uint8_t *out = tail + (written - tail_start);
    for (int i = 0; i < unwritten_count; i++) out = mempcpy(out, unwritten[i].iov_base, unwritten[i].iov_len);
}

void log_write(void) {
    int64_t size = positions[batch_count] - written;
    if (!size) return;
    if (is_leader && size <= CACHED_WRITE_MAX) copy_to_tail(size);
    else tail_start = written + size;
    CHECK(pwritev(file, unwritten, unwritten_count, written) == size);
    written += size;
    unwritten_count = 0;
}

/* The last entry that is at most `value`. */
static int64_t find(const int64_t *entries, int64_t value) {
    int64_t low = 0, high = batch_count;
    if (high > RECENT_BATCHES && entries[high - RECENT_BATCHES] <= value) low = high - RECENT_BATCHES;
    while (low < high) {
        int64_t middle = (low + high + 1) / 2;
        if (entries[middle] <= value) low = middle;
        else high = middle - 1;
    }
    return low;
}

slice_t log_read(int64_t offset, int64_t end_offset, int64_t bytes_max) {
    int64_t first = find(offsets, offset), end = find(offsets, MAX(offset, end_offset));
    if (positions[end] - positions[first] > bytes_max) {
        end = find(positions, positions[first] + bytes_max);
        if (end == first) end++;
    }
    slice_t slice = {.position = positions[first], .size = positions[end] - positions[first], .next_offset = offsets[end]};
    if (slice.size && slice.size <= INLINE_MAX && slice.position >= tail_start) slice.cached = tail + (slice.position - tail_start);
    return slice;
}

void log_send(int socket, const slice_t *slice) {
    off_t position = slice->position, end = position + slice->size;
    while (position < end) {
        if (sendfile(socket, file, &position, end - position) <= 0) return; /* The next receive finds the connection closed. */
    }
}
