/* Carries IP packets between TUN devices, with a delay, jitter, loss and a rate for each direction of each pair.
 * It does the work of netem, which many kernels of containers lack. network.py compiles and drives it.
 *
 * Usage: relay FD...   Host i, counted from 1, owns the i-th descriptor and the address x.x.x.i.
 *
 * Each line on standard input is an order, and the response to each order ends with an empty line:
 *   FROM TO DELAY_US JITTER_US LOSS_PPM BYTES_PER_S QUEUE_US   sets one direction of a link
 *   count                                                      prints FROM TO PACKETS BYTES DROPPED DELIVERED_BYTES
 *
 * Jitter never reorders packets. The relay ends when its standard input does. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { HOSTS_MAX = 32, MILLION = 1000000, IP_HEADER_BYTES = 20, DESTINATION_LAST_BYTE = 19, PACKETS_AT_ONCE = 64 };

typedef struct Packet {
    struct Packet *next;
    int64_t due_us;
    int size;
    unsigned char data[];
} Packet;

typedef struct {
    long delay_us, jitter_us, loss_ppm, bytes_per_s, queue_us;
} Shape;

typedef struct {
    Shape shape;
    long packets, bytes, dropped, delivered_bytes;
    int64_t free_at_us; /* when the packets that wait for the rate will have been sent */
    Packet *first, *last;
} Link;

static Link links[HOSTS_MAX + 1][HOSTS_MAX + 1];
static struct pollfd inputs[HOSTS_MAX + 1]; /* standard input, then the device of each host */
static int hosts;

static int64_t clock_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * MILLION + now.tv_nsec / 1000;
}

static void print_counts(void) {
    for (int from = 1; from <= hosts; from++) {
        for (int to = 1; to <= hosts; to++) {
            Link *link = &links[from][to];
            printf("%d %d %ld %ld %ld %ld\n", from, to, link->packets, link->bytes, link->dropped,
                   link->delivered_bytes);
        }
    }
}

/* The driver waits for each response, so no second order can hide from ppoll in the buffer of stdin. */
static void carry_out_order(void) {
    char line[256];
    int from, to;
    Shape shape;
    if (!fgets(line, sizeof line, stdin)) exit(0);
    int fields = sscanf(line, "%d %d %ld %ld %ld %ld %ld", &from, &to, &shape.delay_us, &shape.jitter_us,
                        &shape.loss_ppm, &shape.bytes_per_s, &shape.queue_us);
    if (fields == 7) links[from][to].shape = shape;
    else print_counts();
    puts("");
    fflush(stdout);
}

static void enqueue(Link *link, const unsigned char *data, int size) {
    const Shape *shape = &link->shape;
    int64_t sent_us = clock_us();
    link->packets++;
    link->bytes += size;
    int is_queue_full = shape->bytes_per_s && link->free_at_us - sent_us > shape->queue_us;
    if (is_queue_full || random() % MILLION < shape->loss_ppm) {
        link->dropped++;
        return;
    }
    if (shape->bytes_per_s) {
        if (link->free_at_us > sent_us) sent_us = link->free_at_us;
        sent_us += (int64_t)size * MILLION / shape->bytes_per_s;
        link->free_at_us = sent_us;
    }
    Packet *packet = malloc(sizeof *packet + size);
    if (!packet) exit(1);
    packet->next = NULL;
    packet->due_us = sent_us + shape->delay_us + (shape->jitter_us ? random() % shape->jitter_us : 0);
    packet->size = size;
    memcpy(packet->data, data, size);
    if (link->first) link->last->next = packet;
    else link->first = packet;
    link->last = packet;
}

static void receive_from(int from) {
    static unsigned char data[65536];
    for (int count = 0; count < PACKETS_AT_ONCE; count++) {
        int size = read(inputs[from].fd, data, sizeof data);
        if (size <= 0) return;
        int is_ipv4 = size >= IP_HEADER_BYTES && data[0] >> 4 == 4;
        int to = data[DESTINATION_LAST_BYTE];
        if (is_ipv4 && to >= 1 && to <= hosts) enqueue(&links[from][to], data, size);
    }
}

/* Returns the microseconds until the next packet is due. */
static int64_t deliver_due_packets(void) {
    int64_t now_us = clock_us(), wait_us = MILLION;
    for (int from = 1; from <= hosts; from++) {
        for (int to = 1; to <= hosts; to++) {
            Link *link = &links[from][to];
            Packet *packet;
            while ((packet = link->first) && packet->due_us <= now_us) {
                if (write(inputs[to].fd, packet->data, packet->size) < 0) link->dropped++;
                else link->delivered_bytes += packet->size;
                link->first = packet->next;
                free(packet);
            }
            if (packet && packet->due_us - now_us < wait_us) wait_us = packet->due_us - now_us;
        }
    }
    return wait_us;
}

int main(int argc, char **argv) {
    hosts = argc - 1;
    if (hosts < 2 || hosts > HOSTS_MAX) return 2;
    /* Keeps the delays exact on a busy machine. The relay also works if it may not have this priority. */
    sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1});
    inputs[0] = (struct pollfd){.fd = STDIN_FILENO, .events = POLLIN};
    for (int host = 1; host <= hosts; host++) {
        inputs[host] = (struct pollfd){.fd = atoi(argv[host]), .events = POLLIN};
        fcntl(inputs[host].fd, F_SETFL, O_NONBLOCK);
    }
    for (;;) {
        int64_t wait_us = deliver_due_packets();
        ppoll(inputs, hosts + 1, &(struct timespec){wait_us / MILLION, wait_us % MILLION * 1000}, NULL);
        if (inputs[0].revents) carry_out_order();
        for (int host = 1; host <= hosts; host++) {
            if (inputs[host].revents & (POLLERR | POLLNVAL)) return 1;
            if (inputs[host].revents) receive_from(host);
        }
    }
}
