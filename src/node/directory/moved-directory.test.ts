/** Which directories may continue at another address. test/node/cluster/join.test.ts moves a real node. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { silentLogger } from '../../base/host/types.ts';
import type { RaftServer } from '../../core/raft/index.ts';
import { simulatedHost } from '../../base/simulation/index.ts';
import { IdFile } from '../../core/replica/id-file.ts';
import { formerIdentity, changeAddressIfNeeded } from './moved-directory.ts';

// Loading takes real time, in which the simulation would continue.
await import('../../client/cluster/index.ts');

const SELF = { id: 3n, address: 'n3:1' };
const voter = (id: bigint, address = `n${id}:1`): RaftServer => ({ id, address, role: 'voter' });

async function moves(servers: RaftServer[]): Promise<boolean> {
  const host = simulatedHost({ seed: 1 });
  const options = { address: 'elsewhere:1', directory: '/data', join: ['n1:1'] };
  const work = async (): Promise<boolean> => {
    await host.files.makeDirectory(options.directory);
    const idFile = await IdFile.open(host.files, options.directory);
    idFile.change(SELF, {});
    await changeAddressIfNeeded(options, host, silentLogger, idFile, { servers });
    return formerIdentity(idFile) !== undefined;
  };
  return host.scheduler.run(work());
}

test('a node can change its address if its log lists it as a member or ends before it was added', async () => {
  assert.equal(await moves([voter(1n), voter(2n), voter(3n)]), true);
  assert.equal(await moves([voter(1n)]), true);
  assert.equal(await moves([]), true);
});

test('a node cannot change its address if the cluster needs its vote or knows its ID at another address', async () => {
  assert.equal(await moves([voter(1n), voter(3n)]), false);
  assert.equal(await moves([voter(1n), voter(2n), voter(3n, 'other:1')]), false);
});
