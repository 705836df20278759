/** Calls that would fail on an ordinary database file fail in the same way on a replicated path. */

import { freePort } from '../support/ports.ts';
import { Machine, outputOf } from './machine.ts';
import { gateTestIf } from '../support/gate.ts';

const SOURCE = `
  const { COPYFILE_EXCL, O_CREAT, O_EXCL, O_RDWR } = fs.constants;
  fs.writeFileSync('plain', '');
  fs.writeFileSync('template', '');
  fs.writeFileSync('data/app.db', '', { flag: 'wx' });
  const db = new Database('data/app.db').exec('CREATE TABLE t AS SELECT 1 AS a');
  const calls = file => [
    ...['wx', 'wx+', 'ax', O_CREAT | O_EXCL | O_RDWR].flatMap(flag => [
      ['open', file, flag],
      ['writeFile', file, 'text', { flag }],
      ['appendFile', file, 'text', { flag }],
    ]),
    ['copyFile', 'template', file, COPYFILE_EXCL],
    ['link', 'template', file],
    ...['copyFile', 'link', 'rename'].map(name => [name, 'missing', file]),
  ];
  async function errorsOf(file) {
    const errors = [];
    for (const [name, ...args] of calls(file)) {
      for (const call of [async () => fs[name + 'Sync'](...args), fs.promises[name], require('util').promisify(fs[name])])
        errors.push(await call(...args).catch(error => JSON.stringify({ ...error, text: error.message }, ['code', 'errno', 'syscall', 'path', 'dest', 'text']).replaceAll(file, '')));
    }
    return errors;
  }
  assert.deepEqual(await errorsOf('data/app.db'), await errorsOf('plain'));
  assert.throws(() => fs.copyFileSync('template', 'data/app.db'), { code: 'EROFS' });
  assert.deepEqual(db.prepare('SELECT a FROM t').all(), [{ a: 1 }]);`;

for (const [name, env] of Object.entries({ with: {}, without: { DQLITE_FILE_AGE: 'off' } })) {
  gateTestIf(name !== 'with')(
    `exclusive creation and a missing source have their usual errors ${name} a copy at the path`,
    async t => {
      await outputOf(new Machine(t, `127.0.0.1:${await freePort()}`, env).start(SOURCE));
    },
  );
}
