/** Accidental data loss and its recovery, for archives in a directory and in S3. */

import assert from 'node:assert/strict';
import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { ChildOptions, Finished } from '../child.ts';
import { run } from '../child.ts';
import { MAIN } from '../paths.ts';
import { freePort } from '../ports.ts';
import { serve } from '../cluster/serve.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until } from '../wait.ts';

const ARCHIVED_MS = 20_000;

/** `place`: the value of `--archive`. `options`: the S3 options, and the environment of all commands. */
export async function tryArchive(
  t: Scope & { test(name: string, run: () => Promise<void>): Promise<void> },
  place: string,
  { args = [], env = {} }: { readonly args?: readonly string[]; readonly env?: NodeJS.ProcessEnv } = {},
): Promise<void> {
  const folder = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const settings: ChildOptions = { env: { ...process.env, ...env } };
  const directory = path.join(folder, 'data');
  const node = await serve(t, { directory, address, args: ['--archive', place, ...args], ...settings });
  const command = async (...words: string[]): Promise<Finished> => {
    const finished = await run(t, process.execPath, [MAIN, ...words], settings);
    assert.equal(finished.code, 0, `${words.join(' ')}: ${finished.stderr}`);
    return finished;
  };
  const sql = async (database: string, text: string): Promise<string> =>
    (await command('sql', '-s', address, database, text)).stdout.trim();
  const lastEntry = async (): Promise<number> => {
    const { stdout } = await run(t, process.execPath, [MAIN, 'restore', '--from', place, '--list', ...args], settings);
    return Number(/to (\d+), from/.exec(stdout)?.[1] ?? 0);
  };
  /** Resolves with the entry of the last change of the database, once that many changes are archived. */
  const archived = async (changes: number): Promise<number> => {
    const words = ['restore', '--from', place, '--list', '--database', 'shop.db', ...args];
    let entries: number[] = [];
    const areThere = async (): Promise<boolean> => {
      const { stdout } = await run(t, process.execPath, [MAIN, ...words], settings);
      entries = [...stdout.matchAll(/^ {2}entry (\d+),/gm)].map(([, entry]) => Number(entry));
      return entries.length === changes;
    };
    await until(areThere, `${changes} changes in the archive`, ARCHIVED_MS);
    return entries[0]!;
  };

  // Each transaction is one entry of the log.
  await sql(
    'shop.db',
    `BEGIN; CREATE TABLE item (name TEXT PRIMARY KEY, cents INT); CREATE TABLE sale (item TEXT);
     INSERT INTO item VALUES ('tea', 350), ('milk', 120); COMMIT`,
  );
  const good = await archived(1);
  await sql('shop.db', "BEGIN; DELETE FROM item; INSERT INTO sale VALUES ('tea'); COMMIT");
  const bad = await archived(2);

  await t.test('sql --at runs historical queries and rejects writes', async () => {
    const past = ['sql', '-s', address, 'shop.db', '--at', String(good), ...args];
    const { stdout } = await command(...past, 'BEGIN; SELECT sum(cents) FROM item; COMMIT; SELECT count(*) FROM sale');
    assert.equal(stdout, '470\n0\n');
    // This takes so long that it moves to another thread.
    const long =
      'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000000) SELECT max(i) FROM n';
    assert.equal((await command(...past, long)).stdout, '1000000\n');
    for (const write of ['DELETE FROM item', 'DROP TABLE sale', 'BEGIN; UPDATE item SET cents = 0; COMMIT', 'VACUUM']) {
      const { code, stderr } = await run(t, process.execPath, [MAIN, ...past, write], settings);
      assert.equal(code, 1);
      assert.match(stderr, /a restore point \(entry \d+\) is read-only: use "dqlite-node fork/);
    }
  });

  await t.test('undo restores a table and keeps later rows in other tables', async () => {
    const { stdout } = await command(
      'undo',
      '-s',
      address,
      'shop.db',
      '--to',
      String(good),
      '--table',
      'item',
      '--yes',
      ...args,
    );
    assert.match(stdout, /item: 2 deleted rows will be restored\n/);
    assert.equal(
      await sql('shop.db', 'SELECT group_concat(cents), (SELECT count(*) FROM sale) FROM item'),
      '350,120|1',
    );
  });

  await t.test('fork copies a restore point to a new database', async () => {
    await command('fork', '-s', address, 'shop.db', '--as', 'then.db', '--at', String(bad), ...args);
    assert.equal(await sql('then.db', 'SELECT (SELECT count(*) FROM item), (SELECT count(*) FROM sale)'), '0|1');
  });

  await t.test('the archive matches the databases', async () => {
    const { stdout } = await command('verify', '-s', address);
    assert.match(stdout, /^the archive matches the databases up to entry \d+\n$/);
  });

  await t.test('a new cluster restores all data after the only node is lost', async () => {
    const last = await lastEntry();
    await node.kill();
    const next = path.join(folder, 'next');
    const nextAddress = `127.0.0.1:${await freePort()}`;
    const { stdout } = await command('restore', '--from', place, '--dir', next, '--address', nextAddress, ...args);
    assert.ok(stdout.startsWith(`entry ${last}: 2 databases written to`), stdout);
    const [, start] = /^Start the node: dqlite-node serve (.*)$/m.exec(stdout)!;
    assert.equal(start, `--join ${nextAddress} --dir ${next} --address ${nextAddress} --no-archive`);
    assert.doesNotMatch(stdout, /--insecure/);
    const exposed = ['--dir', path.join(folder, 'exposed'), '--address', 'node.test:9001'];
    assert.match(
      (await command('restore', '--from', place, ...exposed, ...args)).stdout,
      /add --secret-file.*--insecure/,
    );
    // If the restore had been interrupted, its directory would look like an empty cluster.
    const unfinished = path.join(next, 'dqlite-node-unfinished');
    writeFileSync(unfinished, '');
    const refused = await run(t, process.execPath, [MAIN, 'serve', '--dir', next, '--address', nextAddress], settings);
    assert.match(refused.stderr, /contains an incomplete restore/);
    rmSync(unfinished);
    const restored = await serve(t, {
      directory: next,
      address: nextAddress,
      args: ['--join', nextAddress],
      ...settings,
    });
    const { stdout: rows } = await command('sql', '-s', nextAddress, 'shop.db', 'SELECT count(*) FROM item');
    assert.equal(rows, '2\n');
    await restored.stop();
  });
}
