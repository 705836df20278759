/** What keeps the process of an embedded node alive after a stop signal. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import { Application, createProject, hasOpenSegment } from './application.ts';

const skip = process.platform === 'win32';

test('a signal ends the process as usual if the application has no handler', { skip }, async t => {
  const { project, members } = await createProject(t);
  const setups: (() => unknown)[] = [
    () => {},
    () => void process.on('SIGTERM', console.log).off('SIGTERM', console.log),
    // Like signal-exit, which raises the signal again if no other listener exists.
    () =>
      void process.on('SIGTERM', function raise() {
        if (process.listenerCount('SIGTERM') === 1) process.off('SIGTERM', raise).kill(process.pid, 'SIGTERM');
      }),
  ];
  for (const setup of setups) {
    const app = new Application(t, project, members[0]!);
    await app.start();
    await app.run(setup);
    app.signal('SIGTERM');
    assert.equal((await app.end()).signal, 'SIGTERM', String(setup));
  }
});

test(
  'after a handled signal, calls finish and the process exits, on the leader and on a follower',
  { skip },
  async t => {
    const { project, members, servers, secretFile } = await createProject(t, 3);
    const apps = members.map(variables => new Application(t, project, variables));
    const handleSignals = (app: Application): Promise<void> =>
      app.run(({ database: { client } }) => {
        const onSignal = async (): Promise<void> => {
          process.stdin.destroy();
          // The connections of the earlier calls are closed meanwhile.
          await new Promise(resolve => setTimeout(resolve, 600));
          await client.lock('last', () => client.transaction(tx => tx.exec("INSERT INTO note VALUES ('transaction')")));
          await client.exec(`INSERT INTO note SELECT 'slow ' || count(*) FROM
          (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000000) SELECT i FROM n)`);
          console.log('finished');
        };
        process.once('SIGTERM', onSignal).once('SIGINT', onSignal);
      });
    await handleSignals(apps[0]!);
    await Promise.all(apps.map(app => app.start()));
    await Promise.all(apps.slice(1).map(handleSignals));
    const cluster = administer({ servers, secretFile });
    for (const [signal, offset] of [
      ['SIGTERM', 0],
      ['SIGINT', 1],
    ] as const) {
      const position = (servers.indexOf((await cluster.leader()).address) + offset) % 3;
      const app = apps[position]!;
      await app.query('SELECT 1');
      app.signal(signal);
      assert.deepEqual(await app.end(), { code: 0, signal: null });
      assert.match(app.stdout, /^finished$/m);
      assert.ok(!hasOpenSegment(members[position]!['DQLITE_DIRECTORY']!));
      apps[position] = new Application(t, project, members[position]!);
      await apps[position].start();
      await handleSignals(apps[position]);
    }
    assert.deepEqual(await apps[0]!.query('SELECT count(*) AS count FROM note'), [{ count: 4 }]);
  },
);

test('a subscription keeps the process alive after a handled signal, until it ends', { skip }, async t => {
  const { project, members } = await createProject(t);
  const app = new Application(t, project, members[0]!);
  await app.start();
  await app.run(async ({ database: { client } }) => {
    const live = client.query('SELECT * FROM note').live();
    await live.next();
    void live.next().then(() => (console.log('changed'), live.return()));
    process.once('SIGTERM', () => {
      process.stdin.destroy();
      // This timer does not keep the process alive.
      setTimeout(() => void client.exec('INSERT INTO note VALUES (1)'), 1000).unref();
    });
  });
  app.signal('SIGTERM');
  assert.deepEqual(await app.end(), { code: 0, signal: null });
  assert.match(app.stdout, /^changed$/m);
});
