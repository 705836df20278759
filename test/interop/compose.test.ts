/** The Dockerfile and the Compose files of deploy/ under Docker, with a client that keeps writing. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';
import { pipeline } from 'node:stream';
import { test, type TestContext } from 'node:test';
import { createSecret } from '../../src/base/host/index.ts';
import { VERSION } from '../../src/base/lib/version.ts';
import { FakeS3 } from '../support/archive/fake-s3.ts';
import {
  buildImage,
  buildPackageImage,
  ComposeProject,
  docker,
  hasDocker,
  outputOf,
} from '../support/builds/docker.ts';
import { LAST_RELEASE, lastReleaseDirectory } from '../support/builds/last-release.ts';
import { ROOT } from '../support/paths.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DQLITE_SECRET = createSecret().trim();
const NODES = ['node1', 'node2', 'node3'];
const DIRECTORY = '/var/lib/dqlite-node';
const RECOVERY_DEADLINE_MS = 120_000;

type Images = Readonly<Record<'current' | 'previous' | 'app', string>>;

const succeeds = (work: Promise<unknown>): Promise<boolean> =>
  work.then(
    () => true,
    () => false,
  );

/** A container that keeps writing, and in which the operator's commands run. */
class Writer {
  readonly #project: ComposeProject;
  readonly #memberCount: number;

  constructor(project: ComposeProject, image: string, hosts: string[], protocol: 'dqlite' | 'http') {
    this.#project = project;
    this.#memberCount = hosts.length;
    const servers = hosts.map(host => `${host}:9001`);
    const targets = protocol === 'http' ? hosts.map(host => `http://${host}:8080`) : servers;
    const environment = { DQLITE_SECRET, DQLITE_SERVERS: servers.join() };
    project.override(['writer'], {
      image,
      command: ['node', 'writer.mjs', ...targets],
      environment,
      restart: 'always',
    });
  }

  cli(...args: string[]): Promise<string> {
    return this.#project.exec('writer', 'dqlite-node', ...args);
  }

  async acknowledgedKeys(): Promise<string[]> {
    return (await docker('logs', this.#project.containerOf('writer'))).match(/(?<=^stored ).*/gm) ?? [];
  }

  async awaitWrites(deadlineMs = RECOVERY_DEADLINE_MS): Promise<void> {
    const { length } = await this.acknowledgedKeys();
    const hasWritten = async () => (await this.acknowledgedKeys()).length >= length + 10;
    await this.#withLogs(until(hasWritten, 'writes succeed', deadlineMs));
  }

  /** Waits until writes succeed and the cluster is whole, and checks that no write is lost. */
  async awaitRecovery(keys?: readonly string[]): Promise<void> {
    await this.awaitWrites();
    const isWhole = async () =>
      (await this.cli('status').catch(() => '')).match(/ voter /g)?.length === this.#memberCount;
    await this.#withLogs(until(isWhole, 'the cluster is healthy', RECOVERY_DEADLINE_MS));
    keys ??= await this.acknowledgedKeys();
    const stored = await this.cli('sql', 'app.db', 'SELECT key FROM writes');
    const lost = keys.filter(key => !stored.includes(key));
    assert.deepEqual(lost, []);
  }

  async #withLogs(wait: Promise<void>): Promise<void> {
    await wait.catch(async (cause: Error) => {
      const status = await this.cli('status').catch((error: { stdout: string }) => error.stdout);
      throw new Error(`${cause.message}\n${status}\n${await this.#project.compose('logs', '--tail=20')}`, { cause });
    });
  }
}

function awaitHealthCheck(project: ComposeProject, service: string): Promise<void> {
  const isHealthy = async () => (await project.inspect(service, '{{.State.Health.Status}}')) === 'healthy';
  return until(isHealthy, `the health check of ${service} passes`);
}

async function removeContainers(project: ComposeProject, services: string[]): Promise<void> {
  await docker('rm', '--force', '--volumes', ...services.map(service => project.containerOf(service)));
}

async function loseVolumes(project: ComposeProject, services: string[]): Promise<void> {
  await removeContainers(project, services);
  await docker('volume', 'rm', ...services.map(service => `${project.name}_${service}`));
}

async function testNodes(t: TestContext, images: Images): Promise<void> {
  const project = new ComposeProject(t, 'compose.yaml', { DQLITE_SECRET });
  const writer = new Writer(project, images.app, NODES, 'dqlite');
  // The thread pool of an embedded node, which has room for only two lookups.
  project.override(NODES, { image: images.previous, environment: { UV_THREADPOOL_SIZE: '4' } });
  project.override(['dns'], { image: images.app, user: 'root', command: ['node', 'name-server.mjs'] });
  await project.up('dns');
  project.override([...NODES, 'writer'], { dns: [await project.addressOf('dns')] });
  await project.up();
  await until(() => succeeds(project.exec('node1', 'dqlite-node', 'bootstrap', '-s', 'node1:9001')), 'bootstrap');
  await writer.cli('sql', 'app.db', 'CREATE TABLE writes (key TEXT PRIMARY KEY)');
  await writer.awaitRecovery();

  await t.test('a rolling upgrade from the last release', async () => {
    project.override(NODES, { image: images.current });
    const commands = ['docker compose exec -T writer dqlite-node status', 'docker compose up -d $node'];
    await outputOf(path.join(ROOT, 'deploy/rolling-restart.sh'), [...commands, ...NODES], project.directory);
    await writer.awaitRecovery();
    const status = await writer.cli('status', '--json');
    assert.ok(status.includes(`"${VERSION}"`) && !status.includes(`"${LAST_RELEASE.version}"`), status);
    await awaitHealthCheck(project, 'node1');
  });

  await t.test('all nodes get new IP addresses', async () => {
    const before = await Promise.all(NODES.map(node => project.addressOf(node)));
    await removeContainers(project, NODES);
    project.override(['placeholder'], { image: images.app, command: ['sleep', 'infinity'], scale: NODES.length });
    await project.up('placeholder');
    await project.up(...NODES);
    for (const node of NODES) assert.ok(!before.includes(await project.addressOf(node)), node);
    await writer.awaitRecovery();
  });

  await t.test("the leader's volume is lost", async () => {
    const [leader] = /(?<=^leader +)node\d/m.exec(await writer.cli('status'))!;
    await loseVolumes(project, [leader]);
    await writer.awaitWrites();
    await project.up(leader);
    await writer.awaitRecovery();
  });

  await t.test("a node restarts while a stopped member's name gets no answer", async () => {
    await project.compose('pause', 'dns');
    await project.compose('kill', 'node2');
    // This proves that the name server is silent, and gives the nodes' lookups time to pile up.
    await assert.rejects(project.exec('node1', 'timeout', '20', 'getent', 'hosts', 'node2', 'node2', 'node2'), {
      code: 124,
    });
    await project.compose('restart', 'node3');
    await writer.awaitWrites(30_000);
    await project.compose('unpause', 'dns');
    assert.match(await project.compose('run', '--rm', 'node2', 'inspect', DIRECTORY), /node2:9001/);
    await project.up('node2');
    await writer.awaitRecovery();
  });

  await t.test('all data volumes are lost, and the client restarts once after the restore', async () => {
    const archived = await writer.acknowledgedKeys();
    await project.exec('node1', 'dqlite-node', 'verify', '-s', 'node1:9001');
    assert.equal(await project.inspect('writer', '{{.RestartCount}}'), '0');
    await loseVolumes(project, NODES);
    const restore = ['restore', '--from=/backup', `--dir=${DIRECTORY}`, '--address=node1:9001'];
    await project.compose('run', '--rm', 'node1', ...restore);
    await project.up(...NODES);
    await writer.awaitRecovery(archived);
    assert.equal(await project.inspect('writer', '{{.RestartCount}}'), '1');
  });
}

type Machine = readonly [project: ComposeProject, service: string];

/** Bootstraps supervisors, and kills the one that runs the application. */
async function testFailover(writer: Writer, machines: readonly Machine[]): Promise<void> {
  await until(() => succeeds(writer.cli('bootstrap')), 'bootstrap');
  await writer.awaitRecovery();
  const probe = "fetch('http://127.0.0.1:9002/active').then(({ ok }) => console.log(ok))";
  const answers = await Promise.all(machines.map(([project, service]) => project.exec(service, 'node', '-e', probe)));
  const [project, service] = machines[answers.indexOf('true')]!;
  await project.compose('kill', service);
  await writer.awaitWrites();
  await project.up(service);
  await writer.awaitRecovery();
  await awaitHealthCheck(project, service);
  const count = "require('better-sqlite3')('/data/app.db').prepare('SELECT count(*) FROM writes').pluck().get()";
  assert.ok(Number(await project.exec(service, 'dqlite-node', 'exec', '--', 'node', '-p', count)) >= 30);
}

async function testThreeMachines(t: TestContext, { app }: Images): Promise<void> {
  const services = ['app1', 'app2', 'app3'];
  const project = new ComposeProject(t, 'compose-run.yaml', { DQLITE_SECRET, APP_IMAGE: app });
  const writer = new Writer(project, app, services, 'http');
  await project.up();
  const machines = services.map((service): Machine => [project, service]);
  await testFailover(writer, machines);
}

/** Returns the path of a Unix socket that leads to a new S3 server. */
async function startS3(t: TestContext): Promise<string> {
  const port = Number(new URL((await FakeS3.start(t)).endpoint).port);
  const file = path.join(temporaryDirectory(t), 's3.sock');
  const relay = net.createServer(socket => pipeline(socket, net.connect(port, '127.0.0.1'), socket, () => {}));
  await once(relay.listen({ path: file, writableAll: true }), 'listening');
  t.after(() => void relay.close());
  return file;
}

/** Each machine is a container, whose network stands in for that of the host. */
async function testTwoMachines(t: TestContext, { app }: Images): Promise<void> {
  const hosts = ['host1', 'host2'];
  const site = new ComposeProject(t, undefined, {});
  site.override(hosts, { image: app, command: ['node', 's3-relay.mjs'], volumes: [`${await startS3(t)}:/s3.sock`] });
  await site.up();
  const addresses = await Promise.all(hosts.map(host => site.addressOf(host)));
  const machines = hosts.map((host, i): Machine => {
    const project = new ComposeProject(t, 'compose-two-machines.yaml', {
      DQLITE_SECRET,
      APP_IMAGE: app,
      MACHINE_1: addresses[0]!,
      MACHINE_2: addresses[1]!,
      THIS_MACHINE: addresses[i]!,
      BUCKET: 'bucket',
      AWS_ACCESS_KEY_ID: 'key',
      AWS_SECRET_ACCESS_KEY: 'secret',
      AWS_REGION: 'us-east-1',
      AWS_ENDPOINT_URL: 'http://127.0.0.1:9000',
    });
    project.override(['app'], { network_mode: `container:${site.containerOf(host)}` });
    return [project, 'app'];
  });
  const writer = new Writer(site, app, addresses, 'http');
  await Promise.all([site.up(), ...machines.map(([project]) => project.up())]);
  await testFailover(writer, machines);
}

test('the image and the Compose files', { skip: !hasDocker() && 'requires Docker with Compose' }, async t => {
  const current = await buildPackageImage(t, ROOT);
  const previous = await buildPackageImage(t, lastReleaseDirectory(), `--build-arg=VERSION=${LAST_RELEASE.version}`);
  const app = await buildImage(t, `--build-arg=BASE=${current}`, path.join(ROOT, 'test/fixtures/compose'));
  const images = { current, previous, app };
  await t.test("the number of cores follows a container's CPU limit", async () => {
    // Hide the limit from Node.js's own count.
    const script = `os.availableParallelism = () => 64;
      require('node:module').syncBuiltinESMExports();
      require('../node_modules/dqlite-node/dist/lib/base/host/index.js').nodejsHost().threads.cores`;
    assert.equal(await docker('run', '--rm', '--network=none', '--cpus=0.5', app, 'node', '-p', script), '1');
  });
  await t.test('compose.yaml', scope => testNodes(scope, images));
  await t.test('compose-run.yaml', scope => testThreeMachines(scope, images));
  await t.test('compose-two-machines.yaml', scope => testTwoMachines(scope, images));
});
