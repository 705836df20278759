/**
 * Tries each cell of the table in docs/reference/environment.md in a real process, with a value and with an empty one. A variable counts
 * as read if a value that cannot work makes the start fail, and as ignored if the start succeeds with that value.
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, test, type TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { createSecret } from '../../src/base/host/index.ts';
import { mainOf } from '../support/builds/last-release.ts';
import { Child } from '../support/child.ts';
import { TestNode } from '../support/cluster/node.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const DEADLINE_MS = 60_000;
const PAGE = readFileSync(path.join(ROOT, 'docs/reference/environment.md'), 'utf8');

type Env = Record<string, string | undefined>;

const cellsOf = (line: string): string[] =>
  line
    .split('|')
    .slice(1, -1)
    .map(cell => cell.trim().replaceAll('`', ''));
const [header, , ...lines] = /^\| Variable \| `serve`[^]*?(?=\n\n)/m.exec(PAGE)![0].split('\n').map(cellsOf);
const ROWS = lines.map(([title, ...cells]) => ({
  name: title === 'The other DQLITE_S3_*' ? 'DQLITE_S3_ADDRESSING' : title!,
  cells: Object.fromEntries(header!.slice(1).map((column, i) => [column, cells[i]!])),
}));

interface Probe {
  /** A value that fails every start that reads it. */
  readonly value: string;
  /** What the error contains. By default, the value or the variable's name. */
  readonly error?: RegExp;
  /** What else must be set for the variable to matter. */
  readonly needs?: 'archive' | 'http';
  /** The command that reads it, if `sql` does not. */
  readonly command?: readonly string[];
}

const LIST_ARCHIVE = ['restore', '--list'];
/** No value of the variables without a probe is invalid. The tests of the hook, of schema edits and of the shell show their effects. */
const PROBES: Readonly<Record<string, Probe | undefined>> = {
  DQLITE_ADDRESS: { value: '$SELF:9001' },
  DQLITE_JOIN: { value: '127.0.0.1:1,$PEERS' },
  DQLITE_DIRECTORY: { value: '$HOME/data', command: ['exec', '--', 'true'] },
  DQLITE_SERVERS: { value: '$PRODUCTION' },
  DQLITE_SECRET: { value: 'no secret', error: /secret/i },
  DQLITE_SECRET_FILE: { value: '/dev/null/cluster.secret' },
  DQLITE_INSECURE: { value: 'perhaps' },
  DQLITE_ARCHIVE: { value: '$BACKUP', command: LIST_ARCHIVE },
  DQLITE_S3_ENDPOINT: { value: '$ENDPOINT', needs: 'archive', command: LIST_ARCHIVE },
  DQLITE_S3_ADDRESSING: { value: 'sideways', error: /addressing/i, needs: 'archive', command: LIST_ARCHIVE },
  DQLITE_HTTP: { value: '127.0.0.1:99999' },
  DQLITE_HTTP_TOKEN_FILE: { value: '/dev/null/tokens', needs: 'http' },
  DQLITE_REPLICATE: { value: 'what?.db' },
  DQLITE_REPLICATE_FILES: { value: 'keys/what?' },
  DQLITE_LOCAL: { value: 'cache?.db' },
  DQLITE_FILE_AGE: { value: 'ancient' },
  DQLITE_ALLOW_DELETE: { value: 'perhaps' },
  DQLITE_READS: { value: 'eventually' },
};

let server: TestNode;
before(async () => {
  server = await TestNode.start();
});
after(() => server.close());

const library = (name: string): string => pathToFileURL(path.join(ROOT, 'dist/lib', name, 'index.js')).href;
const program = (code: string): string[] => [
  '--input-type=module',
  '-e',
  `${code}; console.log('ready'); process.exit()`,
];
const NATIVE = "new (require('node:sqlite').DatabaseSync)('app.db').exec('CREATE TABLE t (a)'); console.log('ready')";

interface Start {
  readonly address: string;
  readonly directory: string;
  /** The variable that is being tried alone, and its probe. */
  readonly name: string | undefined;
  readonly probe: Probe | undefined;
}

function embed(options: string, { probe }: Start, env: Env): { args: string[]; env: Env } {
  const code = `import { embed } from '${library('node')}'; await embed({ database: 'app.db', ${options} }).start()`;
  return { args: program(code), env: { ...env, DQLITE_HTTP: probe?.needs === 'http' ? '127.0.0.1:0' : undefined } };
}
const memberEnv = ({ address, directory }: Start): Env => ({
  DQLITE_ADDRESS: address,
  DQLITE_JOIN: address,
  DQLITE_DIRECTORY: directory,
});
const httpFlag = ({ probe }: Start): string[] => (probe?.needs === 'http' ? ['--http', '127.0.0.1:0'] : []);

/** Each starts successfully, and prints a line that starts with "ready". */
const ENTRY_POINTS: Readonly<Record<string, (start: Start) => { args: string[]; env: Env }>> = {
  serve: start => {
    const address = start.name === 'DQLITE_ADDRESS' ? [] : ['--address', start.address];
    const directory = start.name === 'DQLITE_DIRECTORY' ? [] : ['--dir', start.directory];
    return { args: [mainOf(ROOT), 'serve', ...address, ...directory, ...httpFlag(start)], env: {} };
  },
  run: start => ({
    args: [mainOf(ROOT), 'run', '--max-restarts', '0', ...httpFlag(start), '--', process.execPath, '-e', NATIVE],
    env: { ...memberEnv(start), DQLITE_REPLICATE: 'app.db' },
  }),
  'embed, member': start => {
    const DQLITE_SECRET = start.name?.startsWith('DQLITE_SECRET') ? undefined : createSecret();
    return embed('', start, { ...memberEnv(start), DQLITE_SECRET });
  },
  'embed, client': start => embed('', { ...start, probe: undefined }, { DQLITE_SERVERS: server.address }),
  'embed, development': start => embed('development: true', start, {}),
  'Drop-in drivers': start => {
    const options = start.probe?.needs === 'http' ? "{ http: { address: '127.0.0.1:0' } }" : '{}';
    const code = `import Database from '${library('drivers/sync')}'; new Database('app.db', ${options})`;
    return { args: program(code), env: memberEnv(start) };
  },
  Hook: start => ({
    args: ['--import', library('supervisor/hook'), '-e', NATIVE],
    env: { ...memberEnv(start), DQLITE_REPLICATE: 'app.db' },
  }),
  'Other commands': ({ name, probe }) => ({
    args: [mainOf(ROOT), ...(probe?.command ?? ['sql', 'app.db', "SELECT 'ready'"])],
    env: name === 'DQLITE_ADDRESS' || name === 'DQLITE_JOIN' ? {} : { DQLITE_SERVERS: server.address },
  }),
};

/** Starts an entry point with additional variables. `name` is set if one variable is tried alone. */
async function attempt(t: TestContext, column: string, variables: (address: string) => Env, name?: string) {
  const cwd = temporaryDirectory(t);
  const address = `127.0.0.1:${await freePort()}`;
  const probe = name === undefined ? undefined : PROBES[name];
  const { args, env } = ENTRY_POINTS[column]!({ address, directory: path.join(cwd, 'data'), name, probe });
  const archive = probe?.needs === 'archive' && {
    DQLITE_ARCHIVE: 's3://bucket/app',
    DQLITE_S3_ENDPOINT: 'http://127.0.0.1:1',
    AWS_ACCESS_KEY_ID: 'id',
    AWS_SECRET_ACCESS_KEY: 'key',
  };
  const all = { PATH: process.env['PATH'], ...env, ...archive, ...variables(address) };
  const child = new Child(t, process.execPath, args, { cwd, env: all });
  child.input('');
  const hasStarted = await Promise.race([child.line(/^ready/, DEADLINE_MS), child.exited]).then(
    () => /^ready/m.test(child.stdout),
    () => false,
  );
  child.signal('SIGTERM');
  await child.end(DEADLINE_MS);
  return { hasStarted, output: child.stdout + child.stderr };
}

/** The exceptions to the column "If empty" that the page states. */
function isEmptyAnError(column: string, { name, cells }: (typeof ROWS)[number]): boolean {
  if (column === 'serve' && name === 'DQLITE_JOIN') return false;
  if (column === 'embed, development' && /SECRET|ARCHIVE/.test(name)) return false;
  if (column === 'Hook' && name === 'DQLITE_REPLICATE') return true;
  return cells['If empty'] === 'error' && ['read', 'refused'].includes(cells[column]!);
}

/** A refusal does not depend on a malformed value. */
const REFUSED_VALUES: Readonly<Record<string, (address: string) => string>> = {
  DQLITE_ADDRESS: address => address,
  DQLITE_JOIN: address => `${address},127.0.0.1:1`,
  DQLITE_DIRECTORY: () => 'data',
  DQLITE_SERVERS: () => server.address,
  DQLITE_SECRET: () => createSecret(),
};

for (const column of Object.keys(ENTRY_POINTS)) {
  const rowsWith = (...kinds: string[]): typeof ROWS => ROWS.filter(({ cells }) => kinds.includes(cells[column]!));

  test(`${column}: starts despite the variables that it ignores, and warns of those that say so`, async t => {
    const ignored = rowsWith('warning', 'unused', 'read').filter(
      ({ name, cells }) => cells[column] !== 'read' || !PROBES[name],
    );
    const values = Object.fromEntries(ignored.map(({ name }) => [name, PROBES[name]?.value ?? '1']));
    // The application of `run` inherits this variable, and its driver checks the value.
    if (column === 'run') values['DQLITE_INSECURE'] = '1';
    const { hasStarted, output } = await attempt(t, column, () => values);
    assert.ok(hasStarted, output);
    assert.deepEqual(
      output.match(/DQLITE_\w+(?= is ignored)/g)?.toSorted() ?? [],
      rowsWith('warning')
        .map(({ name }) => name)
        .toSorted(),
    );
  });

  test(`${column}: fails for each variable that it reads or refuses`, async t => {
    for (const { name, cells } of rowsWith('read', 'refused').filter(row => PROBES[row.name])) {
      const { value, error } = PROBES[name]!;
      const refused = cells[column] === 'refused' ? REFUSED_VALUES[name] : undefined;
      const { hasStarted, output } = await attempt(
        t,
        column,
        address => ({ [name]: refused?.(address) ?? value }),
        name,
      );
      const isNamed =
        output.includes(name) || (cells[column] === 'read' && (error?.test(output) ?? output.includes(value)));
      assert.ok(!hasStarted && isNamed, `${name}: ${output}`);
    }
  });

  test(`${column}: rejects an empty variable, or treats it as unset`, async t => {
    for (const { name } of ROWS.filter(row => isEmptyAnError(column, row))) {
      const { hasStarted, output } = await attempt(t, column, () => ({ [name]: '' }), name);
      assert.ok(!hasStarted && output.includes(name), `${name}: ${output}`);
    }
    const unset = ROWS.filter(
      row => !isEmptyAnError(column, row) && !(column === 'run' && row.name === 'DQLITE_REPLICATE'),
    );
    const { hasStarted, output } = await attempt(t, column, () =>
      Object.fromEntries(unset.map(({ name }) => [name, ''])),
    );
    assert.ok(hasStarted && !output.includes('is ignored'), output);
  });
}

test('the table has a column for each entry point, and the page names each variable of the source', () => {
  assert.deepEqual(header!.slice(1, -1), Object.keys(ENTRY_POINTS));
  for (const { cells } of ROWS)
    assert.match(Object.values(cells).join(), /^(?:(?:read|refused|warning|unused),)+(?:error|unset)$/);
  const files = readdirSync(path.join(ROOT, 'src'), { recursive: true, encoding: 'utf8' }).filter(file =>
    /(?<!\.test)\.c?ts$/.test(file),
  );
  const quoted = files.flatMap(
    file => readFileSync(path.join(ROOT, 'src', file), 'utf8').match(/(?<=')DQLITE_\w+(?=')/g) ?? [],
  );
  const errorCodes = ['DQLITE_OUTCOME_UNKNOWN'];
  assert.deepEqual(
    [...new Set(quoted)].filter(name => !PAGE.includes(`\`${name}\``)),
    errorCodes,
  );
});
