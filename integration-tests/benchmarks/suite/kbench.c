/* A load generator on librdkafka. Each invocation runs one workload.
 *
 *   kbench MODE -b HOST:PORT -t TOPIC [-p PARTITIONS] [-s RECORD_BYTES] [-x name=value]... [-y name=value]...
 *
 *   produce -n COUNT -d SECONDS [-R]   send until either limit is reached; -R: round robin over the partitions
 *   consume -n COUNT [-i PASSES]       read COUNT records from offset 0, PASSES times
 *   latency -r RATE -d SECONDS         time each record from the send call to the consumer, on one clock
 *   wait    -n COUNT -d SECONDS        send each record after the previous acknowledgement, and time it until its own
 *   steady  -r RATE                    send until stdin becomes readable; report the longest acknowledgement gap
 *
 * -x sets a librdkafka property of the producer, and -y one of the consumer.
 *
 * Client startup stays outside the measurement. kbench connects, exercises every partition, prints "ready" and
 * waits for a line on stdin. It then runs the workload, prints one JSON object, and exits when stdin is closed.
 */
#define _GNU_SOURCE
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "rdk.h"

enum { POOL = 1024, BATCH = 2000, MAX_PROPERTIES = 64, TIMEOUT_MS = 60000 };

typedef struct { char *entry[MAX_PROPERTIES]; int count; } properties_t;

static const char *brokers, *topic;
static int partitions = 1, passes = 1, round_robin, until_input, stamp;
static long count, rate, size = 1024;
static double seconds;
static properties_t producer_properties, consumer_properties;

static rd_kafka_t *producer, *consumer;
static rd_kafka_topic_t *producer_topic;
static rd_kafka_queue_t *consumer_queue;
static char *pool;
static long acked;
static double last_ack, max_gap;

static double now_us(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1e6 + time.tv_nsec / 1e3;
}

static void sleep_until(double us) {
    long long ns = us * 1e3;
    struct timespec time = {ns / 1000000000, ns % 1000000000};
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL);
}

static void fail(const char *action, const char *cause) {
    fprintf(stderr, "kbench: failed to %s: %s\n", action, cause);
    _exit(1);
}

static void wait_for_start(void) {
    char newline;
    puts("ready");
    if (read(STDIN_FILENO, &newline, 1) != 1) fail("start", "stdin is closed");
}

static int has_input(void) { return poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, 0) > 0; }

/* JSON with random fields, so that compression has realistic work to do. */
static char *payload_pool(void) {
    static const char *words[] = {"click", "view", "order", "payment", "checkout", "search", "session", "profile"};
    char *text = malloc(POOL * size + 256);
    srandom(42);
    for (long at = 0; at < POOL * size;)
        at += sprintf(text + at, "{\"id\":\"%08lx%08lx\",\"type\":\"%s\",\"user\":%ld,\"amount\":%ld.%02ld,\"token\":\"%08lx%08lx\"}",
                      random(), random(), words[random() % 8], random() % 1000000, random() % 10000, random() % 100, random(), random());
    return text;
}

static void on_delivery(rd_kafka_t *client, const rd_kafka_message_t *message, void *opaque) {
    (void)client, (void)opaque;
    if (message->err) fail("produce", rd_kafka_err2str(message->err));
    double now = now_us();
    if (last_ack && now - last_ack > max_gap) max_gap = now - last_ack;
    last_ack = now;
    acked++;
}

static void set(rd_kafka_conf_t *conf, const char *name, const char *value) {
    char error[512];
    if (rd_kafka_conf_set(conf, name, value, error, sizeof error)) fail("configure the client", error);
}

static rd_kafka_t *new_client(rd_kafka_type_t type, const properties_t *properties) {
    char error[512];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", brokers);
    set(conf, "log_level", "2");
    if (type == RD_KAFKA_PRODUCER) {
        rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    } else {
        set(conf, "group.id", "kbench");
        set(conf, "enable.auto.commit", "false");
        set(conf, "enable.partition.eof", "true");
    }
    for (int i = 0; i < properties->count; i++) {
        char *value = properties->entry[i];
        const char *name = strsep(&value, "=");
        if (!value) fail("configure the client", "expected name=value");
        set(conf, name, value);
    }
    rd_kafka_t *client = rd_kafka_new(type, conf, error, sizeof error);
    if (!client) fail("create the client", error);
    return client;
}

static void send_one(int32_t partition, char *value) {
    while (rd_kafka_produce(producer_topic, partition, RD_KAFKA_MSG_F_COPY, value, size, NULL, 0, NULL)) {
        if (rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL) fail("produce", rd_kafka_err2str(rd_kafka_last_error()));
        rd_kafka_poll(producer, 10);
    }
}

static void flush(void) {
    if (rd_kafka_flush(producer, TIMEOUT_MS)) fail("produce", "timed out waiting for acknowledgements");
}

/* Sends one record to each partition, so that the producer has its id, its metadata and its connections. */
static void start_producer(void) {
    producer = new_client(RD_KAFKA_PRODUCER, &producer_properties);
    producer_topic = rd_kafka_topic_new(producer, topic, NULL);
    pool = payload_pool();
    for (int partition = 0; partition < partitions; partition++) send_one(partition, pool);
    flush();
    acked = 0, last_ack = 0, max_gap = 0;
}

/* Sends `limit` records or for `duration` seconds, where 0 means no limit. Returns the number of records sent. */
static long send_all(long limit, double duration) {
    double start = now_us();
    long sent = 0;
    for (; !limit || sent < limit; sent++) {
        /* Latency counts from this time, so that it includes a wait for the producer's queue. */
        double due = rate ? start + sent * 1e6 / rate : 0;
        if (rate && now_us() < due) sleep_until(due);
        if (rate || sent % 64 == 0) {
            rd_kafka_poll(producer, 0);
            if (duration && now_us() - start >= duration * 1e6) break;
            if (until_input && has_input()) break;
        }
        char *value = pool + (sent % POOL) * size;
        if (stamp) memcpy(value, &due, sizeof due);
        send_one(round_robin ? (int32_t)(sent % partitions) : RD_KAFKA_PARTITION_UA, value);
    }
    flush();
    return sent;
}

static void produce(void) {
    start_producer();
    wait_for_start();
    double start = now_us();
    send_all(count, seconds);
    printf("{\"records\":%ld,\"seconds\":%.6f,\"max_gap_ms\":%.1f}\n", acked, (last_ack - start) / 1e6, max_gap / 1e3);
}

static rd_kafka_topic_partition_list_t *all_partitions(int64_t offset) {
    rd_kafka_topic_partition_list_t *list = rd_kafka_topic_partition_list_new(partitions);
    for (int i = 0; i < partitions; i++) rd_kafka_topic_partition_list_add(list, topic, i)->offset = offset;
    return list;
}

/* Consumes `wanted` records, or end-of-partition events if `ends` is set. */
static void receive(long wanted, int ends) {
    static rd_kafka_message_t *batch[BATCH];
    double deadline = now_us() + TIMEOUT_MS * 1e3;
    while (wanted > 0) {
        /* A request for more records than remain would wait for its timeout. */
        ssize_t n = rd_kafka_consume_batch_queue(consumer_queue, 100, batch, wanted < BATCH ? wanted : BATCH);
        for (ssize_t i = 0; i < n; i++) {
            int is_end = batch[i]->err == RD_KAFKA_RESP_ERR__PARTITION_EOF;
            if (batch[i]->err && !is_end) fail("consume", rd_kafka_err2str(batch[i]->err));
            wanted -= is_end == ends;
            rd_kafka_message_destroy(batch[i]);
        }
        if (now_us() > deadline) fail("consume", "timed out before all records arrived");
    }
}

/* Returns when the consumer has fetched from the end of every partition. */
static void start_consumer(void) {
    consumer = new_client(RD_KAFKA_CONSUMER, &consumer_properties);
    rd_kafka_poll_set_consumer(consumer);
    consumer_queue = rd_kafka_queue_get_consumer(consumer);
    rd_kafka_topic_partition_list_t *list = all_partitions(RD_KAFKA_OFFSET_END);
    rd_kafka_resp_err_t error = rd_kafka_assign(consumer, list);
    if (error) fail("assign partitions", rd_kafka_err2str(error));
    rd_kafka_topic_partition_list_destroy(list);
    receive(partitions, 1);
}

static void consume(void) {
    start_consumer();
    wait_for_start();
    double start = now_us();
    for (int pass = 0; pass < passes; pass++) {
        rd_kafka_topic_partition_list_t *list = all_partitions(0);
        const rd_kafka_error_t *error = rd_kafka_seek_partitions(consumer, list, TIMEOUT_MS);
        if (error) fail("seek", rd_kafka_error_string(error));
        rd_kafka_topic_partition_list_destroy(list);
        receive(count, 0);
    }
    printf("{\"records\":%ld,\"seconds\":%.6f}\n", count * passes, (now_us() - start) / 1e6);
}

static double *latencies;
static long capacity;
static atomic_long received;

static void *record_latencies(void *unused) {
    for (;;) {
        rd_kafka_message_t *message;
        if (rd_kafka_consume_batch_queue(consumer_queue, 1000, &message, 1) < 1) continue;
        if (!message->err && received < capacity) {
            double sent;
            memcpy(&sent, message->payload, sizeof sent);
            latencies[received] = now_us() - sent;
            received++;
        }
        rd_kafka_message_destroy(message);
    }
    return unused;
}

static void wait_for_records(long total) {
    for (int waited = 0; received < total; waited++) {
        if (waited > TIMEOUT_MS) fail("consume", "timed out before all records arrived");
        sleep_until(now_us() + 1000);
    }
}

static int ascending(const void *left, const void *right) {
    double a = *(const double *)left, b = *(const double *)right;
    return (a > b) - (a < b);
}

static void print_latencies(double *values, long total) {
    qsort(values, total, sizeof *values, ascending);
    printf("{\"records\":%ld,\"p50_ms\":%.3f,\"p99_ms\":%.3f,\"p999_ms\":%.3f}\n", total, values[total / 2] / 1e3,
           values[total * 99 / 100] / 1e3, values[total * 999 / 1000] / 1e3);
}

static void latency(void) {
    long unmeasured = rate / 2, measured = rate * seconds;
    if (size < (long)sizeof(double) || unmeasured < 1 || measured < 1) fail("measure latency", "-r, -d or -s is too small");
    capacity = unmeasured + measured;
    latencies = calloc(capacity, sizeof *latencies);
    start_producer();
    start_consumer();
    pthread_t thread;
    if (pthread_create(&thread, NULL, record_latencies, NULL)) fail("measure latency", "no thread for the consumer");
    stamp = 1;
    wait_for_records(send_all(unmeasured, 0));
    wait_for_start();
    wait_for_records(unmeasured + send_all(measured, 0));
    print_latencies(latencies + unmeasured, measured);
}

static void round_trips(void) {
    if (count < 1) fail("measure round trips", "-n is too small");
    latencies = calloc(count, sizeof *latencies);
    if (!latencies) fail("measure round trips", "-n is too large");
    start_producer();
    wait_for_start();
    double end = now_us() + seconds * 1e6;
    do {
        long index = acked;
        double sent = now_us();
        send_one(0, pool + (index % POOL) * size);
        while (acked == index) {
            if (!rd_kafka_poll(producer, TIMEOUT_MS)) fail("produce", "timed out waiting for an acknowledgement");
        }
        latencies[index] = last_ack - sent;
    } while (acked < count && last_ack < end);
    print_latencies(latencies, acked);
}

static void add(properties_t *properties, char *entry) {
    if (properties->count == MAX_PROPERTIES) fail("parse the arguments", "too many properties");
    properties->entry[properties->count++] = entry;
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "";
    if (!strcmp(mode, "version")) return puts(rd_kafka_version_str()) < 0;
    setlinebuf(stdout);
    optind = 2;
    for (int option; (option = getopt(argc, argv, "b:t:p:n:i:s:r:d:x:y:R")) != -1;) switch (option) {
        case 'b': brokers = optarg; break;
        case 't': topic = optarg; break;
        case 'p': partitions = atoi(optarg); break;
        case 'n': count = atol(optarg); break;
        case 'i': passes = atoi(optarg); break;
        case 's': size = atol(optarg); break;
        case 'r': rate = atol(optarg); break;
        case 'd': seconds = atof(optarg); break;
        case 'x': add(&producer_properties, optarg); break;
        case 'y': add(&consumer_properties, optarg); break;
        case 'R': round_robin = 1; break;
        default: fail("parse the arguments", "see the usage in kbench.c");
        }
    if (!brokers || !topic) fail("parse the arguments", "-b and -t are required");
    until_input = !strcmp(mode, "steady");
    if (until_input || !strcmp(mode, "produce")) produce();
    else if (!strcmp(mode, "consume")) consume();
    else if (!strcmp(mode, "latency")) latency();
    else if (!strcmp(mode, "wait")) round_trips();
    else fail("parse the arguments", "unknown mode");
    while (getchar() != EOF) {}
    /* The clients hold no state that needs a graceful close, and their threads are still running. */
    _exit(0);
}
