/** ORMs, unchanged from the registry, through a follower of three nodes. Each has a program of its own in `clients`. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { describe, test } from 'node:test';
import { Child, run } from '../support/child.ts';
import { httpAddresses, ServedCluster } from '../support/cluster/cluster.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { blocksOf } from '../support/docs/readme.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const DEADLINE_MS = 120_000;
/** After this time, the node has dropped idle HTTP streams. */
const SILENCE_MS = 11_000;

describe('ORMs on three nodes', { timeout: 300_000 }, () => {
  test('each ORM works through a follower, and continues if the leader restarts while the ORM is idle', async t => {
    const cluster = await ServedCluster.start(t, 3, ['--http', '127.0.0.1:0']);
    const leader = await cluster.leader();
    const follower = (await httpAddresses(cluster)).find((_, i) => cluster.members[i] !== leader);
    const cwd = temporaryDirectory(t); // TypeORM and MikroORM make a folder `http:`
    await t.test('the example in docs/guides/orms.md works', async () => {
      const { text } = blocksOf('docs/guides/orms.md').find(
        ({ language, text }) => language === 'js' && text.includes('drizzle-orm'),
      )!;
      const code = text.replace('127.0.0.1:8081', follower!);
      const program = ['--input-type=module', '--eval', code];
      const { stdout, stderr } = await run(t, process.execPath, program, { cwd: CLIENTS, deadlineMs: DEADLINE_MS });
      assert.equal(stdout.trim(), /console\.log\(.*\); \/\/ (.*)/.exec(text)![1], stderr);
    });
    const children = new Map<string, Child>();
    for (const name of ['drizzle', 'prisma', 'kysely', 'libsql', 'serverless', 'typeorm', 'mikro-orm']) {
      await t.test(`${name} works through a follower`, async () => {
        const args = [path.join(CLIENTS, `${name}.mjs`), `http://${follower}/${name}/`];
        const child = new Child(t, process.execPath, args, { cwd });
        children.set(name, child);
        await child.line(/^idle$/, DEADLINE_MS);
      });
    }
    const silence = new Promise(resolve => setTimeout(resolve, SILENCE_MS));
    await leader.server.stop();
    await cluster.restart(leader);
    await silence;
    for (const [name, child] of children) {
      await t.test(`${name} keeps working after the leader has restarted`, async () => {
        child.input('go on\n');
        assert.equal((await child.end(DEADLINE_MS)).code, 0, child.stderr);
      });
    }
  });

  test('Sequelize, knex and TypeORM run on the API of sqlite3, and survive a killed leader', async t => {
    const cluster = await ServedCluster.start(t, 3);
    const leader = await cluster.leader();
    const { address, directory } = cluster.members.find(member => member !== leader)!;
    const env = { ...process.env, DQLITE_ADDRESS: address, DQLITE_DIRECTORY: directory };
    const child = new Child(t, process.execPath, [path.join(CLIENTS, 'sqlite3-orms.mjs')], {
      cwd: temporaryDirectory(t),
      env,
    });
    await child.line(/^idle$/, DEADLINE_MS);
    await leader.server.kill();
    child.input('go on\n');
    assert.equal((await child.end(DEADLINE_MS)).code, 0, child.stderr);
  });
});

test("the guide's mutex keeps TypeORM's writes out of another request's transaction", async t => {
  const mutex = blocksOf('docs/guides/orms.md').find(({ text }) => text.includes('function exclusive'))!.text;
  const code = `import libsql from 'libsql';
    import { setImmediate } from 'node:timers/promises';
    import { DataSource } from 'typeorm';
    ${mutex}
    for (const guard of [work => work(), exclusive]) {
      const source = await new DataSource({ type: 'better-sqlite3', driver: libsql, database: ':memory:' }).initialize();
      await source.query('CREATE TABLE note (text)');
      const insert = manager => manager.query("INSERT INTO note VALUES ('acknowledged')");
      const failing = guard(() => source.transaction(() => setImmediate().then(() => setImmediate()).then(() => Promise.reject())));
      await setImmediate();
      await Promise.all([failing.catch(() => {}), guard(() => source.transaction(insert)), guard(() => insert(source))]);
      console.log((await source.query('SELECT * FROM note')).length);
    }`;
  const program = ['--input-type=module', '--eval', code];
  const { stdout, stderr } = await run(t, process.execPath, program, { cwd: CLIENTS, deadlineMs: DEADLINE_MS });
  assert.equal(stdout, '0\n2\n', stderr);
});
