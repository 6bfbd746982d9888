/* A library for LD_PRELOAD that delays fsync and fdatasync. It shares the file $SLOW_FSYNC with disks.py. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static struct {
    _Atomic int64_t delay_ms;
    _Atomic int64_t delayed_calls;
} *shared;

__attribute__((constructor)) static void map_shared_file(void) {
    int file = open(getenv("SLOW_FSYNC"), O_RDWR);
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED)
        abort();
    close(file);
}

static int64_t now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* The loop reads the delay again, so that the end of a stall releases the calls that wait. */
static int call_delayed(const char *name, int file) {
    int64_t start = now_ms();
    if (shared->delay_ms > 0)
        shared->delayed_calls++;
    while (now_ms() - start < shared->delay_ms)
        usleep(5000);
    int (*original)(int) = dlsym(RTLD_NEXT, name);
    return original(file);
}

int fsync(int file) { return call_delayed("fsync", file); }

int fdatasync(int file) { return call_delayed("fdatasync", file); }
