/* Delays packets: reads them from a TUN device and writes them back later, in order.
 *
 *   link DESCRIPTOR
 *
 * Each line on stdin sets the one-way delay in microseconds. The program exits when stdin is closed.
 * It does not look into the packets, so TCP's windows and the socket buffers limit a connection as on a real link.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* A packet is up to 64 KiB of segments that the kernel has not split yet, after a virtio header. */
enum { PACKET_BYTES_MAX = 66000, QUEUE_BYTES_MAX = 256 << 20, READS_MAX = 16 };
static const long long NS_PER_SECOND = 1000000000;

typedef struct packet { struct packet *next; long long due_ns; ssize_t size; char data[]; } packet_t;

static packet_t *head, **tail = &head;
static long long delay_ns, queued_bytes;

static long long now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * NS_PER_SECOND + time.tv_nsec;
}

static void fail(const char *action) {
    fprintf(stderr, "link: failed to %s: %s\n", action, strerror(errno));
    exit(1);
}

static void receive(int device) {
    for (int reads = 0; reads < READS_MAX; reads++) {
        packet_t *packet = malloc(sizeof *packet + PACKET_BYTES_MAX);
        if (!packet) fail("allocate a packet");
        ssize_t size = read(device, packet->data, PACKET_BYTES_MAX);
        if (size < 0 && errno != EAGAIN) fail("read a packet");
        if (size < 0) {
            free(packet);
            return;
        }
        if (!(packet = realloc(packet, sizeof *packet + size))) fail("shrink a packet");
        *packet = (packet_t){.due_ns = now_ns() + delay_ns, .size = size};
        *tail = packet, tail = &packet->next, queued_bytes += size;
    }
}

static void deliver(int device) {
    while (head && head->due_ns <= now_ns()) {
        packet_t *packet = head;
        if (write(device, packet->data, packet->size) != packet->size) fail("write a packet");
        if (!(head = packet->next)) tail = &head;
        queued_bytes -= packet->size;
        free(packet);
    }
}

int main(int argc, char **argv) {
    if (argc != 2) return fputs("usage: link DESCRIPTOR\n", stderr), 2;
    int device = atoi(argv[1]);
    if (fcntl(device, F_SETFL, O_NONBLOCK)) fail("configure the device");
    /* Memory that goes back to the kernel would cost a page fault for every 4 KiB of the next burst. */
    mallopt(M_TRIM_THRESHOLD, QUEUE_BYTES_MAX);
    setbuf(stdin, NULL);
    for (char line[32];;) {
        struct pollfd inputs[] = {{.fd = STDIN_FILENO, .events = POLLIN},
                                  {.fd = device, .events = queued_bytes < QUEUE_BYTES_MAX ? POLLIN : 0}};
        long long wait_ns = head ? head->due_ns - now_ns() : 0;
        if (wait_ns < 0) wait_ns = 0;
        struct timespec timeout = {wait_ns / NS_PER_SECOND, wait_ns % NS_PER_SECOND};
        if (ppoll(inputs, 2, head ? &timeout : NULL, NULL) < 0 && errno != EINTR) fail("wait for packets");
        if (inputs[0].revents) {
            if (!fgets(line, sizeof line, stdin)) return 0;
            delay_ns = 1000 * atoll(line);
        }
        if (inputs[1].revents) receive(device);
        deliver(device);
    }
}
