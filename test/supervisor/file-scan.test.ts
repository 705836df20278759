/**
 * The scan and the checkout of `--replicate-files` beside busy, oversized and unfinished files.
 *
 * One test interleaves a store's writes with the scan's system calls at random. Each committed state must have existed.
 */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { after, test, type TestContext } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { SeededRandom } from '../../src/base/lib/random.ts';
import { connect } from '../../src/client/index.ts';
import { checkOutFiles } from '../../src/supervisor/files/checkout.ts';
import { MAX_FILE_BYTES } from '../../src/supervisor/files/disk.ts';
import { FileGlobs, parseGlobs } from '../../src/supervisor/files/globs.ts';
import { checkStandbyFiles } from '../../src/supervisor/files/staleness.ts';
import { createTables, FileStore } from '../../src/supervisor/files/store.ts';
import { FileUploader, type FileChange } from '../../src/supervisor/files/uploader.ts';
import { ReplicatedFiles } from '../../src/supervisor/patterns.ts';
import { serve } from '../support/cluster/serve.ts';
import { seeds } from '../support/seeds.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { Disk, stored } from './file-disk.ts';
import { repetitions } from '../support/gate.ts';

const node = serve({ after }, { directory: temporaryDirectory({ after }) });
let databases = 0;

async function start(t: TestContext, files: Record<string, string>) {
  const { address } = await node;
  const client = await connect({ servers: [address], database: `files-${++databases}` });
  t.after(() => client.close({ timeoutMs: 0 }));
  await createTables(client);
  const disk = new Disk(t, files);
  const store = await FileStore.open(client, address);
  const hooks = { beforeWork: async (): Promise<void> => {} };
  const uploader = new FileUploader(
    disk.globs('x'),
    work => hooks.beforeWork().then(() => work(store)),
    () => {},
  );
  await uploader.scan(true);
  /** Runs the scans that must commit any change. */
  const scanThrice = async (): Promise<void> => {
    for (let i = 0; i < 3; i++) await uploader.scan(false);
  };
  const held = (): string[] => [...uploader.heldBack.keys()].map(file => path.relative(disk.root, file)).toSorted();
  return { disk, client, store, uploader, hooks, scanThrice, held };
}

/** The clock is never reset, because the node's time must not go backward. */
function advanceClock(ms: number): void {
  const now = performance.now.bind(performance);
  performance.now = () => now() + ms;
}

/** Runs `write` before each call of a function, like a concurrent program. Returns a function that ends this. */
function interleave(t: TestContext, name: 'lstatSync' | 'openSync', write: (file: unknown) => void): () => void {
  const original = fs[name];
  let isWriting = false;
  Reflect.set(fs, name, (...values: unknown[]): unknown => {
    if (!isWriting) {
      isWriting = true;
      try {
        write(values[0]);
      } finally {
        isWriting = false;
      }
    }
    return Reflect.apply(original, fs, values);
  });
  const stop = (): void => void Reflect.set(fs, name, original);
  t.after(stop);
  return stop;
}

/** Writes a store of segments, logs and a pointer, and yields after each system call. `files` tracks its state. */
function* writeStore(disk: Disk, files: Record<string, string>): Generator<void> {
  for (let i = 1; ; i++) {
    for (const name of [`db/parts/${i}`, 'db/log', 'db/index', 'db/next']) {
      files[name] = `${files[name] ?? ''}${i} `;
      yield fs.appendFileSync(disk.at(name), `${i} `);
    }
    files['db/pointer'] = files['db/next']!;
    delete files['db/next'];
    yield void disk.rename('db/next', 'db/pointer');
    delete files[`db/parts/${i - 1}`];
    yield fs.unlinkSync(disk.at(`db/parts/${i - 1}`));
  }
}

for (const seed of seeds(repetitions(4, { gate: 2 }))) {
  test(`the scan commits only states of a store that existed (SEED=${seed})`, async t => {
    const files = { 'db/pointer': '0 ', 'db/parts/0': '0 ' };
    const { disk, client, uploader, held } = await start(t, files);
    const random = new SeededRandom(seed);
    const writer = writeStore(disk, files);
    const history = [{ ...files }];
    let rarity = 1;
    const stop = interleave(t, 'lstatSync', () => {
      if (random.below(rarity) !== 0) return;
      writer.next();
      history.push({ ...files });
    });
    for (let i = 0; i < 20; i++) {
      rarity = 3 + random.below(30);
      const first = history.length - 1;
      await uploader.scan(true);
      const state = await stored(client);
      const position = history.findLastIndex(one => isDeepStrictEqual(one, state));
      assert.notEqual(position, -1, `never existed: ${JSON.stringify(state)}`);
      if (position < first) assert.deepEqual(held(), ['db']);
    }
    stop();
    await uploader.scan(true);
    assert.deepEqual([await stored(client), held()], [files, []]);
  });
}

test('a log that never pauses is committed within three scans, and so are the files beside it', async t => {
  const { disk, client, scanThrice, held } = await start(t, { 'd/log': '', 'd/settings': 'old' });
  interleave(t, 'lstatSync', () => fs.appendFileSync(disk.at('d/log'), 'line\n'));
  fs.writeFileSync(disk.at('d/settings'), 'new');
  await scanThrice();
  const files = await stored(client);
  assert.match(String(files['d/log']), /^(?:line\n)+$/);
  assert.deepEqual([files['d/settings'], held()], ['new', []]);
});

test('a file that is rewritten with growing content is not cut like a log', async t => {
  const { disk, client, uploader } = await start(t, { list: '[]' });
  const items: string[] = [];
  const rewrite = (): void => {
    items.push('item');
    fs.writeFileSync(disk.at('list'), JSON.stringify(items));
  };
  rewrite();
  interleave(t, 'openSync', rewrite);
  await uploader.scan(true);
  assert.deepEqual(await stored(client), { list: '[]' });
});

test('busy, oversized and unreadable files hold back their stores, but no other files', async t => {
  const stores = ['busy/a', 'busy/b', 'git/HEAD', 'git/objects/pack', 'level/CURRENT', 'level/LOCK', 'level/secret'];
  const [kept, unrelated] = [
    [...stores, 'd/large', 'd/secret', 'state'],
    ['d/small', 'settings'],
  ];
  const filled = (names: string[], text: string) => Object.fromEntries(names.map(name => [name, text]));
  const { disk, client, scanThrice, held } = await start(t, filled([...kept, ...unrelated], 'old'));
  for (const name of [...kept, ...unrelated]) fs.writeFileSync(disk.at(name), 'new');
  for (const name of ['git/objects/pack', 'd/large']) fs.truncateSync(disk.at(name), MAX_FILE_BYTES + 1);
  let count = 1000;
  interleave(t, 'openSync', file => {
    if (String(file).endsWith('/secret')) throw new Error('EACCES');
    for (const name of ['busy/a', 'state']) fs.writeFileSync(disk.at(name), String(count++), { flag: 'r+' });
  });
  await scanThrice();
  assert.deepEqual(await stored(client), { ...filled(kept, 'old'), ...filled(unrelated, 'new') });
  assert.deepEqual(held(), ['busy', 'd/secret', 'git', 'level', 'state']);
});

test('the scan does not undo a call that commits after the scan has read the file', async t => {
  const { disk, client, uploader, hooks } = await start(t, { a: 'old' });
  fs.writeFileSync(disk.at('a'), 'scanned');
  let calls = 0;
  hooks.beforeWork = async () => {
    if (++calls !== 2) return;
    fs.writeFileSync(disk.at('a'), 'acknowledged');
    await uploader.commit({ kind: 'content', paths: [disk.at('a')] });
  };
  await uploader.scan(true);
  assert.deepEqual(await stored(client), { a: 'acknowledged' });
});

test('a slow stream never replaces a complete file, and leaves no fragment if it becomes too large', async t => {
  const { disk, client, uploader, scanThrice, held } = await start(t, { complete: 'complete', synced: 'old' });
  const commit = (name: string): Promise<void> => uploader.commit({ kind: 'entry', paths: [disk.at(name)] });
  for (const name of ['complete', 'synced', 'direct', 'part']) {
    uploader.beginChange({ kind: 'stream', paths: [disk.at(name)] });
    fs.writeFileSync(disk.at(name), 'half');
  }
  await commit('synced');
  fs.appendFileSync(disk.at('synced'), ' more');
  advanceClock(11_000);
  await scanThrice();
  assert.deepEqual(await stored(client), { complete: 'complete', synced: 'half more', direct: 'half', part: 'half' });
  assert.deepEqual(held(), ['complete']);
  for (const name of ['direct', 'part']) fs.truncateSync(disk.at(name), MAX_FILE_BYTES + 1);
  await commit('direct');
  await uploader.commit(disk.rename('part', 'final'));
  assert.deepEqual(await stored(client), { complete: 'complete', synced: 'half more' });
});

test('the checkout replaces an oversized file with another version, but not with its own beginning', async t => {
  const { disk, store } = await start(t, { upload: 'half', other: 'other' });
  fs.writeFileSync(disk.at('other'), 'outdated');
  for (const name of ['upload', 'other']) fs.truncateSync(disk.at(name), MAX_FILE_BYTES + 1);
  const aside = await checkOutFiles({
    globs: disk.globs('x'),
    store,
    lastRanHere: false,
    asideDirectory: disk.nodeDirectory,
    committedHashes: new Set(),
    signal: t.signal,
  });
  assert.deepEqual(aside, [disk.at('other')]);
  assert.equal(fs.statSync(disk.at('upload')).size, MAX_FILE_BYTES + 1);
});

test('the checkout overwrites a mounted file in place, and keeps its local version', async t => {
  const { disk, store } = await start(t, { settings: 'new' });
  fs.writeFileSync(disk.at('settings'), 'edited here');
  for (const name of ['renameSync', 'unlinkSync'] as const)
    t.mock.method(fs, name, () => assert.fail(Object.assign(new Error('mounted'), { code: 'EBUSY' })), { times: 1 });
  await checkOutFiles({
    globs: disk.globs('x'),
    store,
    lastRanHere: false,
    asideDirectory: disk.nodeDirectory,
    committedHashes: new Set(),
    signal: t.signal,
  });
  assert.equal(fs.readFileSync(disk.at('settings'), 'utf8'), 'new');
  const aside = path.join(disk.nodeDirectory, fs.readdirSync(disk.nodeDirectory)[0]!, disk.at('settings'));
  assert.equal(fs.readFileSync(aside, 'utf8'), 'edited here');
});

test('a standby reports an outdated file that is mounted read-only', async t => {
  const { disk, client } = await start(t, { current: 'new', outdated: 'new' });
  fs.writeFileSync(disk.at('outdated'), 'old');
  assert.deepEqual(await checkStandbyFiles(client, disk.globs('x')), []);
  t.mock.method(fs, 'accessSync', () => assert.fail(Object.assign(new Error('read-only'), { code: 'EROFS' })));
  const [concern] = await checkStandbyFiles(client, disk.globs('x'));
  assert.equal(concern?.severity, 'problem');
  assert.match(concern.message, /mounted read-only: \S*outdated\. /);
});

test('a write is committed under its new name if it is renamed meanwhile', async t => {
  const { disk, client, uploader } = await start(t, { 'a/file': 'first' });
  const write: FileChange = { kind: 'content', paths: [disk.at('a/file')] };
  const hold = uploader.beginChange(write);
  await uploader.commit(disk.rename('a', 'b'));
  await uploader.commit(disk.rename('b/file', 'c'));
  fs.appendFileSync(disk.at('c'), ' second');
  uploader.release(hold);
  await uploader.commit(write, hold);
  assert.deepEqual(await stored(client), { c: 'first second' });
});

test("a user's file is replicated even if its name resembles an internal one", t => {
  const disk = new Disk(t, {});
  const globs = new FileGlobs(parseGlobs([disk.at('**')], [], []), new ReplicatedFiles([disk.at('app.db')]));
  const users = ['app.db.backup-20260131', 'app.db.before-0123abcd', 'app.db.deleted-20260131', '.dqlite-copy-notes'];
  const internal = [
    'app.db-wal',
    'app.db.imported-0123abcd-wal',
    'app.db.deleted-01234567',
    `.dqlite-copy-${crypto.randomUUID()}`,
  ];
  assert.deepEqual(
    [...users, ...internal].filter(name => globs.clusterNameOf(disk.at(name), false)),
    users,
  );
});

test('a journal that becomes too large keeps its acknowledged records', async t => {
  const { disk, client, uploader } = await start(t, {});
  for (const name of ['journal', 'replaced']) {
    fs.writeFileSync(disk.at(name), 'synced');
    await uploader.commit({ kind: 'entry', paths: [disk.at(name)] });
  }
  fs.appendFileSync(disk.at('journal'), ' more');
  fs.writeFileSync(disk.at('replaced'), 'half of another file');
  await uploader.scan(true);
  for (const name of ['journal', 'replaced']) fs.truncateSync(disk.at(name), MAX_FILE_BYTES + 1);
  await uploader.scan(true);
  assert.deepEqual(await stored(client), { journal: 'synced more' });
});

test('a log that is opened with "w" is replicated after five minutes', async t => {
  const { disk, client, uploader, scanThrice, held } = await start(t, { log: 'first run' });
  uploader.beginChange({ kind: 'stream', paths: [disk.at('log')] });
  fs.writeFileSync(disk.at('log'), 'second run');
  advanceClock(240_000);
  await scanThrice();
  assert.deepEqual([await stored(client), held()], [{ log: 'first run' }, ['log']]);
  advanceClock(61_000);
  await scanThrice();
  assert.deepEqual([await stored(client), held()], [{ log: 'second run' }, []]);
});

for (const kind of ['stream', 'content'] as const) {
  test(`the fragment of a dead writer is held back until another program changes it (${kind})`, async t => {
    const { disk, client, uploader, scanThrice, held } = await start(t, { settings: 'complete' });
    const hold = uploader.beginChange({ kind, paths: [disk.at('settings')] });
    fs.writeFileSync(disk.at('settings'), 'half');
    uploader.abandonChange(hold);
    advanceClock(301_000);
    await scanThrice();
    assert.deepEqual([await stored(client), held()], [{ settings: 'complete' }, ['settings']]);
    fs.writeFileSync(disk.at('settings'), 'repaired');
    await scanThrice();
    assert.deepEqual([await stored(client), held()], [{ settings: 'repaired' }, []]);
  });
}

test('a file that another program moves into a held-back directory stays stored under its old name', async t => {
  const files = { 'inbox/a': 'acknowledged', 'git/HEAD': 'head', 'git/objects/pack': 'pack' };
  const { disk, client, uploader, held } = await start(t, { ...files, deleted: 'deleted' });
  fs.truncateSync(disk.at('git/objects/pack'), MAX_FILE_BYTES + 1);
  disk.rename('inbox', 'git/inbox');
  fs.rmSync(disk.at('deleted'));
  await uploader.scan(true);
  assert.deepEqual([await stored(client), held()], [files, ['git', 'inbox']]);
  fs.rmSync(disk.at('git/objects/pack'));
  await uploader.scan(true);
  assert.deepEqual([await stored(client), held()], [{ 'git/inbox/a': 'acknowledged', 'git/HEAD': 'head' }, []]);
});

test('a file that is moved into a held-back store and edited keeps its old name', async t => {
  const files = { 'repo/HEAD': 'main', 'repo/objects/a': 'a', note: 'saved' };
  const { disk, client, scanThrice } = await start(t, { ...files, removed: 'other' });
  fs.truncateSync(disk.at('repo/objects/a'), MAX_FILE_BYTES + 1);
  disk.rename('note', 'repo/note');
  fs.appendFileSync(disk.at('repo/note'), '!');
  fs.rmSync(disk.at('removed'));
  await scanThrice();
  assert.deepEqual(await stored(client), files);
  fs.rmSync(disk.at('repo/objects/a'));
  await scanThrice();
  assert.deepEqual(await stored(client), { 'repo/HEAD': 'main', 'repo/note': 'saved!' });
});

test('only new content repairs the fragment that a dead writer has left', async t => {
  const { disk, client, uploader, scanThrice, held } = await start(t, { a: 'complete' });
  const hold = uploader.beginChange({ kind: 'stream', paths: [disk.at('a')] });
  fs.writeFileSync(disk.at('a'), 'ab');
  uploader.abandonChange(hold);
  advanceClock(11_000);
  fs.chmodSync(disk.at('a'), 0o600);
  fs.utimesSync(disk.at('a'), 1, 1);
  await scanThrice();
  assert.deepEqual([await stored(client), held()], [{ a: 'complete' }, ['a']]);
  fs.writeFileSync(disk.at('a'), 'ok');
  await scanThrice();
  assert.deepEqual([await stored(client), held()], [{ a: 'ok' }, []]);
});
