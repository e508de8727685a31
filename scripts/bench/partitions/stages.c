// Loaded into the nodes of stages.py with LD_PRELOAD. It notes what their loops receive, append, make durable and send.
//
// All nodes share the file that KRAFT_BENCH_TRACE names. Its first eight bytes hold the position of the next event, or 0
// while nothing is traced. An event costs a copy in memory and no system call, so the nodes keep their speed.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define FIND_REAL(name) static typeof(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

enum kind { RECEIVED = 1, APPENDED, SENT, SUBMITTED, DURABLE };
struct event { int64_t time_ns, channel; int32_t thread, kind; int64_t size; };

static char *trace;
static int64_t trace_size;

__attribute__((constructor)) static void map_trace(void) {
    int file = open(getenv("KRAFT_BENCH_TRACE"), O_RDWR);
    trace_size = lseek(file, 0, SEEK_END);
    trace = mmap(NULL, trace_size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (trace == MAP_FAILED) abort();
    close(file);
}

static void note(enum kind kind, int64_t channel, const struct iovec *parts, int count) {
    static __thread int thread;
    if (!trace || !*(volatile int64_t *)trace) return;
    if (!thread) thread = gettid();
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);  // the clock of the records' timestamps
    struct event event = {now.tv_sec * 1000000000L + now.tv_nsec, channel, thread, kind, 0};
    for (int index = 0; index < count; index++) event.size += parts[index].iov_len;
    int64_t size = sizeof event + event.size, at = *(volatile int64_t *)trace;
    do {
        if (!at || at + size > trace_size) return;
    } while (!__atomic_compare_exchange_n((int64_t *)trace, &at, at + size, 0, __ATOMIC_RELAXED, __ATOMIC_RELAXED));
    char *end = mempcpy(trace + at, &event, sizeof event);
    for (int index = 0; index < count; index++) end = mempcpy(end, parts[index].iov_base, parts[index].iov_len);
}

ssize_t recv(int socket, void *data, size_t size, int flags) {
    FIND_REAL(recv);
    ssize_t result = real(socket, data, size, flags);
    if (result > 0) note(RECEIVED, socket, &(struct iovec){data, result}, 1);
    return result;
}

// A send is noted before the call, because the receiver may run before the call returns.
ssize_t send(int socket, const void *data, size_t size, int flags) {
    FIND_REAL(send);
    note(SENT, socket, &(struct iovec){(void *)data, size}, 1);
    return real(socket, data, size, flags);
}

ssize_t writev(int socket, const struct iovec *parts, int count) {
    FIND_REAL(writev);
    note(SENT, socket, parts, count);
    return real(socket, parts, count);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t position) {
    FIND_REAL(pwrite64);
    ssize_t result = real(file, data, size, position);
    if (result > 0) note(APPENDED, file, &(struct iovec){(void *)data, result}, 1);
    return result;
}

long syscall(long number, ...) {
    FIND_REAL(syscall);
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
    va_end(list);
    if (number == SYS_io_submit && arguments[1] == 1) {
        struct iocb *request = *(struct iocb **)arguments[2];
        struct iovec frame = {(void *)request->aio_buf, request->aio_nbytes};
        if (request->aio_lio_opcode == IOCB_CMD_PWRITE) note(SUBMITTED, arguments[0], &frame, 1);
    }
    long result = real(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
    if (number == SYS_io_getevents && result > 0) note(DURABLE, arguments[0], NULL, 0);
    return result;
}
