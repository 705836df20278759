/** One state of each release that has no file of its own here, and one directory that passes through all releases. */

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { DATABASES, fill, type Content } from '../../support/cluster/content.ts';
import { LAST_RELEASE, mainOf, releaseFolder, RELEASES } from '../../support/builds/earlier-versions.ts';
import { MAIN } from '../../support/paths.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';
import { fullTest } from '../../support/gate.ts';
import { contents, DataNode, testState } from './cases.ts';
import { SNAPSHOT_STATE } from './states.ts';

for (const release of RELEASES) {
  const hasOwnFile = release === LAST_RELEASE || existsSync(new URL(`${release.version}.test.js`, import.meta.url));
  if (!hasOwnFile) testState(release, SNAPSHOT_STATE);
}

fullTest('data survives an upgrade through every release to this version', async t => {
  const address = `127.0.0.1:${await freePort()}`;
  const node = new DataNode(t, address, temporaryDirectory(t), ['--id', '1', '--snapshot-threshold', '150']);
  let written = new Map<string, Content>();
  for (const [stage, main] of [...RELEASES.map(release => mainOf(releaseFolder(release))), MAIN].entries()) {
    await node.start(main);
    if (stage > 0) assert.deepEqual(await contents(address, DATABASES), written);
    await fill(address, stage);
    written = await contents(address, DATABASES);
    await node.end('SIGKILL');
  }
  await node.start(MAIN);
  assert.deepEqual(await contents(address, DATABASES), written);
});
