/**
 * `run` loads this file into an application that has no replicated files, so that the hook can reject a database that would stay on one
 * machine. Such an application may use any version of Node.js, so this file uses old syntax, and lets it start without the hook.
 */

try {
  // oxlint-disable-next-line no-unassigned-import -- the hook installs itself
  require('../../lib/supervisor/hook/index.js');
} catch (error) {
  console.error(
    'dqlite-node cannot check this program for databases that are not replicated:',
    (error as Error).message,
  );
}
