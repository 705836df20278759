/**
 * The parts of the benchmarks that need Go or C. Debian's `dqlite-benchmark` always starts its own node, which stays idle here: it is
 * configured for a cluster whose only voter is our node, so that node receives all requests.
 */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { before, test } from 'node:test';
import { LoadProcess } from '../../scripts/bench/load-process.ts';
import { output } from '../../scripts/bench/processes.ts';
import { VOLUME, Volumes } from '../../scripts/bench/production/volume.ts';
import { startRelay } from '../../scripts/bench/relay.ts';
import { buildGo } from '../support/builds/go.ts';
import { run } from '../support/child.ts';
import { dataFolder, needPrograms } from '../support/cluster/peers.ts';
import { freePort } from '../support/ports.ts';
import { serve } from '../support/cluster/serve.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Connection } from '../support/client/connection.ts';

before(() => needPrograms('dqlite-benchmark', 'go', 'gcc'));

const SECONDS = 2;
const WORKERS = 4;

test('the kvreadwrite benchmark with four workers has no errors and stores every row', async t => {
  const base = temporaryDirectory(t);
  const directory = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const own = `127.0.0.1:${await freePort()}`;
  const node = await serve(t, { directory, address });

  const folder = dataFolder(base, own);
  for (const file of readdirSync(directory)) {
    if (file === 'metadata1' || /^\d/.test(file)) copyFileSync(path.join(directory, file), path.join(folder, file));
  }
  writeFileSync(path.join(folder, 'info.yaml'), `Address: ${own}\nID: 77\nRole: 2\n`);
  writeFileSync(path.join(folder, 'cluster.yaml'), `- Address: ${address}\n  ID: 1\n  Role: 0\n`);
  const { code, stdout, stderr } = await run(t, 'dqlite-benchmark', [
    ...['--db', own, '--driver', '--cluster', address, '--dir', base, '--cluster-timeout', '10'],
    ...['--duration', String(SECONDS), '--workers', String(WORKERS), '--workload', 'kvreadwrite'],
  ]);
  assert.equal(code, 0, stdout + stderr);

  const results = path.join(folder, 'results');
  const counts = { exec: 0, query: 0 };
  const errorsOf = new Map<string, number>();
  for (const file of readdirSync(results)) {
    const [worker, kind] = file.split('-') as [string, string];
    assert.ok(kind === 'exec' || kind === 'query', file);
    const [, count, errors] = /^n (\d+)\nn_err (\d+)\n/.exec(readFileSync(path.join(results, file), 'utf8')) ?? [];
    errorsOf.set(worker, (errorsOf.get(worker) ?? 0) + Number(errors));
    counts[kind] += Number(count);
  }
  // The end of the run interrupts a worker's current operation, which it counts as an error.
  for (const [worker, errors] of errorsOf) assert.ok(errors <= 1, `worker ${worker} had ${errors} errors`);
  t.diagnostic(`${counts.exec / SECONDS} writes and ${counts.query / SECONDS} reads per second, ${WORKERS} workers`);
  assert.ok(counts.exec > 100 && counts.query > 100);
  const client = await Connection.open(address, 'benchmark');
  const [[rows]] = (await client.values('SELECT count(*) FROM model')) as [[bigint]];
  // The end of the run may have interrupted the last write of each worker.
  assert.ok(rows >= counts.exec && rows <= counts.exec + WORKERS, `${rows} rows, ${counts.exec} writes`);
  await node.stop();
});

test('the watchers of the Kubernetes load receive every revision, and notice a missing one', async t => {
  const program = path.join(temporaryDirectory(t), 'kubernetes-load');
  await buildGo('scripts/bench/kubernetes-load.go', program);
  const address = `127.0.0.1:${await freePort()}`;
  const node = await serve(t, { directory: temporaryDirectory(t), address });
  const generator = new LoadProcess('kubernetes', [address, 'concurrent'], {}, program);
  t.after(() => void generator.child.kill());

  await generator.ask({ writers: 16, writes: 1200 });
  const client = await Connection.open(address, 'kubernetes');
  assert.deepEqual(await client.values('SELECT max(revision), count(*) < 2200 FROM event'), [[2200n, 1n]]);

  await client.values('UPDATE sqlite_sequence SET seq = seq + 1 RETURNING seq');
  await assert.rejects(generator.ask({ writers: 1, writes: 1 }), /failed/);
  await node.stop();
});

test('the modeled volume charges for uncached reads and for syncs, and merges adjacent writes', async t => {
  const directory = path.join(temporaryDirectory(t), 'data');
  mkdirSync(directory);
  const file = path.join(directory, 'pages');
  writeFileSync(file, Buffer.alloc(400 * 4096));
  const volumes = new Volumes(directory);
  t.after(() => volumes.close());
  const env = volumes.attach(directory);
  const elapsedMs = async (step: string): Promise<number> => {
    const script = `const file = fs.openSync(process.argv[1], 'r+');
      const page = Buffer.alloc(4096);
      const startMs = performance.now();
      for (let i = 0; i < 128; i++) ${step};
      performance.now() - startMs`;
    return Number(await volumes.limited(() => output(process.execPath, ['-p', script, file], env)));
  };
  const read = 'fs.readSync(file, page, 0, 4096, 3 * i * 4096)';
  assert.ok((await elapsedMs(read)) >= 128 * VOLUME.latencyMs);
  await elapsedMs(read);
  await elapsedMs('fs.writeSync(file, page, 0, 4096, i * 4096)');
  assert.deepEqual(volumes.operations(directory), { reads: 128, writes: 2 });
  assert.ok((await elapsedMs('fs.fdatasyncSync(file)')) >= 128 * VOLUME.latencyMs);
});

test("the relay's connections share the bandwidth of the leader's machine", async t => {
  const relay = startRelay(temporaryDirectory(t));
  t.after(() => relay.end());
  const megabyte = Buffer.alloc(1_000_000);
  const server = net.createServer(socket => socket.end(megabyte)).listen(0, '127.0.0.1');
  t.after(() => void server.close());
  await once(server, 'listening');
  const port = await relay.ask({ target: (server.address() as net.AddressInfo).port });
  await relay.ask({ roundTripMs: 0, gigabits: 0.08 });
  const download = async (): Promise<Buffer> => Buffer.concat(await net.connect(port, '127.0.0.1').toArray());
  const startMs = performance.now();
  assert.deepEqual(await Promise.all([download(), download()]), [megabyte, megabyte]);
  assert.ok(performance.now() - startMs >= 200);
});
