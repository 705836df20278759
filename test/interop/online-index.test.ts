/** C dqlite knows nothing of staged pages, and must treat them as ordinary free pages. */

import { test } from 'node:test';
import { checkFollowers } from '../support/cluster/online-build.ts';
import { CNode, dataFolder, needPrograms } from '../support/cluster/peers.ts';
import { temporaryDirectory } from '../support/temporary.ts';

test('C nodes receive an online build, lead afterwards, and reject a build of their own', async t => {
  needPrograms('dqlite-demo', 'sqlite3');
  await checkFollowers(t, (id, address, leader) => {
    const base = temporaryDirectory(t);
    dataFolder(base, address);
    return CNode.join(t, base, address, id, [leader]);
  });
});
