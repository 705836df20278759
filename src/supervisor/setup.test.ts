import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { temporaryDirectory } from '../../test/support/temporary.ts';
import { FileGlobs, parseGlobs } from './files/globs.ts';
import { ReplicatedFiles } from './patterns.ts';
import { SetupVerifier } from './setup.ts';

test('environment variables that point to replicated paths are compared between the active machine and a standby', async t => {
  const directory = fs.realpathSync(temporaryDirectory(t));
  fs.symlinkSync(`${directory}/data`, `${directory}/link`);
  const files = new ReplicatedFiles([`${directory}/data/*.db`, 'db/app.sqlite'], process.cwd(), [
    `${directory}/data/cache.db`,
  ]);
  const globs = new FileGlobs(parseGlobs([`${directory}/keys/**`], [], []), files);
  const setupOf = (env: NodeJS.ProcessEnv): SetupVerifier =>
    new SetupVerifier({ files, globs, command: [], directory, env });
  const machinesWith = (env: NodeJS.ProcessEnv): Parameters<SetupVerifier['concerns']>[0] => [
    { address: 'a:1', state: 'running', setup: setupOf(env).report },
  ];
  const database = `${directory}/data/a.db`;

  for (const [name, active, standby, expected] of [
    ['DB', database, `${directory}/old/a.db`, 'problem'],
    ['DB', database, `${directory}/data/b.db`, undefined],
    ['DB', `file:${database}?mode=rwc`, 'file:./dev.db', 'problem'],
    ['DB', `sqlite://${database}`, 'postgres://db/app', 'problem'],
    ['DATA_DIR', 'db', 'other', 'problem'],
    ['APP_DATA', directory, '/nonexistent', 'problem'],
    ['HOME', directory, '/nonexistent', 'warning'],
    ['LOG_DIR', `${directory}/data`, '/nonexistent', 'warning'],
    ['CACHE_DB', `${directory}/data/cache.db`, '/nonexistent/cache.db', undefined],
    ['DATA_DIR', directory, `${directory}/data`, undefined],
    ['KEY', `${directory}/keys/a.pem`, '/nonexistent/a.pem', 'warning'],
    ['DB', database, undefined, 'warning'],
    ['DB', database, `file:${directory}/link/a.db`, undefined],
    ['DATA_DIR', 'db', `${process.cwd()}/db/`, undefined],
    ['HOSTNAME', 'db', 'db2', undefined],
    ['HOME', process.cwd(), '/nonexistent', undefined],
    ['OLDPWD', directory, '/nonexistent', undefined],
    ['LOG', `${directory}/a.log`, '/nonexistent/b.log', undefined],
  ] as const) {
    const concerns = setupOf({ [name]: standby }).concerns(machinesWith({ [name]: active }), false);
    assert.equal(concerns[0]?.severity, expected, `${name}: ${active} and ${standby}`);
  }

  await t.test('a differing variable is accepted once the application has run with it, even after a restart', () => {
    const machines = machinesWith({ DB: database });
    const setup = setupOf({ DB: '/unused' });
    setup.setVerified(true);
    assert.deepEqual(setup.concerns(machines, false), []);
    assert.deepEqual(setupOf({ DB: '/unused' }).concerns(machines, false), []);
    assert.equal(setupOf({ DB: '/other' }).concerns(machines, false)[0]?.severity, 'problem');
  });

  await t.test('a differing variable is only a warning on a standby that version 0.8.0 has verified', () => {
    fs.rmSync(`${directory}/verified-setup-variables`);
    assert.equal(setupOf({ DB: '/other' }).concerns(machinesWith({ DB: database }), false)[0]?.severity, 'warning');
  });

  await t.test('differing variables are not reported on the machine that runs the application', () => {
    assert.deepEqual(setupOf({ DB: '/other' }).concerns(machinesWith({ DB: database }), true), []);
  });

  await t.test('the setup report does not depend on the secret parts of environment variables', () => {
    const reportOf = (secret: string): unknown =>
      setupOf({ A: `file:${database}?key=${secret}`, B: `${directory}/data/${secret}.db`, C: secret }).report;
    assert.deepEqual(reportOf('one.secret'), reportOf('another.secret'));
  });

  await t.test('variables are not compared with a machine that runs 0.8.0 or has never run the application', () => {
    const { variables: _, ...older } = setupOf({ DB: database }).report;
    const setup = setupOf({ DB: '/other' });
    assert.deepEqual(setup.concerns([{ address: 'a:1', state: 'running', setup: older }], false), []);
    const unproven = { ...setupOf({ DB: database }).report, isVerified: false };
    assert.deepEqual(setup.concerns([{ address: 'a:1', state: 'standby', setup: unproven }], false), []);
  });
});
