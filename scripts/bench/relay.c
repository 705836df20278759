/*
 * Forwards TCP connections on 127.0.0.1 and delays their bytes in both directions. It answers one request at a time on
 * standard input, and exits when that is closed. relay.ts describes the requests.
 */

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_SOCKETS = 4096, MAX_EVENTS = 64, IDLE_US = 500000, SEND_RETRY_US = 100, TIMER_SLACK_NS = 20000 };

/* A size of 0 marks the end of a connection. */
typedef struct Chunk {
  struct Chunk *next;
  long due_us;
  int size, sent;
  char bytes[];
} Chunk;

/*
 * By file descriptor. A listener has a target port. A connection has a peer, and a queue of chunks to send. `is_far` is 1
 * if the target or the other end is not on the leader's machine.
 */
static struct {
  int target, peer, is_far;
  Chunk *head, *tail;
} sockets[MAX_SOCKETS];

static int epoll_fd, highest_fd;
static long delay_us;
/* The network interface of the leader's machine: its speed, and until when each direction is busy. */
static double us_per_byte, busy_until_us[2];

static long now_us(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * 1000000L + time.tv_nsec / 1000;
}

static struct sockaddr_in loopback(int port) {
  return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void watch(int fd) {
  if (fd >= MAX_SOCKETS) errx(1, "more than %d sockets are open", MAX_SOCKETS);
  struct epoll_event event = {.events = EPOLLIN, .data.fd = fd};
  if (epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event) != 0) err(1, "epoll_ctl");
  if (fd > highest_fd) highest_fd = fd;
}

static void forward(int from, int to, int is_far) {
  int enabled = 1;
  setsockopt(from, IPPROTO_TCP, TCP_NODELAY, &enabled, sizeof enabled);
  watch(from);
  sockets[from].peer = to;
  sockets[from].is_far = is_far;
}

static void dequeue(int fd) {
  Chunk *chunk = sockets[fd].head;
  sockets[fd].head = chunk->next;
  free(chunk);
}

static void disconnect(int fd) {
  while (sockets[fd].head != NULL) dequeue(fd);
  close(fd);
}

/* Returns the new port. */
static int open_route(int target, int is_far) {
  struct sockaddr_in address = loopback(0);
  socklen_t size = sizeof address;
  int fd = socket(AF_INET, SOCK_STREAM, 0);
  if (bind(fd, (struct sockaddr *)&address, size) != 0 || listen(fd, SOMAXCONN) != 0) err(1, "cannot listen");
  getsockname(fd, (struct sockaddr *)&address, &size);
  watch(fd);
  sockets[fd].target = target;
  sockets[fd].is_far = is_far;
  return ntohs(address.sin_port);
}

static void answer_request(void) {
  char line[128];
  int target, port = 0;
  double round_trip_ms, gigabits = 0;
  if (fgets(line, sizeof line, stdin) == NULL) exit(0);
  if (sscanf(line, "{\"target\":%d", &target) == 1) {
    port = open_route(target, strstr(line, "\"isFar\":true") != NULL);
  } else if (sscanf(line, "{\"roundTripMs\":%lf,\"gigabits\":%lf", &round_trip_ms, &gigabits) >= 1) {
    delay_us = round_trip_ms * 1000 / 2;
    us_per_byte = gigabits > 0 ? 8 / (1000 * gigabits) : 0;
  } else {
    errx(1, "invalid request: %s", line);
  }
  printf("%d\n", port);
  fflush(stdout);
}

static void accept_connection(int listener) {
  struct sockaddr_in address = loopback(sockets[listener].target);
  int client = accept(listener, NULL, NULL);
  int server = socket(AF_INET, SOCK_STREAM, 0);
  if (client < 0 || connect(server, (struct sockaddr *)&address, sizeof address) != 0) {
    close(client);
    close(server);
    return;
  }
  forward(client, server, !sockets[listener].is_far);
  forward(server, client, sockets[listener].is_far);
}

/* Returns the time at which the last byte has passed the interface. All connections share each of its directions. */
static long transmit(int size, int direction) {
  long time_us = now_us();
  if (busy_until_us[direction] < time_us) busy_until_us[direction] = time_us;
  return busy_until_us[direction] += size * us_per_byte;
}

static void receive(int fd) {
  static char buffer[256 * 1024];
  int size = recv(fd, buffer, sizeof buffer, MSG_DONTWAIT);
  if (size < 0 && errno == EAGAIN) return;
  if (size <= 0) {
    size = 0;
    epoll_ctl(epoll_fd, EPOLL_CTL_DEL, fd, NULL);
  }
  Chunk *chunk = malloc(sizeof *chunk + size);
  if (chunk == NULL) err(1, "malloc");
  *chunk = (Chunk){.due_us = transmit(size, sockets[fd].is_far) + delay_us, .size = size};
  memcpy(chunk->bytes, buffer, size);
  int to = sockets[fd].peer;
  if (sockets[to].head == NULL) sockets[to].head = chunk;
  else sockets[to].tail->next = chunk;
  sockets[to].tail = chunk;
}

static void send_due_chunks(int fd, long time_us) {
  Chunk *chunk;
  while ((chunk = sockets[fd].head) != NULL && chunk->due_us <= time_us) {
    int left = chunk->size - chunk->sent;
    int sent = left == 0 ? 0 : send(fd, chunk->bytes + chunk->sent, left, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent < 0 && errno == EAGAIN) {
      chunk->due_us = time_us + SEND_RETRY_US;
    } else if (sent <= 0) {
      disconnect(sockets[fd].peer);
      disconnect(fd);
    } else if (sent == left) {
      dequeue(fd);
    } else {
      chunk->sent += sent;
    }
  }
}

/* Returns the time at which the next chunk is due. */
static long deliver(void) {
  long time_us = now_us();
  long next_us = time_us + IDLE_US;
  for (int fd = 0; fd <= highest_fd; fd++) {
    send_due_chunks(fd, time_us);
    Chunk *waiting = sockets[fd].head;
    if (waiting != NULL && waiting->due_us < next_us) next_us = waiting->due_us;
  }
  return next_us;
}

/* Uses ppoll, because the timeout of epoll_wait is in whole milliseconds. */
static int wait_for_events(struct epoll_event *events, long until_us) {
  long left_us = until_us - now_us();
  struct timespec timeout = {.tv_nsec = left_us > 0 ? left_us * 1000 : 0};
  struct pollfd any = {.fd = epoll_fd, .events = POLLIN};
  return ppoll(&any, 1, &timeout, NULL) > 0 ? epoll_wait(epoll_fd, events, MAX_EVENTS, 0) : 0;
}

int main(void) {
  prctl(PR_SET_TIMERSLACK, TIMER_SLACK_NS);
  epoll_fd = epoll_create1(0);
  watch(STDIN_FILENO);
  for (;;) {
    struct epoll_event events[MAX_EVENTS];
    int count = wait_for_events(events, deliver());
    for (int i = 0; i < count; i++) {
      int fd = events[i].data.fd;
      if (fd == STDIN_FILENO) answer_request();
      else if (sockets[fd].target != 0) accept_connection(fd);
      else receive(fd);
    }
  }
}
