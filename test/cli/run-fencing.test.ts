/** Under `dqlite-node run`, the asynchronous client is fenced without an option. */

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Child, run } from '../support/child.ts';
import { serve } from '../support/cluster/serve.ts';
import { MAIN } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const START_MS = 180_000;
const FENCED = 'SQLITE_PERM_FENCED';

/** The first instance exits, so that a second one replaces it. */
const APPLICATION = `
  const variables = Object.entries(process.env).filter(([name]) => name.startsWith('DQLITE_'));
  const isFirst = !fs.existsSync('started');
  fs.writeFileSync('started', '');
  console.log(isFirst ? 'first' : 'second', JSON.stringify(Object.fromEntries(variables)));
  if (!isFirst) setInterval(() => {}, 1000);`;

/** Prints the outcome of a write through each entry point. */
const WRITER = `
  import { connect, connectMany, createClient } from '${new URL('../../src/client/index.js', import.meta.url).href}';
  import { embed } from '${new URL('../../src/node/embed/index.js', import.meta.url).href}';
  const { servers, ...client } = JSON.parse(process.argv[2]);
  const options = { servers, ...client };
  const clients = [
    () => connect({ ...options, database: 'app.db' }),
    () => createClient({ ...options, database: 'app.db' }),
    async () => (await connectMany(options)).get('app.db'),
  ];
  if (process.env.DQLITE_ADDRESS === undefined) clients.push(() => embed({ database: 'app.db', client: options }).client);
  const outcomes = new Set();
  for (const open of clients) {
    try {
      const db = await open();
      await db.transaction(tx => tx.exec('CREATE TABLE IF NOT EXISTS t (a)'), { retries: 1000 });
      outcomes.add('committed');
    } catch (error) {
      outcomes.add(error.sqliteName ?? error.stack);
    }
  }
  process.stdout.write([...outcomes].join(), () => process.exit());`;

test('the clients of a replaced instance are fenced in its cluster, and not in another', async t => {
  const [port, cwd] = [await freePort(), temporaryDirectory(t)];
  const [address, alias] = [`127.0.0.1:${port}`, `localhost:${port}`];
  writeFileSync(path.join(cwd, 'writer.mjs'), WRITER);
  const args = [MAIN, 'run', '--address', address, '--', process.execPath, '-e', APPLICATION];
  const supervisor = new Child(t, process.execPath, args, { cwd });
  const other = await serve(t, { directory: temporaryDirectory(t) });
  const variablesOf = async (name: string): Promise<NodeJS.ProcessEnv> =>
    JSON.parse((await supervisor.line(new RegExp(`^${name} `), START_MS)).slice(name.length));
  const [replaced, current] = [await variablesOf('first'), await variablesOf('second')];
  const write = async (variables: NodeJS.ProcessEnv, server: string, epoch?: string): Promise<string> => {
    const words = ['writer.mjs', JSON.stringify({ servers: [server], epoch })];
    const { stdout, stderr } = await run(t, process.execPath, words, { cwd, env: { ...process.env, ...variables } });
    return stdout || stderr;
  };
  const withoutAddresses = { ...replaced, DQLITE_ADDRESS: undefined, DQLITE_DIRECTORY: undefined };

  assert.equal(await write(current, address), 'committed');
  assert.equal(await write({ ...replaced, DQLITE_EPOCH_CLUSTER: undefined }, address), FENCED, 'by address');
  assert.equal(await write(withoutAddresses, alias), FENCED, 'by id');
  assert.equal(await write(replaced, other.address), 'committed');
  assert.equal(await write(replaced, address, current['DQLITE_EPOCH']), 'committed', 'the option takes precedence');
  supervisor.signal('SIGTERM');
  await supervisor.end();
});
