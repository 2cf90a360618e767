// A preloaded library that counts calls of the C library, and can pause the monotonic clock.
//
// It shares the file $QUORATE_METER with meter.rs, which reads the counters and writes the controls.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <time.h>

struct meter {
    // Zero while the clock runs. Otherwise the nanoseconds by which it is ahead of the moment at which it was paused.
    _Atomic uint64_t paused_ns;
    _Atomic uint64_t allocations, copied_bytes, empty_comparisons, logged_bytes, sent_bytes;
};

static struct meter before_start, *meter = &before_start;

__attribute__((constructor)) static void start(void) {
    int file = open(getenv("QUORATE_METER"), O_RDWR | O_CLOEXEC);
    struct meter *shared = mmap(NULL, sizeof *meter, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (shared == MAP_FAILED) abort();
    meter = shared;
}

// Declares `next`, the C library's own version of a function.
#define NEXT(name) \
    static __typeof__(name) *next; \
    if (!next) next = dlsym(RTLD_NEXT, #name)

// dlsym may allocate, so the allocator is called by its internal names.
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t);

void *malloc(size_t bytes) {
    meter->allocations++;
    return __libc_malloc(bytes);
}

void *calloc(size_t count, size_t bytes) {
    meter->allocations++;
    return __libc_calloc(count, bytes);
}

// Thread-local variables are just above the stack of their thread, except in the main thread.
static _Thread_local char stack_end __attribute__((tls_model("initial-exec")));

static int is_on_stack(const void *address) {
    uintptr_t at = (uintptr_t)address, frame = (uintptr_t)__builtin_frame_address(0), end = (uintptr_t)&stack_end;
    return at >= frame && (at < end || end < frame);
}

// Copies from or to the stack are moves of values. Their number depends on the optimiser, so they do not count.
void *memmove(void *to, const void *from, size_t bytes) {
    NEXT(memmove);
    if (!is_on_stack(to) && !is_on_stack(from)) meter->copied_bytes += bytes;
    return next(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) {
    return memmove(to, from, bytes);
}

// The pointer of an empty Rust string is not mapped. With AVX-512, reading zero bytes there takes about 170 ns.
int memcmp(const void *one, const void *other, size_t bytes) {
    NEXT(memcmp);
    if (bytes == 0 && ((uintptr_t)one < 4096 || (uintptr_t)other < 4096)) meter->empty_comparisons++;
    return next(one, other, bytes);
}

int bcmp(const void *one, const void *other, size_t bytes) {
    return memcmp(one, other, bytes);
}

// Only the record log writes at offsets.
ssize_t pwrite64(int file, const void *from, size_t bytes, off64_t offset) {
    NEXT(pwrite64);
    ssize_t written = next(file, from, bytes, offset);
    if (written > 0) meter->logged_bytes += written;
    return written;
}

// hyper writes with this call. The test's own client does not.
ssize_t writev(int socket, const struct iovec *parts, int count) {
    NEXT(writev);
    ssize_t written = next(socket, parts, count);
    if (written > 0) meter->sent_bytes += written;
    return written;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static _Atomic uint64_t paused_at_ns;
    NEXT(clock_gettime);
    int result = next(clock, time);
    uint64_t ahead_ns = meter->paused_ns;
    if (result == 0 && clock == CLOCK_MONOTONIC && ahead_ns > 0) {
        uint64_t unset = 0;
        atomic_compare_exchange_strong(&paused_at_ns, &unset, time->tv_sec * 1000000000ull + time->tv_nsec);
        uint64_t now_ns = paused_at_ns + ahead_ns;
        *time = (struct timespec){.tv_sec = now_ns / 1000000000, .tv_nsec = now_ns % 1000000000};
    }
    return result;
}
