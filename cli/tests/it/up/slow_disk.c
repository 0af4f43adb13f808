// With LD_PRELOAD, the disk stalls once for the entry that starts a mesh, for longer than a member waits for a write.
#define _GNU_SOURCE
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static const char ENTRY[] = "\"bootstrap\"";
static const unsigned STALL_SECONDS = 6;

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    static atomic_flag has_stalled = ATOMIC_FLAG_INIT;
    if (memmem(bytes, length, ENTRY, strlen(ENTRY)) && !atomic_flag_test_and_set(&has_stalled)) {
        fputs("the disk stalls\n", stderr);
        sleep(STALL_SECONDS);
    }
    return syscall(SYS_pwrite64, file, bytes, length, offset);
}
