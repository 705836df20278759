const common = require('./common.cjs');

test('the package works', () => common(require, expect));

test('the adapters that run inside the sandbox load, and can be mocked', () => {
  jest.spyOn(require('dqlite-node/drizzle'), 'drizzle');
  jest.spyOn(require('dqlite-node/kysely'), 'live');
});
