/**
 * `embed` in real processes that start, fail, stop and exit, also with an open transaction, and the calls that wait for
 * the start.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { administer, type DqliteError } from '../../../src/client/index.ts';
import { Node } from '../../../src/node/index.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { ROOT } from '../../support/paths.ts';
import { until } from '../../support/wait.ts';
import { addMigration, Application, createProject, hasOpenSegment } from './application.ts';

const DEVELOPMENT = { development: true };
const NOTES = 'SELECT text FROM note';

test('a process that does not call start needs no settings, starts no node, and exits by itself', async t => {
  const { project, members } = await createProject(t);
  for (const variables of [{}, members[0]!]) {
    const app = new Application(t, project, variables, DEVELOPMENT);
    app.input('');
    assert.deepEqual([await app.end(), app.stderr], [{ code: 0, signal: null }, '']);
  }
  assert.deepEqual(readdirSync(project).toSorted(), ['cluster.secret', 'migrations']);
});

test('settings are checked at start and at the first call, and may be corrected', async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, {});
  await assert.rejects(app.query('SELECT 1'), { code: 'CONFIGURATION', message: /no cluster to use/ });
  await assert.rejects(app.start(), { code: 'CONFIGURATION', message: /no cluster to use/ });
  await app.run((_, variables) => void Object.assign(process.env, variables), members[0]);
  await app.start();
  assert.deepEqual(await app.query(NOTES), []);
});

test('copies of the package share one node and one client per database, and conflicting options throw', async t => {
  const { project } = await createProject(t);
  const app = new Application(t, project, {}, DEVELOPMENT);
  const copy = pathToFileURL(path.join(ROOT, 'dist/src/node/index.js')).href;
  const shared = await app.run(async ({ database, embed, load }, url: string) => {
    const other = (await load(url)).embed;
    const again = other({ database: 'app.db', migrations: 'migrations', development: true, node: { onFailure() {} } });
    const second = other({ database: 'second.db', development: true });
    await Promise.all([second.start(), database.start(), again.start()]);
    const isShared = [other !== embed, again.client === database.client, second.node === database.node];
    await second.stop();
    return [
      ...isShared,
      await database.client.query('SELECT 1').catch(error => (error as DqliteError).code),
      database.node === undefined,
    ];
  }, copy);
  assert.deepEqual(shared, [true, true, true, 'CLOSED', true]);
  for (const [options, name] of [
    [{ database: 'app.db', development: true }, 'migrations'],
    [{ database: 'third.db' }, 'development'],
    [{ database: 'third.db', development: true, node: { leases: true } }, 'node.leases'],
  ] as const) {
    const message = new RegExp(`different value of ${name}$`);
    await assert.rejects(
      app.run(({ embed }, given) => void embed(given), options),
      { code: 'USAGE', message },
    );
  }
});

test('calls fail after a failed start, and a later start applies new migrations', async t => {
  const { project, members } = await createProject(t);
  addMigration(project, '2_tag.sql', 'CREATE TABLE note (tag);');
  const app = new Application(t, project, members[0]!);
  const early = await app.run(({ database }) =>
    Promise.allSettled([database.client.query('SELECT 1').then(), database.start()]).then(outcomes =>
      outcomes.map(outcome => outcome.status === 'rejected' && outcome.reason.message),
    ),
  );
  assert.match(String(early[0]), /^the database app\.db has not started: .*already exists/);
  assert.match(String(early[1]), /already exists/);
  addMigration(project, '2_tag.sql', 'CREATE TABLE tag (name);');
  await app.start();
  assert.deepEqual(await app.query('SELECT * FROM tag'), []);

  addMigration(project, '3_user.sql', 'CREATE TABLE tag (name);');
  await assert.rejects(app.start(), /already exists/);
  assert.deepEqual(await app.query('SELECT * FROM tag'), []);
  addMigration(project, '3_user.sql', 'CREATE TABLE user (name);');
  await app.start();
  assert.deepEqual(await app.query('SELECT * FROM user'), []);
});

test('stop finishes running calls and ends subscriptions, and the same client works after the next start', async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, members[0]!);
  for (const round of [1, 2]) {
    await app.start();
    const outcome = await app.run(async ({ database: { client, stop } }) => {
      const live = client.query('SELECT * FROM note').live();
      const messages = client.listen('channel');
      await Promise.all([live.next(), messages.ready, client.lock('lock', async () => {})]);
      let stopping: Promise<unknown> | undefined;
      await client.transaction(async tx => {
        stopping = Promise.all([stop(), stop()]);
        await tx.exec('INSERT INTO note VALUES (1)');
      });
      await stopping;
      return [(await live.next()).done, (await messages.next()).done];
    });
    assert.deepEqual(outcome, [true, true], `round ${round}`);
    assert.ok(!hasOpenSegment(members[0]!['DQLITE_DIRECTORY']!));
    await assert.rejects(app.query(NOTES), { code: 'CLOSED' });
  }
  await app.run(({ database: { start, stop } }) => Promise.allSettled([start(), stop(), start()]));
  assert.equal((await app.query(NOTES)).length, 2);
  await app.stop();
  app.input('');
  assert.deepEqual(await app.end(), { code: 0, signal: null });
});

test("migrations use the client's doubleQuotedStrings", async t => {
  const { project, members } = await createProject(t);
  addMigration(project, '2_seed.sql', 'INSERT INTO note VALUES ("first");');
  const app = new Application(t, project, members[0]!, { client: { doubleQuotedStrings: true } });
  await app.start();
  assert.deepEqual(await app.query(NOTES), [{ text: 'first' }]);
});

test('start reopens a client that is still closing, and a call directly after it waits', async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, members[0]!);
  await app.start();
  await app.run(async ({ database: { client, start } }) => {
    const reserved = await client.reserve();
    const closing = client.close();
    setImmediate(() => void reserved.release());
    await Promise.all([start(), closing]);
  });
  assert.deepEqual(await app.query(NOTES), []);
  await app.stop();
  await app.run(({ database: { client, start } }) => Promise.all([start(), client.listen('channel').ready]));
});

test('calls wait for start within their own timeouts, and stop ends a start that waits for members', async t => {
  const { project, members } = await createProject(t, 3);
  const app = new Application(t, project, members[0]!, { client: { acquireTimeoutMs: 1500 } });
  const starting = assert.rejects(app.start(), { code: 'CLOSED', message: /stop\(\) was called/ });
  await assert.rejects(app.query(NOTES), { message: /the database is still starting/ });
  const limited = app.run(({ database }) => database.client.query('SELECT 1', [], { timeoutMs: 50 }));
  await assert.rejects(limited, { code: 'TIMEOUT' });
  await app.stop();
  await starting;
  app.input('');
  assert.deepEqual(await app.end(), { code: 0, signal: null });
  assert.doesNotMatch(app.stderr, /dqlite-node bootstrap/);
});

test('start waits for a directory that another process is about to release', async t => {
  const { project, members } = await createProject(t);
  const [old, next] = [1, 2].map(() => new Application(t, project, members[0]!));
  await old!.start();
  await old!.query('INSERT INTO note VALUES (1)');
  const starting = next!.start();
  // A start that did not wait would have failed by now.
  const waiting = next!.run(({ database }) => database.client.query('SELECT 1', [], { timeoutMs: 3000 }));
  await assert.rejects(waiting, { code: 'TIMEOUT' });
  await old!.stop();
  await starting;
  assert.deepEqual(await next!.query(NOTES), [{ text: 1 }]);
});

test('the process exits with 1 if its node fails, unless onFailure is set', async t => {
  for (const hasCallback of [false, true]) {
    const { project, members } = await createProject(t);
    const app = new Application(t, project, members[0]!, {}, true);
    if (hasCallback) {
      await app.run(({ embed }) => {
        embed({ database: 'app.db', migrations: 'migrations', node: { onFailure: () => console.log('called back') } });
      });
    }
    await app.start();
    rmSync(members[0]!['DQLITE_DIRECTORY']!, { recursive: true });
    app.query('INSERT INTO note VALUES (1)').catch(() => {});
    if (hasCallback) {
      await app.line(/called back/);
      assert.equal(await app.run(({ database }) => database.node === undefined), true);
    } else assert.equal((await app.end()).code, 1);
    assert.match(app.stderr, /level=fatal/);
  }
});

test('three instances', async t => {
  const { project, members, servers, secretFile } = await createProject(t, 3);
  const archive = path.join(project, 'archive');
  const variablesOf = (i: number) => ({ ...members[i], DQLITE_ARCHIVE: archive });
  const open = (i: number): Application => new Application(t, project, variablesOf(i));
  const apps = [0, 1, 2].map(open);
  await Promise.all(apps.map(app => app.start()));
  const cluster = administer({ servers, secretFile });
  const hasThreeVoters = async (): Promise<boolean> =>
    (await cluster.servers()).filter(({ role }) => role === 'voter').length === 3;
  await until(hasThreeVoters, 'all members are voters');

  await t.test('DQLITE_SERVERS gives a plain client, which does not start while a migration is pending', async () => {
    const plain = new Application(t, project, { DQLITE_SERVERS: servers.join(), DQLITE_SECRET_FILE: secretFile });
    addMigration(project, '2_tag.sql', 'CREATE TABLE tag (name);');
    await assert.rejects(plain.start(), { code: 'CONFIGURATION', message: /missing 1 migration, starting with 2_tag/ });
    await assert.rejects(plain.query('SELECT * FROM note'), /has not started/);
    rmSync(path.join(project, 'migrations/2_tag.sql'));
    // An edited file is no obstacle, and neither is one that only a newer release has.
    addMigration(project, '1_note.sql', 'CREATE TABLE note (text, author);');
    await plain.start();
    addMigration(project, '1_note.sql', 'CREATE TABLE note (text);');
    await assert.rejects(plain.query('SELECT * FROM tag'), /no such table/);
    assert.equal(await plain.run(({ database }) => database.node === undefined), true);
  });

  await t.test('a call waits for start even if its connection has state, and so does a live query', async () => {
    await apps[0]!.stop();
    addMigration(project, '2_tag.sql', 'CREATE TABLE tag (name); CREATE TABLE topic (name);');
    apps[0] = new Application(t, project, variablesOf(0), { client: { maxConnections: 1 } });
    const rows = await apps[0].run(async ({ database: { client, start } }) => {
      await client.exec('PRAGMA foreign_keys = ON');
      const starting = start();
      const live = client.query('SELECT * FROM topic').live();
      const [read, { value }] = await Promise.all([client.query('SELECT * FROM topic'), live.next(), starting]);
      return [read, value];
    });
    assert.deepEqual(rows, [[], []]);
    await until(hasThreeVoters, 'all members are voters');
  });

  await t.test('a call waits for start even if earlier calls have left connections open', async () => {
    await apps[0]!.stop();
    addMigration(project, '3_team.sql', 'CREATE TABLE team (name);');
    apps[0] = open(0);
    const rows = await apps[0].run(async ({ database: { client, start } }) => {
      const [kept, released] = [await client.reserve(), await client.reserve()];
      await client.query('SELECT 1');
      const starting = start();
      await released.release();
      const results = await Promise.all([1, 2, 3].map(() => client.query('SELECT * FROM team')));
      await Promise.all([kept.release(), starting]);
      return results.flat();
    });
    assert.deepEqual(rows, []);
    addMigration(project, '4_label.sql', 'CREATE TABLE label (name);');
    await until(hasThreeVoters, 'all members are voters');
  });

  await t.test(
    'an exiting leader hands over with an open transaction, and another instance loses no write',
    async () => {
      const leader = servers.indexOf((await cluster.leader()).address);
      const writer = apps[(leader + 1) % 3]!;
      await writer.run(({ database, state }) => {
        state['writing'] = (async () => {
          let count = 0;
          for (; state['isOver'] === undefined; count++)
            await database.client.exec("INSERT INTO note VALUES ('other')");
          return count;
        })();
      });
      apps[leader]!.run(({ database }) =>
        database.client.transaction(async tx => {
          await tx.exec("INSERT INTO note VALUES ('uncommitted')");
          process.exit(3);
        }),
      ).catch(() => {});
      assert.equal((await apps[leader]!.end(10_000)).code, 3);
      assert.ok(!hasOpenSegment(members[leader]!['DQLITE_DIRECTORY']!));
      // Without a handover, the others would have no leader yet, and the write in progress would have an unknown outcome.
      const count = await writer.run(({ state }) => ((state['isOver'] = true), state['writing']));
      assert.deepEqual(await writer.query('SELECT text, count(*) AS count FROM note GROUP BY 1'), [
        { text: 'other', count },
      ]);

      apps[leader] = open(leader);
      const early = apps[leader].run(({ database }) =>
        Promise.all([database.client.query('SELECT * FROM label').then(), database.start()]),
      );
      assert.deepEqual((await early)[0], []);
    },
  );
});

test('the archive has the last commit of a process that exits at once', async t => {
  const { project, members, secretFile } = await createProject(t);
  const archive = path.join(project, 'archive');
  const app = new Application(t, project, { ...members[0], DQLITE_ARCHIVE: archive });
  await app.start();
  app
    .run(async ({ database: { client } }) => {
      await client.exec("INSERT INTO note VALUES ('last')");
      await client.transaction(tx => tx.exec("INSERT INTO note VALUES ('uncommitted')").then(() => process.exit(0)));
    })
    .catch(() => {});
  assert.equal((await app.end(10_000)).code, 0);
  const restored = path.join(project, 'restored.db');
  const args = ['--from', archive, '--secret-file', secretFile, '--database', 'app.db', restored];
  const { code, stderr } = await dqliteNode(t, 'restore', ...args);
  assert.equal(code, 0, stderr);
  assert.deepEqual(
    ['last', 'uncommitted'].map(text => readFileSync(restored).includes(text)),
    [true, false],
  );
});

test('a client with migrations waits for its servers, and creates no database', async t => {
  const { project, servers, secretFile } = await createProject(t);
  const plain = new Application(t, project, { DQLITE_SERVERS: servers[0], DQLITE_SECRET_FILE: secretFile });
  const refused = assert.rejects(plain.start(), { message: /missing 1 migration, starting with 1_note/ });
  await plain.line(/waiting up to 600 s for the cluster/);
  const node = await Node.start({ address: servers[0]!, directory: path.join(project, 'server'), secretFile });
  t.after(() => node.close());
  await refused;
  assert.deepEqual(await administer({ servers, secretFile }).databases(), []);
});

test('hints name the variables and options of embed, and leave paths as they are', async t => {
  const { project, members } = await createProject(t);
  const archive = '/dev/null/shop--archive';
  const app = new Application(t, project, { ...members[0], DQLITE_ARCHIVE: archive });
  app.start().catch(() => {});
  assert.ok((await app.line(/cannot determine whether/)).includes(archive));
  const wildcard = new Application(t, project, {
    ...members[0],
    DQLITE_ADDRESS: '0.0.0.0:1',
    DQLITE_DIRECTORY: path.join(project, 'other'),
  });
  await assert.rejects(wildcard.start(), { hint: /also set node\.bind$/ });
});
