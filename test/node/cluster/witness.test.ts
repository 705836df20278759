/** Setting up a witness for real nodes, and what operators see. test/chaos/pair.ts has the faults. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { administer } from '../../../src/client/index.ts';
import { sendWitnessSync } from '../../../src/client/cluster/index.ts';
import {
  formatClientFile,
  createSecret,
  createClientHost,
  nodejsHost,
  parseSecretFile,
} from '../../../src/base/host/index.ts';
import { Node } from '../../../src/node/index.ts';
import { FakeS3, s3Error } from '../../support/archive/fake-s3.ts';
import { TestCluster } from '../../support/cluster/cluster.ts';
import { JoiningCluster, JoiningNode } from '../../support/cluster/joining.ts';
import { dqliteNode } from '../../support/cluster/serve.ts';
import { statusShowing, witnessIs } from '../../support/cluster/witness.ts';
import { SHORT_ELECTION_ARGS, SHORT_ELECTIONS } from '../../support/cluster/timing.ts';
import { ask } from '../../support/http/http.ts';
import { freePort } from '../../support/ports.ts';
import { temporaryDirectory } from '../../support/temporary.ts';

const hasTwoMembers = (servers: readonly unknown[]): boolean => servers.length === 2;

test('the witness command sets, shows, moves and disables the witness of a running two-node cluster', async t => {
  const cluster = await JoiningCluster.start(t, 2, { args: SHORT_ELECTION_ARGS });
  await cluster.admin.bootstrap();
  await cluster.members(hasTwoMembers, 'two members');
  const witness = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await dqliteNode(t, 'cluster', '-s', cluster.addresses.join(), 'witness', ...args);
    return `${code} ${stdout}${stderr}`;
  };
  const [first, second, file] = ['first', 'second', 'file'].map(name => path.join(temporaryDirectory(t), name));
  assert.equal(await witness(), '0 the cluster has no witness\n');
  assert.match(await witness('share'), /^2 .*expected s3:\/\/bucket\/path, or the absolute path/);
  writeFileSync(file!, '');
  assert.match(await witness(file!), /^1 .*cannot be used.*not a directory/s);
  assert.equal(await witness('--json'), '0 null\n');

  assert.match(await witness(first!), new RegExp(`^0 ${first}, `));
  assert.equal((await witnessIs(cluster.addresses, 'protected')).mayFail, 1);
  assert.match(await witness(second!), new RegExp(`^0 ${second}, `));
  await witnessIs(cluster.addresses, 'protected');

  const [survivor, victim] = cluster.nodes as [JoiningNode, JoiningNode];
  await victim.kill();
  const { members } = await witnessIs(cluster.addresses, 'oneCopy');
  const { code, stdout } = await dqliteNode(t, 'status', '-s', cluster.addresses.join());
  assert.equal(code, 1);
  assert.match(
    stdout,
    new RegExp(`one copy: new commits are stored only on ${survivor.address}, until ${victim.address}`),
  );

  await survivor.kill();
  const copy = path.join(temporaryDirectory(t), 'copy');
  cpSync(victim.directory, copy, { recursive: true });
  const moved = await dqliteNode(
    t,
    'serve',
    '--dir',
    copy,
    '--address',
    '127.0.0.1:1',
    '--join',
    cluster.addresses.join(),
  );
  assert.match(moved.stderr, /If another node leads, start this one with --join and an empty directory/);
  const recover = async (...args: string[]): Promise<string> => {
    const member = `${members.find(({ address }) => address === victim.address)!.id},${victim.address},voter`;
    return (await dqliteNode(t, 'recover', '--dir', copy, '--member', member, ...args)).stdout;
  };
  const records = readdirSync(second!, { recursive: true });
  assert.match(await recover(), /WARNING: .* another node has continued without this one/);
  assert.match(await recover('--copy', '--yes'), /this copy stops using it[^]*Wrote the new membership/);
  assert.doesNotMatch(await recover('--yes'), /witness/);
  assert.deepEqual(readdirSync(second!, { recursive: true }), records);

  await victim.start();
  const waits = new RegExp(`waiting for ${survivor.address}.*continued without.*recover.*every write`);
  await statusShowing(cluster.addresses, 'the wait', ({ problems }) => problems.some(problem => waits.test(problem)));
  await survivor.start();
  await witnessIs(cluster.addresses, 'protected');
  assert.equal(await witness('off'), '0 the cluster has no witness\n');
});

test('a two-voter cluster grows to three voters and shrinks back to two with witness protection', async t => {
  const args = ['--witness', temporaryDirectory(t)];
  const cluster = await JoiningCluster.found(t, 2, { args: [...args, ...SHORT_ELECTION_ARGS] });
  await witnessIs(cluster.addresses, 'protected');
  const address = `127.0.0.1:${await freePort()}`;
  const third = new JoiningNode(t, address, ['--join', cluster.addresses.join(), ...SHORT_ELECTION_ARGS]);
  await third.start();
  const { members } = await witnessIs(cluster.addresses, 'majority');
  await third.stop();
  await cluster.admin.remove(members.find(member => member.address === address)!.id);
  await witnessIs(cluster.addresses, 'protected');
});

test('embedded nodes use a credentials callback, and report a bucket that ignores conditional writes', async t => {
  const s3 = await FakeS3.start(t);
  s3.overwrites = true;
  s3.intercept = ({ keyId }) => (keyId === 'WITNESS' ? undefined : s3Error(403, 'InvalidAccessKeyId'));
  const join = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const witness = { to: 's3://bucket/w', endpoint: s3.endpoint, keys: async () => ({ id: 'WITNESS', secret: 's' }) };
  const common = { join, witness, ...SHORT_ELECTIONS, http: { address: '127.0.0.1:0' }, stderrLevel: 'fatal' } as const;
  const nodes = await Promise.all(
    join.map(address => Node.start({ ...common, address, directory: temporaryDirectory(t) })),
  );
  try {
    await administer({ servers: join }).bootstrap();
    const refused = await statusShowing(join, 'the refusal', ({ problems }) =>
      /overwrites an object/.test(problems.join()),
    );
    assert.equal(refused.witness, undefined);
    s3.overwrites = false;
    await witnessIs(join, 'protected');
    const http = nodes[0]!.httpAddress!;
    assert.match((await ask(http, '/metrics')).text, /^dqlite_witness_state\{state="[a-z-]+"\} 1$/m);

    const change = (location: string): ReturnType<typeof ask> =>
      ask(http, '/cluster', { body: JSON.stringify({ witness: location }) });
    assert.match((await change('relative')).text, /invalid witness location/);
    assert.equal((await change('')).status, 200);
    await statusShowing(join, 'the ignored option', ({ warnings }) => /witness is turned off/.test(warnings.join()));
  } finally {
    for (const node of nodes) await node.close();
  }
});

test('rejects a witness directory that the two nodes do not share', async t => {
  const join = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const nodes: Node[] = [];
  try {
    for (const address of join) {
      const local = path.join(temporaryDirectory(t), 'share');
      mkdirSync(local);
      const host = { ...nodejsHost(), objectsAt: () => nodejsHost().objectsAt(local) };
      nodes.push(await Node.start({ address, join, host, directory: temporaryDirectory(t), stderrLevel: 'fatal' }));
    }
    const admin = administer({ servers: join });
    await admin.bootstrap();
    await statusShowing(join, 'a standby', ({ members }) => members[1]?.role === 'standby');
    await assert.rejects(admin.setWitness('/mnt/share'), { message: new RegExp(`${join[1]}: .*/mnt/share`) });
    assert.equal((await nodes[0]!.status()).witness, undefined);
  } finally {
    for (const node of nodes) await node.close();
  }
});

test('only administrators can configure the witness, and only members can exchange witness messages', async t => {
  const secret = createSecret();
  const cluster = await TestCluster.start(t, 1, { secret });
  await cluster.admin.enforcePermissions(true);
  const client = formatClientFile(parseSecretFile(secret, 'the secret'));
  const setWitness = administer({ servers: cluster.servers, secret: client }).setWitness(temporaryDirectory(t));
  await assert.rejects(setWitness, /admin/);
  const sync = (secret: string): Promise<string | undefined> =>
    sendWitnessSync(createClientHost(nodejsHost(), { secret }), cluster.servers[0]!, '{}');
  assert.equal(await sync(client), undefined);
  assert.match((await sync(secret))!, /invalid WITNESSSYNC request/);
});
