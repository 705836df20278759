/** Restore, history and undo across an online index build. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { run } from '../support/child.ts';
import { BuildingNode, COUNT_INDEXES_SQL, DATABASE, FURTHER_WRITES, sqlite3 } from '../support/cluster/online-build.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const MARKED_SQL = 'SELECT count(*) FROM large WHERE n >= 1000';

test('restore, history and undo work across an online build', async t => {
  const archive = temporaryDirectory(t);
  const node = await BuildingNode.start(t, { archive });
  const succeed = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(t, process.execPath, [MAIN, ...args]);
    assert.equal(code, 0, `${args.join(' ')}: ${stdout}${stderr}`);
    return stdout;
  };
  const onCluster = (command: string, ...args: string[]): Promise<string> =>
    succeed(command, '-s', node.address, DATABASE, ...args);
  /** Changes ten rows, and returns the entry once it is archived. */
  const mark = async (firstId: number): Promise<number> => {
    await node.db.exec('UPDATE large SET n = 1000, v = lower(v) || id WHERE id BETWEEN ? AND ?', [
      firstId,
      firstId + 9,
    ]);
    const entry = await node.lastEntry();
    const isArchived = async (): Promise<boolean> =>
      ((await clusterStatus(nodejsHost(), [node.address])).archive?.entry ?? 0) >= entry;
    await until(isArchived, `entry ${entry} is archived`);
    return entry;
  };
  const before = await mark(1001);
  let staged = 0;
  await node.build(async () => void (staged = await mark(2001)));
  const after = await mark(3001);

  for (const [entry, indexes, marked] of [
    [staged, '0', '20'],
    [after, '2', '30'],
  ] as const) {
    const file = path.join(temporaryDirectory(t), 'restored.db');
    await succeed('restore', '--from', archive, '--at', String(entry), '--database', DATABASE, file);
    const check = 'PRAGMA integrity_check';
    const found = await sqlite3(t, file, check, COUNT_INDEXES_SQL, MARKED_SQL, ...FURTHER_WRITES, check);
    assert.deepEqual(found, ['ok', indexes, marked, 'ok'], `restored at entry ${entry}`);
  }

  // No commit of the build changes a row of the table.
  const history = await onCluster('history', '--table', 'large', '--since', String(before), '--json');
  const entries = history
    .trimEnd()
    .split('\n')
    .map(line => (JSON.parse(line) as { entry: number }).entry);
  assert.deepEqual(
    entries.filter(entry => entry >= before),
    [after, staged, before],
  );

  for (const entry of [before, staged]) await onCluster('undo', '--entry', String(entry), '--yes');
  assert.deepEqual([await node.value(COUNT_INDEXES_SQL), await node.value(MARKED_SQL)], [2, 10]);
  await node.writeAndCheck();
  for (const [entry, indexes, marked] of [
    [staged, 0, 20],
    [after, 2, 30],
  ] as const) {
    await onCluster('undo', '--to', String(entry), '--yes');
    assert.deepEqual([await node.value(COUNT_INDEXES_SQL), await node.value(MARKED_SQL)], [indexes, marked]);
    await node.writeAndCheck();
  }
});
