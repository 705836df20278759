/** The client of `embed` outlives its node. After a restart, it must not build on the replica or the log indexes of the earlier run. */

import assert from 'node:assert/strict';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { connect } from '../../../src/client/index.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { freePort } from '../../support/ports.ts';
import { until } from '../../support/wait.ts';
import { Application, createProject } from './application.ts';

/** Each row holds the number of rows that its transaction has seen, so a stale read leaves a duplicate. */
const append = (app: Application): Promise<unknown> =>
  app.run(({ database: { client } }) =>
    client.transaction(async tx => {
      const [row] = await tx.query<{ n: number }>('SELECT count(*) AS n FROM note');
      await tx.exec('INSERT INTO note VALUES (?)', [row!.n]);
    }),
  );

test('transactions run locally on current data after stop and start, and after recover', async t => {
  const { project, servers, secretFile, members } = await createProject(t);
  const directory = members[0]!['DQLITE_DIRECTORY']!;
  const http = `127.0.0.1:${await freePort()}`;
  const app = new Application(t, project, members[0]!, { node: { http: { address: http } } });
  let rows = 0;
  const appendUntilLocal = async (): Promise<void> => {
    await until(async () => {
      await append(app);
      rows++;
      return (await (await fetch(`http://${http}/metrics`)).text()).includes('placement="local"');
    }, 'a transaction has run locally');
    const expected = Array.from({ length: rows }, (_, text) => ({ text }));
    assert.deepEqual(await app.query('SELECT CAST(text AS INT) AS text FROM note ORDER BY rowid'), expected);
    assert.deepEqual(await app.query('PRAGMA integrity_check'), [{ integrity_check: 'ok' }]);
  };

  await app.start();
  await appendUntilLocal();
  await app.stop();
  cpSync(directory, `${directory}-copy`, { recursive: true });
  const rowsInCopy = rows;

  await app.start();
  await using other = await connect({ servers, secretFile, database: 'app.db' });
  await other.exec('INSERT INTO note VALUES (?)', [rows++]);
  const { id } = await other.cluster.leader();
  await appendUntilLocal();
  await app.stop();

  // The recovered log gives other entries the indexes of the second run.
  rmSync(directory, { recursive: true });
  renameSync(`${directory}-copy`, directory);
  const recovered = await dqliteNode(
    t,
    'recover',
    '--dir',
    directory,
    '--member',
    `${id},${servers[0]},voter`,
    '--yes',
  );
  assert.equal(recovered.code, 0, recovered.stderr);
  rows = rowsInCopy;
  await app.start();
  await appendUntilLocal();
  await app.stop();
});
