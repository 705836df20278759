/*
 * A fixture for lxd.test.ts. Preloaded into LXD, it replaces the node of libdqlite with the process `$SHIM_NODE $SHIM_PROGRAM`
 * (lxd-node-process.ts), and prints that process's id. It recovers a directory with `$SHIM_NODE $SHIM_MAIN recover`.
 *
 * Only LXD's dial function can reach other members, so the shim offers it on the abstract socket "<bind address>-dial". The node
 * sends an address and a NUL. The shim closes the connection if the dial fails. Otherwise it sends one byte, and then relays.
 */
#define _GNU_SOURCE
#include <dqlite.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

typedef int (*dial_function)(void *data, const char *address, int *fd);

struct dqlite_node {
	char id[21];
	char *address;
	char *directory;
	char *bind;
	dial_function dial;
	void *dial_data;
	int dial_listener;
	pthread_t dial_acceptor;
	pid_t pid;
};

struct relay {
	dqlite_node *node;
	int local;
	int remote;
};

static bool send_all(int fd, const char *bytes, size_t size) {
	while (size > 0) {
		ssize_t sent = TEMP_FAILURE_RETRY(send(fd, bytes, size, MSG_NOSIGNAL));
		if (sent < 0) return false;
		bytes += sent;
		size -= sent;
	}
	return true;
}

static void copy_until_closed(int from, int to) {
	char bytes[65536];
	ssize_t size;
	do {
		size = TEMP_FAILURE_RETRY(read(from, bytes, sizeof bytes));
	} while (size > 0 && send_all(to, bytes, size));
	/* This also ends the copy in the other direction. */
	shutdown(from, SHUT_RDWR);
	shutdown(to, SHUT_RDWR);
}

static void *copy_responses(void *argument) {
	struct relay *relay = argument;
	copy_until_closed(relay->remote, relay->local);
	return NULL;
}

static bool read_address(int fd, char *address, size_t capacity) {
	for (size_t i = 0; i < capacity; i++) {
		if (TEMP_FAILURE_RETRY(read(fd, &address[i], 1)) != 1) return false;
		if (address[i] == '\0') return true;
	}
	return false;
}

static bool connect_remote(struct relay *relay) {
	dqlite_node *node = relay->node;
	char address[256];
	/* A standalone LXD sets no dial function. */
	if (node->dial == NULL || !read_address(relay->local, address, sizeof address)) return false;
	if (node->dial(node->dial_data, address, &relay->remote) != 0) return false;
	/* Go's sockets are non-blocking. */
	fcntl(relay->remote, F_SETFL, 0);
	return true;
}

static pthread_t start_thread(void *(*function)(void *), void *argument) {
	pthread_t thread;
	if (pthread_create(&thread, NULL, function, argument) != 0) abort();
	return thread;
}

static void *run_relay(void *argument) {
	struct relay *relay = argument;
	if (connect_remote(relay)) {
		send_all(relay->local, "+", 1);
		pthread_t responses = start_thread(copy_responses, relay);
		copy_until_closed(relay->local, relay->remote);
		pthread_join(responses, NULL);
		close(relay->remote);
	}
	close(relay->local);
	free(relay);
	return NULL;
}

static void *accept_dials(void *argument) {
	dqlite_node *node = argument;
	for (;;) {
		int local = TEMP_FAILURE_RETRY(accept4(node->dial_listener, NULL, NULL, SOCK_CLOEXEC));
		if (local < 0) return NULL;
		struct relay *relay = malloc(sizeof *relay);
		*relay = (struct relay){.node = node, .local = local};
		pthread_detach(start_thread(run_relay, relay));
	}
}

static bool listen_for_dials(dqlite_node *node) {
	struct sockaddr_un name = {.sun_family = AF_UNIX};
	int length = snprintf(name.sun_path, sizeof name.sun_path, "%s-dial", node->bind);
	/* The kernel expects a NUL in place of the "@". */
	name.sun_path[0] = '\0';
	node->dial_listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (bind(node->dial_listener, (struct sockaddr *)&name, offsetof(struct sockaddr_un, sun_path) + length) != 0) return false;
	if (listen(node->dial_listener, SOMAXCONN) != 0) return false;
	node->dial_acceptor = start_thread(accept_dials, node);
	return true;
}

static int wait_for_exit(pid_t pid) {
	int status = -1;
	TEMP_FAILURE_RETRY(waitpid(pid, &status, 0));
	return status == 0 ? 0 : DQLITE_ERROR;
}

int dqlite_node_create(dqlite_node_id id, const char *address, const char *directory, dqlite_node **result) {
	dqlite_node *node = calloc(1, sizeof *node);
	snprintf(node->id, sizeof node->id, "%llu", id);
	node->address = strdup(address);
	node->directory = strdup(directory);
	*result = node;
	return 0;
}

int dqlite_node_set_bind_address(dqlite_node *node, const char *address) {
	node->bind = strdup(address);
	return 0;
}

const char *dqlite_node_get_bind_address(dqlite_node *node) {
	return node->bind;
}

int dqlite_node_set_connect_func(dqlite_node *node, dial_function dial, void *data) {
	node->dial = dial;
	node->dial_data = data;
	return 0;
}

int dqlite_node_start(dqlite_node *node) {
	char *arguments[] = {
		getenv("SHIM_NODE"), getenv("SHIM_PROGRAM"), node->id, node->address, node->directory, node->bind, NULL,
	};
	posix_spawn_file_actions_t actions;
	int ends[2];
	char output;
	if (!listen_for_dials(node) || pipe2(ends, O_CLOEXEC) != 0) return DQLITE_ERROR;
	posix_spawn_file_actions_init(&actions);
	posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
	if (posix_spawn(&node->pid, arguments[0], &actions, NULL, arguments, environ) != 0) return DQLITE_ERROR;
	posix_spawn_file_actions_destroy(&actions);
	close(ends[1]);
	fprintf(stderr, "shim started %d\n", node->pid);
	bool is_ready = TEMP_FAILURE_RETRY(read(ends[0], &output, 1)) == 1;
	close(ends[0]);
	return is_ready ? 0 : DQLITE_ERROR;
}

int dqlite_node_stop(dqlite_node *node) {
	if (node->pid == 0) return 0;
	kill(node->pid, SIGTERM);
	int result = wait_for_exit(node->pid);
	node->pid = 0;
	shutdown(node->dial_listener, SHUT_RDWR);
	pthread_join(node->dial_acceptor, NULL);
	close(node->dial_listener);
	return result;
}

/* `lxc cluster enable` calls this to change the address of the only member. Other recoveries are not supported. */
int dqlite_node_recover_ext(dqlite_node *node, dqlite_node_info_ext members[], int count) {
	char member[300];
	char *arguments[] = {
		getenv("SHIM_NODE"), getenv("SHIM_MAIN"), "recover", "--yes", "--dir", node->directory, "--member", member, NULL,
	};
	pid_t pid;
	if (count != 1) return DQLITE_MISUSE;
	snprintf(member, sizeof member, "%" PRIu64 ",%s,voter", members[0].id, (char *)(uintptr_t)members[0].address);
	if (posix_spawn(&pid, arguments[0], NULL, NULL, arguments, environ) != 0) return DQLITE_ERROR;
	return wait_for_exit(pid);
}

const char *dqlite_node_errmsg(dqlite_node *node) {
	return "dqlite-node failed: see its log above";
}

/* libdqlite must never receive this file's struct, so the other functions that go-dqlite calls do nothing. */
void dqlite_node_destroy(dqlite_node *node) {}
int dqlite_node_set_failure_domain(dqlite_node *node, unsigned long long domain) { return 0; }
int dqlite_node_set_network_latency(dqlite_node *node, unsigned long long nanoseconds) { return 0; }
int dqlite_node_set_snapshot_params(dqlite_node *node, unsigned threshold, unsigned trailing) { return 0; }
