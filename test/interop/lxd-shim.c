/*
 * A fixture for lxd.test.ts. Preloaded into a standalone LXD, it replaces the node of libdqlite with the process
 * `$SHIM_NODE $SHIM_MAIN serve`, and prints that process's id. It ignores LXD's dial function, so it cannot form a cluster.
 */
#define _GNU_SOURCE
#include <dqlite.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

struct dqlite_node {
	char id[21];
	char *address;
	char *directory;
	char *bind;
	pid_t pid;
	FILE *output;
};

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

int dqlite_node_start(dqlite_node *node) {
	char *arguments[] = {
		getenv("SHIM_NODE"), getenv("SHIM_MAIN"), "serve", "--dir", node->directory,
		"--id", node->id, "--address", node->address, "--bind", node->bind, NULL,
	};
	posix_spawn_file_actions_t actions;
	int ends[2];
	char line[256];
	if (pipe2(ends, O_CLOEXEC) != 0) return DQLITE_ERROR;
	posix_spawn_file_actions_init(&actions);
	posix_spawn_file_actions_adddup2(&actions, ends[1], STDOUT_FILENO);
	if (posix_spawn(&node->pid, arguments[0], &actions, NULL, arguments, environ) != 0) return DQLITE_ERROR;
	posix_spawn_file_actions_destroy(&actions);
	close(ends[1]);
	fprintf(stderr, "shim started %d\n", node->pid);
	node->output = fdopen(ends[0], "r");
	do {
		if (fgets(line, sizeof line, node->output) == NULL) return DQLITE_ERROR;
	} while (strstr(line, "ready ") != line);
	return 0;
}

int dqlite_node_stop(dqlite_node *node) {
	int status = -1;
	kill(node->pid, SIGTERM);
	TEMP_FAILURE_RETRY(waitpid(node->pid, &status, 0));
	fclose(node->output);
	return status == 0 ? 0 : DQLITE_ERROR;
}

const char *dqlite_node_errmsg(dqlite_node *node) {
	return "dqlite-node failed: see its log above";
}

/* libdqlite must never receive this file's struct, so the other functions that go-dqlite calls do nothing. */
void dqlite_node_destroy(dqlite_node *node) {}
int dqlite_node_set_connect_func(dqlite_node *node, int (*dial)(void *, const char *, int *), void *data) { return 0; }
int dqlite_node_set_failure_domain(dqlite_node *node, unsigned long long domain) { return 0; }
int dqlite_node_set_network_latency(dqlite_node *node, unsigned long long nanoseconds) { return 0; }
int dqlite_node_set_snapshot_params(dqlite_node *node, unsigned threshold, unsigned trailing) { return 0; }
