// A library for LD_PRELOAD that slows the monotonic clock and the timers of Tokio by the factor SLOWDOWN.
//
// The file SLOW_CLOCK_FILE holds the real time from which the clock is slow, as nanoseconds in an int64_t. All processes map
// the same file, so their clocks agree. libfaketime changes its rate only by reading a file again and again, which would be
// counted too.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define NANOSECONDS 1000000000

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static const volatile int64_t *slow_since;

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("SLOW_CLOCK_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    slow_since = mmap(NULL, sizeof *slow_since, PROT_READ, MAP_SHARED, file, 0);
    if (slow_since == MAP_FAILED) {
        perror("SLOW_CLOCK_FILE cannot be mapped");
        _exit(1);
    }
    close(file);
}

static int64_t real_now(void) {
    struct timespec now;
    real_clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * NANOSECONDS + now.tv_nsec;
}

int clock_gettime(clockid_t clock, struct timespec *result) {
    // Certificates and tokens are checked against the real time of day.
    if (clock != CLOCK_MONOTONIC) {
        return real_clock_gettime(clock, result);
    }
    int64_t now = real_now();
    int64_t since = *slow_since;
    if (now > since) {
        now = since + (now - since) / SLOWDOWN;
    }
    result->tv_sec = now / NANOSECONDS;
    result->tv_nsec = now % NANOSECONDS;
    return 0;
}

// With the original timeout, Tokio would wake up before its next timer is due, and wait again.
int epoll_wait(int epoll, struct epoll_event *events, int capacity, int timeout_ms) {
    if (timeout_ms > 0 && real_now() > *slow_since) {
        timeout_ms = timeout_ms < INT_MAX / SLOWDOWN ? timeout_ms * SLOWDOWN : INT_MAX;
    }
    return epoll_pwait(epoll, events, capacity, timeout_ms, NULL);
}
