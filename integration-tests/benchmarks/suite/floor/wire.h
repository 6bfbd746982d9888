/* The protocol's primitive types. A function that takes a cursor advances it. */
#pragma once
#include "floor.h"

#define TOPIC "t"
/* An array of one topic with an array of one partition, up to and including the partition's index. */
enum { PARTITION_BYTES = 4 + 2 + sizeof TOPIC - 1 + 4 + 4 };

static inline int64_t peek(const uint8_t *at, int size) {
    int64_t value = (int8_t)at[0];
    for (int i = 1; i < size; i++) value = value * 256 + at[i];
    return value;
}

static inline int64_t get(uint8_t **cursor, int size) {
    *cursor += size;
    return peek(*cursor - size, size);
}

static inline int64_t get_varint(uint8_t **cursor) {
    uint64_t value = 0;
    for (int shift = 0;; shift += 7) {
        uint8_t byte = *(*cursor)++;
        value |= (uint64_t)(byte & 127) << shift;
        if (byte < 128) return (value >> 1) ^ -(value & 1);
    }
}

static inline void skip_string(uint8_t **cursor) {
    int64_t size = get(cursor, 2);
    if (size > 0) *cursor += size;
}

static inline void put(uint8_t **cursor, int size, int64_t value) {
    while (size--) *(*cursor)++ = (uint64_t)value >> 8 * size;
}

static inline void put_string(uint8_t **cursor, const char *text) {
    put(cursor, 2, strlen(text));
    *cursor = mempcpy(*cursor, text, strlen(text));
}

static inline void put_partition(uint8_t **cursor) {
    put(cursor, 4, 1);
    put_string(cursor, TOPIC);
    put(cursor, 4, 1);
    put(cursor, 4, 0);
}
