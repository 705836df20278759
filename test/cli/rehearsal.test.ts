/** Accidents to the files that `serve` and `run` need for a start. The cases run at the same time, because each waits for a rehearsal. */

import assert from 'node:assert/strict';
import { copyFileSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, test, type TestContext } from 'node:test';
import { createClientHost, createSecret, nodejsHost, readCredentialFile } from '../../src/base/host/index.ts';
import type { Protection } from '../../src/base/host/index.ts';
import { clusterStatus } from '../../src/client/cluster/index.ts';
import { Child } from '../support/child.ts';
import { fullTest } from '../support/gate.ts';
import { MAIN, ROOT } from '../support/paths.ts';
import { freePort } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary.ts';
import { until } from '../support/wait.ts';

const certificate = (name: string): string => path.join(ROOT, `test/fixtures/certificates/${name}.pem`);

/** A single node whose program is the link `main.js`, and whose working directory is `cwd`. */
class Installation {
  readonly #t: TestContext;
  readonly #root: string;
  #address = '';
  #host = nodejsHost();

  constructor(t: TestContext) {
    this.#t = t;
    this.#root = temporaryDirectory(t);
    mkdirSync(this.file('cwd'));
    symlinkSync(MAIN, this.file('main.js'));
  }

  file(name: string): string {
    return path.join(this.#root, name);
  }

  write(name: string, text: string): string {
    writeFileSync(this.file(name), text);
    return this.file(name);
  }

  async start(command: string, flags: readonly string[], protection?: Protection): Promise<Child> {
    this.#address = `127.0.0.1:${await freePort()}`;
    this.#host = createClientHost(nodejsHost(), protection);
    const args = [this.file('main.js'), command, '--address', this.#address, '--dir', this.file('data'), ...flags];
    const child = new Child(this.#t, process.execPath, args, { cwd: this.file('cwd') });
    await child.line(/^ready/);
    return child;
  }

  /** Waits until the findings of a kind are exactly those that the patterns describe. */
  async expect(kind: string, ...patterns: RegExp[]): Promise<void> {
    const matches = async (): Promise<boolean> => {
      const { findings, canWrite } = await clusterStatus(this.#host, [this.#address]);
      const messages = findings.filter(finding => finding.kind === kind).map(({ message }) => message);
      const isFound = (pattern: RegExp): boolean => messages.some(message => pattern.test(message));
      return canWrite && messages.length === patterns.length && patterns.every(isFound);
    };
    await until(matches, `the findings of kind ${kind} are [${patterns.join()}]`);
  }
}

describe('status reports what would prevent a start', { concurrency: true }, () => {
  test('emptied credential files until they are repaired, and a deleted program and working directory', async t => {
    const node = new Installation(t);
    const contents = { secret: createSecret(), tokens: 'a-token-of-sufficient-length', keys: 'test\ntest\n' };
    const writeAll = (): void => Object.entries(contents).forEach(([name, text]) => node.write(name, text));
    writeAll();
    const flags = ['--secret-file', node.file('secret')];
    flags.push('--http', '127.0.0.1:0', '--http-token-file', node.file('tokens'));
    flags.push('--witness', 's3://bucket/w', '--s3-keys-file', node.file('keys'));
    flags.push('--s3-endpoint', `http://127.0.0.1:${await freePort()}`);
    const child = await node.start('serve', flags, { secret: contents.secret });
    await node.expect('program-missing');
    for (const name of Object.keys(contents)) node.write(name, '');
    for (const name of ['main.js', 'cwd']) rmSync(node.file(name), { recursive: true });
    mkdirSync(node.file('data/tmp-backup'));
    await until(() => child.stderr.includes('the secret file has changed, but cannot be used'), 'a rehearsal');
    await node.expect(
      'cannot-start',
      /its secret file/,
      /contains no tokens/,
      /contains no S3 credentials/,
      /tmp-backup/,
    );
    await node.expect('program-missing', /main\.js cannot be read/, /working directory was deleted/);
    writeAll();
    rmSync(node.file('data/tmp-backup'), { recursive: true });
    await node.expect('cannot-start');
    assert.equal(child.stderr.split('the secret file has changed').length, 2, 'the error is logged once');
  });

  fullTest('a certificate that was renewed without its key, and a lock file that cannot be opened', async t => {
    const node = new Installation(t);
    const [cert, ca] = [readCredentialFile(certificate('node')), readCredentialFile(certificate('root'))];
    const flags = [
      '--tls-cert',
      node.write('cert', cert),
      '--tls-key',
      certificate('node'),
      '--tls-ca',
      certificate('root'),
    ];
    await node.start('serve', flags, { tls: { cert, key: cert, ca } });
    copyFileSync(certificate('client'), node.file('cert'));
    rmSync(node.file('data/dqlite-lock'));
    mkdirSync(node.file('data/dqlite-lock'));
    await node.expect('cannot-start', /does not match the certificate/, /dqlite-lock/);
  });

  fullTest('an expired or client-only HTTP certificate until it is replaced', async t => {
    const node = new Installation(t);
    const install = (name: string): string => node.write('cert', readCredentialFile(certificate(name)));
    const file = install('expired');
    await node.start('serve', ['--http', '127.0.0.1:0', '--http-cert', file, '--http-key', file]);
    await node.expect('certificate-unusable', /its HTTP certificate.*expired at 2021/);
    install('client');
    await node.expect('certificate-unusable', /serverAuth/);
    install('node');
    await node.expect('certificate-unusable');
  });

  fullTest("a supervised application's missing script and program, but not its replaced directory", async t => {
    const node = new Installation(t);
    const source = 'console.log("ready"); setInterval(() => {}, 1000);';
    symlinkSync(process.execPath, node.file('runtime'));
    await node.start('run', ['--', node.file('runtime'), node.write('app.js', source)]);
    for (const name of ['app.js', 'runtime', 'cwd']) rmSync(node.file(name), { recursive: true });
    mkdirSync(node.file('cwd'));
    await node.expect('application-cannot-start', /app\.js cannot be read/);
    node.write('app.js', source);
    await node.expect('application-cannot-start', /runtime was not found/);
    symlinkSync(process.execPath, node.file('runtime'));
    await node.expect('application-cannot-start');
    await node.expect('program-missing');
  });
});
