/** Real S3 servers, and a reverse proxy, on the loopback interface. `.ci/run` installs them. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import type { S3Keys } from '../../../src/base/host/index.ts';
import { Child, run } from '../child.ts';
import { freePort } from '../ports.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';
import { until } from '../wait.ts';

export interface S3Server {
  readonly endpoint: string;
  readonly keys: S3Keys;
}

export const BUCKET = 'archives';
/** Garage takes the bucket from a Host header in this domain. The name is never resolved. */
export const GARAGE_DOMAIN = 's3.test';
const READY_MS = 60_000;

/** An S3 server rejects an anonymous request with 403. */
async function ready(child: Child, endpoint: string): Promise<void> {
  const answers = (): Promise<boolean> =>
    fetch(`${endpoint}/${BUCKET}`).then(
      ({ status }) => status === 403,
      () => false,
    );
  await until(async () => child.hasExited || (await answers()), child.command, READY_MS);
  assert.equal(child.hasExited, false, child.stderr);
}

/** It creates a bucket at the first write. */
export async function startSeaweedFs(scope: Scope): Promise<S3Server> {
  const folder = temporaryDirectory(scope);
  const keys = { id: 'test-key', secret: 'test-secret' };
  const config = path.join(folder, 's3.json');
  const credentials = [{ accessKey: keys.id, secretKey: keys.secret }];
  writeFileSync(config, JSON.stringify({ identities: [{ name: 'test', credentials, actions: ['Admin'] }] }));
  const port = await freePort();
  const options = [`-dir=${folder}`, '-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-filer', '-master.telemetry=false'];
  options.push('-s3', `-s3.config=${config}`, '-s3.port.iceberg=0', '-volume.max=100', '-master.volumeSizeLimitMB=64');
  for (const name of ['master', 'volume', 'filer', 's3']) {
    options.push(`-${name}.port=${name === 's3' ? port : await freePort()}`, `-${name}.port.grpc=${await freePort()}`);
  }
  const endpoint = `http://127.0.0.1:${port}`;
  await ready(new Child(scope, 'weed', ['server', ...options]), endpoint);
  return { endpoint, keys };
}

export async function startGarage(scope: Scope): Promise<S3Server> {
  const folder = temporaryDirectory(scope);
  const hex = (size: number): string => randomBytes(size).toString('hex');
  const [rpc, api] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  const config = path.join(folder, 'garage.toml');
  const settings = [
    ...[`metadata_dir = "${folder}/meta"`, `data_dir = "${folder}/data"`, 'replication_factor = 1'],
    ...[`rpc_bind_addr = "${rpc}"`, `rpc_public_addr = "${rpc}"`, `rpc_secret = "${hex(32)}"`],
    ...['[s3_api]', 's3_region = "us-east-1"', `api_bind_addr = "${api}"`, `root_domain = ".${GARAGE_DOMAIN}"`],
  ];
  writeFileSync(config, settings.join('\n'));
  const endpoint = `http://${api}`;
  await ready(new Child(scope, 'garage', ['-c', config, 'server']), endpoint);
  const garage = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await run(scope, 'garage', ['-c', config, ...args]);
    assert.equal(code, 0, stderr);
    return stdout;
  };
  const keys = { id: `GK${hex(12)}`, secret: hex(32) };
  await garage(
    'layout',
    'assign',
    '--zone',
    'test',
    '--capacity',
    '1G',
    (await garage('node', 'id', '-q')).slice(0, 16),
  );
  await garage('layout', 'apply', '--version', '1');
  await garage('bucket', 'create', BUCKET);
  await garage('key', 'import', '--yes', keys.id, keys.secret);
  await garage('bucket', 'allow', '--read', '--write', BUCKET, '--key', keys.id);
  return { endpoint, keys };
}

export async function behindTraefik(scope: Scope, server: S3Server): Promise<S3Server> {
  const config = path.join(temporaryDirectory(scope), 'routes.yaml');
  const routers = { s3: { rule: 'PathPrefix(`/`)', service: 's3' } };
  const services = { s3: { loadBalancer: { servers: [{ url: server.endpoint }] } } };
  writeFileSync(config, JSON.stringify({ http: { routers, services } }));
  const address = `127.0.0.1:${await freePort()}`;
  const offline = ['--global.checknewversion=false', '--global.sendanonymoususage=false'];
  const child = new Child(scope, 'traefik', [
    ...offline,
    `--entrypoints.web.address=${address}`,
    `--providers.file.filename=${config}`,
  ]);
  await ready(child, `http://${address}`);
  return { ...server, endpoint: `http://${address}` };
}
