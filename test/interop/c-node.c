/*
 * A node of C dqlite that takes snapshots as often as a test wants; dqlite-demo has no option for that.
 *
 *   c-node DIRECTORY ID ADDRESS SNAPSHOT-THRESHOLD
 *
 * Prints `ready` once it runs, stops at the end of its standard input, and then ends with code 0.
 */
#include <dqlite.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static int fail(const char *what, dqlite_node *node) {
	fprintf(stderr, "%s: %s\n", what, node == NULL ? "no node" : dqlite_node_errmsg(node));
	return 1;
}

int main(int count, char **arguments) {
	dqlite_node *node = NULL;
	char ignored;
	if (count != 5) return fail("usage: c-node DIRECTORY ID ADDRESS SNAPSHOT-THRESHOLD", NULL);
	/* Without this, a write to a member that was killed ends the process. */
	signal(SIGPIPE, SIG_IGN);
	const char *address = arguments[3];
	unsigned threshold = (unsigned)strtoul(arguments[4], NULL, 10);
	if (dqlite_node_create(strtoull(arguments[2], NULL, 10), address, arguments[1], &node) != 0)
		return fail("create", node);
	if (dqlite_node_set_bind_address(node, address) != 0) return fail("bind", node);
	/* Trailing entries: as many as C dqlite keeps by default. */
	if (dqlite_node_set_snapshot_params(node, threshold, 8192) != 0) return fail("snapshots", node);
	if (dqlite_node_start(node) != 0) return fail("start", node);
	puts("ready");
	fflush(stdout);
	while (read(0, &ignored, 1) > 0) {
	}
	if (dqlite_node_stop(node) != 0) return fail("stop", node);
	dqlite_node_destroy(node);
	return 0;
}
