/** The service in examples/fastify: three instances, one HTTPS port for each, and a rolling restart under load. */

import assert from 'node:assert/strict';
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import { test } from 'node:test';
import { Child } from '../support/child.ts';
import { withoutRestartWarnings } from '../support/cluster/warnings.ts';
import { CLIENTS } from '../support/builds/packages.ts';
import { ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory, type Scope } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const DEADLINE_MS = 120_000;
const WORKERS = 4;

const pem = (name: string): string => readFileSync(path.join(ROOT, `test/fixtures/certificates/${name}.pem`), 'utf8');
const ca = pem('root');

interface Answer {
  readonly status: number;
  readonly json: unknown;
}

/** Users have no certificate. */
function ask(address: string, method: string, to: string, body?: object): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const headers = body === undefined ? {} : { 'content-type': 'application/json' };
    const request = https.request(`https://${address}${to}`, { method, headers, ca, agent: false }, response => {
      let text = '';
      response.setEncoding('utf8').on('data', (part: string) => (text += part));
      response.on('end', () => {
        resolve({ status: response.statusCode!, json: text === '' ? undefined : (JSON.parse(text) as unknown) });
      });
    });
    request.on('error', reject).end(body === undefined ? undefined : JSON.stringify(body));
  });
}

class Instance {
  readonly address: string;
  isBalanced = true;
  child: Child | undefined = undefined;
  readonly #start: () => Child;

  constructor(scope: Scope, program: string, address: string, cluster: string) {
    const cwd = temporaryDirectory(scope);
    for (const name of ['node.crt', 'node.key']) writeFileSync(path.join(cwd, name), pem('node'));
    writeFileSync(path.join(cwd, 'ca.crt'), ca);
    const env = { ...process.env, ADDRESS: address, CLUSTER: cluster };
    this.address = address;
    this.#start = () => new Child(scope, process.execPath, [program], { cwd, env });
  }

  async start(): Promise<void> {
    this.child = this.#start();
    const isReady = async (): Promise<boolean> => {
      const answer = await ask(this.address, 'GET', '/health').catch(() => undefined);
      return answer?.status === 200;
    };
    await until(isReady, `${this.address} is ready`, DEADLINE_MS);
  }

  async stop(): Promise<void> {
    this.child!.signal('SIGTERM');
    const end = await this.child!.end(DEADLINE_MS);
    assert.deepEqual([end, withoutRestartWarnings(this.child!.stderr)], [{ code: 0, signal: null }, '']);
  }
}

test('the Fastify service restarts without user-visible errors or data loss', async t => {
  const project = temporaryDirectory(t);
  const modules = path.join(project, 'node_modules');
  mkdirSync(modules);
  symlinkSync(ROOT, path.join(modules, 'dqlite-node'));
  symlinkSync(path.join(CLIENTS, 'node_modules/fastify'), path.join(modules, 'fastify'));
  const program = path.join(project, 'service.mjs');
  cpSync(path.join(ROOT, 'examples/fastify'), project, { recursive: true });

  const addresses = [await freePort(), await freePort(), await freePort()].map(port => `127.0.0.1:${port}`);
  const instances = addresses.map(address => new Instance(t, program, address, addresses.join()));
  await Promise.all(instances.map(instance => instance.start()));

  const texts: string[] = [];
  const errors: string[] = [];
  let isOver = false;
  t.after(() => (isOver = true));
  const work = async (worker: number): Promise<void> => {
    for (let i = 0; !isOver; i++) {
      const balanced = instances.filter(({ isBalanced }) => isBalanced);
      const { address } = balanced[i % balanced.length]!;
      const text = `${worker}-${i}`;
      try {
        const { status, json } = await ask(address, 'POST', '/notes', { text });
        assert.equal(status, 201, JSON.stringify(json));
        texts.push(text);
      } catch (error) {
        errors.push(`${address}: ${String(error)}`);
      }
    }
  };
  const working = Promise.all(Array.from({ length: WORKERS }, (_, worker) => work(worker)));
  const more = async (): Promise<void> => {
    const wanted = texts.length + 10 * WORKERS;
    await until(() => texts.length >= wanted || errors.length > 0, 'more notes', DEADLINE_MS);
  };
  for (const instance of instances) {
    const isHealthy = async (): Promise<boolean> => {
      const { json } = await ask(instance.address, 'GET', '/cluster');
      return (json as { isHealthy: boolean }).isHealthy;
    };
    await until(isHealthy, 'a healthy cluster', DEADLINE_MS);
    await more();
    instance.isBalanced = false;
    await instance.stop();
    await more();
    await instance.start();
    instance.isBalanced = true;
  }
  await more();
  isOver = true;
  await working;
  assert.deepEqual(errors, []);
  const { json } = await ask(addresses[0]!, 'GET', '/notes');
  const found = (json as { text: string }[]).map(({ text }) => text);
  assert.deepEqual(found.toSorted(), texts.toSorted());
});
