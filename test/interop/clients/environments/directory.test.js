// Two copies of this file share a Jest worker, and therefore a node.
const Database = require('dqlite-node/sync');

test('a test cannot select another directory while the node runs', () => {
  const open = () => new Database('app.db', { engine: { busyTimeoutMs: 1000 } }).close();
  process.env = { ...process.env, DQLITE_DIRECTORY: 'test-data' };
  open();
  process.env.DQLITE_DIRECTORY = 'other-data';
  expect(open).toThrow(/DQLITE_DIRECTORY has changed/);
});
