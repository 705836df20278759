/// <reference lib="esnext.disposable" preserve="true" />
/** Throwaway databases and clusters for an application's tests: `dqlite-node/testing`. */

import '../../base/host/missing-globals.ts';
export { createTestCluster, type TestCluster, type TestClusterOptions } from './cluster.ts';
export { createTestDatabase, type TestClientOptions, type TestDatabase, type TestDatabaseOptions } from './database.ts';
export { closeTestDatabases, type TestContext } from './lifetime.ts';
