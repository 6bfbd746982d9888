/* Validates record batches. */
#include "wire.h"

#include <immintrin.h>

/* From liblz4, whose header is rarely installed. */
int LZ4_decompress_safe(const char *source, char *target, int size, int capacity);

/* Positions in a batch. */
enum { LENGTH = 8, LEADER_EPOCH = 12, MAGIC = 16, CRC = 17, ATTRIBUTES = 21, RECORD_COUNT = 57, RECORDS = 61 };
enum { CODEC_MASK = 7, CODEC_NONE = 0, CODEC_LZ4 = 3, VARINT_BYTES_MAX = 5 };
enum { LZ4_CONTENT_SIZE = 8, LZ4_BLOCK_CHECKSUMS = 16, LZ4_INDEPENDENT_BLOCKS = 32, LZ4_BLOCK_MAX = 64 * KIB };

/* CRC-32C runs in three interleaved streams of one stride each. A multiplication by `shifts` moves a CRC past a stride. */
static const size_t STRIDES[2] = {2048, 112};
static const uint32_t POLYNOMIAL = 0x82F63B78;
static uint32_t shifts[2];

void batch_init(void) {
    for (int k = 0; k < 2; k++) {
        shifts[k] = 1u << 31;
        for (size_t i = 0; i < 8 * STRIDES[k] - 33; i++) shifts[k] = (shifts[k] >> 1) ^ ((shifts[k] & 1) ? POLYNOMIAL : 0);
    }
}

static uint64_t shifted(uint64_t crc, uint32_t by) {
    return _mm_crc32_u64(0, _mm_cvtsi128_si64(_mm_clmulepi64_si128(_mm_cvtsi64_si128(crc), _mm_cvtsi32_si128(by), 0)));
}

static uint64_t little_endian(const uint8_t *at, size_t size) {
    uint64_t value = 0;
    memcpy(&value, at, size);
    return value;
}

static uint32_t crc32c(const uint8_t *at, size_t size) {
    uint64_t crc = UINT32_MAX;
    for (int k = 0; k < 2; k++) {
        for (size_t stride = STRIDES[k]; size >= 3 * stride; at += 3 * stride, size -= 3 * stride) {
            uint64_t second = 0, third = 0;
#pragma GCC unroll 2
            for (size_t i = 0; i < stride; i += 8) {
                crc = _mm_crc32_u64(crc, little_endian(at + i, 8));
                second = _mm_crc32_u64(second, little_endian(at + stride + i, 8));
                third = _mm_crc32_u64(third, little_endian(at + 2 * stride + i, 8));
            }
            crc = shifted(shifted(crc, shifts[k]) ^ second, shifts[k]) ^ third;
        }
    }
    for (; size >= 8; at += 8, size -= 8) crc = _mm_crc32_u64(crc, little_endian(at, 8));
    while (size--) crc = _mm_crc32_u8(crc, *at++);
    return ~crc;
}

/* Checks and counts the complete records before `end`, and returns the start of the rest. */
static uint8_t *check_records(uint8_t *record, const uint8_t *end, int64_t *count) {
    while (end - record > VARINT_BYTES_MAX) {
        uint8_t *in = record;
        int64_t length = get_varint(&in);
        if (length > end - in) break;
        record = in + length;
        in++;            /* attributes */
        get_varint(&in); /* timestamp_delta */
        int64_t offset_delta = get_varint(&in);
        CHECK(offset_delta == *count);
        for (int field = 0; field < 2; field++) { /* key, value */
            int64_t size = get_varint(&in);
            if (size > 0) in += size;
        }
        CHECK(in + 1 == record && *in == 0); /* no headers */
        ++*count;
    }
    return record;
}

/* Decompresses one block at a time, so that the records stay in the CPU's cache. */
static void check_lz4_records(const uint8_t *frame, int64_t *count) {
    static uint8_t plain[2 * LZ4_BLOCK_MAX];
    int flags = frame[4], kept = 0;
    CHECK(flags & LZ4_INDEPENDENT_BLOCKS);
    const uint8_t *block = frame + 7 + ((flags & LZ4_CONTENT_SIZE) ? 8 : 0);
    for (uint32_t header; (header = little_endian(block, 4));) {
        int size = header & INT32_MAX, plain_size = size;
        bool is_compressed = !(header >> 31);
        CHECK(size <= LZ4_BLOCK_MAX && kept <= LZ4_BLOCK_MAX);
        if (is_compressed) plain_size = LZ4_decompress_safe((const char *)block + 4, (char *)plain + kept, size, LZ4_BLOCK_MAX);
        else memcpy(plain + kept, block + 4, size);
        CHECK(plain_size > 0);
        const uint8_t *end = plain + kept + plain_size, *rest = check_records(plain, end, count);
        kept = end - rest;
        memmove(plain, rest, kept);
        block += 4 + size + ((flags & LZ4_BLOCK_CHECKSUMS) ? 4 : 0);
    }
    CHECK(kept == 0);
}

int64_t batch_size(const uint8_t *batch) { return LEADER_EPOCH + peek(batch + LENGTH, 4); }

int64_t batch_record_count(const uint8_t *batch) { return peek(batch + RECORD_COUNT, 4); }

void batch_check_crc(const uint8_t *batch) {
    CHECK(batch_size(batch) >= RECORDS && batch[MAGIC] == 2);
    CHECK(crc32c(batch + ATTRIBUTES, batch_size(batch) - ATTRIBUTES) == (uint32_t)peek(batch + CRC, 4));
}

void batch_check_records(uint8_t *batch) {
    int64_t codec = peek(batch + ATTRIBUTES, 2) & CODEC_MASK, count = 0;
    const uint8_t *end = batch + batch_size(batch);
    if (codec == CODEC_LZ4) check_lz4_records(batch + RECORDS, &count);
    else CHECK(codec == CODEC_NONE && check_records(batch + RECORDS, end, &count) == end);
    CHECK(count == batch_record_count(batch));
}
