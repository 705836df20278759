/** A witness with other software: real S3 servers, members that do not support it, and the console in Chromium. */

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { nodejsHost } from '../../src/base/host/index.ts';
import { FakeS3 } from '../support/archive/fake-s3.ts';
import { checkCreate } from '../support/archive/object-store.ts';
import { BUCKET, startGarage, startSeaweedFs, type S3Server } from '../support/archive/s3-servers.ts';
import { Child } from '../support/child.ts';
import { TestCluster, type MemberOptions } from '../support/cluster/cluster.ts';
import { compileCNode } from '../support/cluster/peers.ts';
import { statusShowing, witnessIs } from '../support/cluster/witness.ts';
import { Page } from '../support/http/browser.ts';
import { choose, fits, HTTP, options } from '../support/http/console.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';

const LOCATION = `s3://${BUCKET}/witness`;

/** The nodes have no witness option, so they reach the witness with the settings of their archive. */
const withArchive = (server: S3Server): MemberOptions => ({ archive: { ...server, to: `s3://${BUCKET}` } });

test('SeaweedFS picks one winner in each write race, and can store a witness inside an archive', async t => {
  const server = await startSeaweedFs(t);
  await checkCreate(await nodejsHost().objectsAt({ ...server, url: `s3://${BUCKET}/races` }), 20);
  const cluster = await TestCluster.start(t, 2, withArchive(server));
  await cluster.admin.setWitness(LOCATION);
  await witnessIs(cluster.servers, 'protected');
  for (const member of cluster.members) await member.stop();
});

test('Garage is rejected as a witness because it ignores If-None-Match', async t => {
  const cluster = await TestCluster.start(t, 2, withArchive(await startGarage(t)));
  await assert.rejects(cluster.admin.setWitness(LOCATION), /overwrites an object that must be created only once/);
  for (const member of cluster.members) await member.stop();
});

test('a member with C dqlite prevents enabling a witness, and gets no vote from a witness', async t => {
  const cluster = await TestCluster.start(t, 1, { roles: {} });
  const { admin } = cluster;
  const address = `127.0.0.1:${await freePort()}`;
  const program = await compileCNode(t, temporaryDirectory(t));
  await new Child(t, program, [temporaryDirectory(t), '2', address, '1000']).line(/./);
  const location = temporaryDirectory(t);
  await admin.setWitness(location);
  await admin.add({ id: 2n, address, role: 'standby' });
  const unsupported = new RegExp(`${address} does not support a witness`);
  const { witness, members } = await statusShowing(cluster.servers, 'why', ({ problems }) =>
    unsupported.test(problems.join()),
  );
  assert.deepEqual([witness?.state, members[1]!.role], ['oneCopy', 'standby']);
  await assert.rejects(admin.setWitness(path.join(location, 'other')), unsupported);
});

test('the console adds a witness, and shows its states', options, async t => {
  const { endpoint } = await FakeS3.start(t);
  const cluster = await TestCluster.start(t, 2, {
    ...HTTP,
    ...withArchive({ endpoint, keys: { id: 'id', secret: 'secret' } }),
  });
  const page = await Page.open(t);
  await page.visit(`http://${cluster.members[0]!.node.httpAddress}/`);
  await page.shows(/Add a witness/);
  // The sections above it are still loading, so the button may not keep the focus.
  await page.evaluate(`[...document.querySelectorAll('dl.facts button')].at(-1).click()`);
  await page.shows(/It stores no data/);
  await page.evaluate('document.querySelector("[name=location]").focus()');
  await page.type(LOCATION);
  await fits(page, 'witness-question');
  await choose(page, 'Save');
  await page.shows(/Protected: either node continues/);
  await fits(page, 'witness-protected');
  await cluster.members[1]!.stop();
  await page.shows(/Accepting writes\s+One copy: new commits/);
  await fits(page, 'witness-one-copy');
  assert.deepEqual(page.complaints, []);
  await cluster.members[0]!.stop();
});
