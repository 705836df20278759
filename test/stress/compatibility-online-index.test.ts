/** An online index build changes no stored format, so releases without the feature can replicate it and read its archive. */

import assert from 'node:assert/strict';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { nodejsHost } from '../../src/base/host/index.ts';
import { mainOf, releaseFolder, releaseOf } from '../support/builds/earlier-versions.ts';
import { Child, run } from '../support/child.ts';
import {
  BuildingNode,
  checkFollowers,
  COUNT_INDEXES_SQL,
  DATABASE,
  FURTHER_WRITES,
  sqlite3,
} from '../support/cluster/online-build.ts';
import { serveArguments } from '../support/cluster/serve.ts';
import { fullTest, gateTestIf } from '../support/gate.ts';
import { MAIN } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

/** The last release without online builds. */
const RC_2 = releaseOf('1.0.0-rc.2');
/** It has no page file. */
const OLDEST = releaseOf('0.4.0');

const MARKED_SQL = 'SELECT count(*) FROM large WHERE n >= 1000';

for (const release of [OLDEST, releaseOf('1.0.0-rc.1'), RC_2]) {
  gateTestIf(release === RC_2)(
    `nodes with version ${release.version} receive an online build, lead afterwards, and reject a build of their own`,
    t => {
      const main = mainOf(releaseFolder(release));
      return checkFollowers(t, (id, address) => {
        const args = serveArguments({ id, address, directory: temporaryDirectory(t) });
        return new Child(t, process.execPath, [main, ...args]).line(/^ready /);
      });
    },
  );
}

async function checkArchive(t: TestContext, main: string): Promise<void> {
  const archive = temporaryDirectory(t);
  const node = await BuildingNode.start(t, { archive });
  const succeed = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(t, process.execPath, [main, ...args]);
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
}

fullTest('restore, history and undo work across an online build', t => checkArchive(t, MAIN));

for (const release of [releaseOf('1.0.0-rc.1'), RC_2]) {
  fullTest(`restore, history and undo of version ${release.version} work across an online build`, t =>
    checkArchive(t, mainOf(releaseFolder(release))),
  );
}
