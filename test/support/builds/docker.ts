/** Docker images of this package, and Compose projects from the files in deploy/. They are removed when their scope ends. */

import assert from 'node:assert/strict';
import { execFile, spawnSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { cpSync, existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { ROOT } from '../paths.ts';
import { temporaryDirectory, type Scope } from '../temporary.ts';

const COMMAND_DEADLINE_MS = 300_000;

export const hasDocker = (): boolean => spawnSync('docker', ['compose', 'ls']).status === 0;
const uniqueName = (): string => `dqlite-test-${randomUUID().slice(0, 8)}`;

/** Rejects if the program fails. */
export async function outputOf(program: string, args: readonly string[], cwd?: string): Promise<string> {
  // Compose would prefer a developer's variables to those of the .env file.
  const variables = Object.entries(process.env).filter(([name]) => !/^(?:DQLITE|AWS|COMPOSE)_/.test(name));
  const options = { cwd, env: Object.fromEntries(variables), timeout: COMMAND_DEADLINE_MS, maxBuffer: Infinity };
  const running = promisify(execFile)(program, args, options);
  running.child.stdin!.end();
  return (await running).stdout.trim();
}

export const docker = (...args: string[]): Promise<string> => outputOf('docker', args);

export async function buildImage(scope: Scope, ...args: string[]): Promise<string> {
  const tag = uniqueName();
  await docker('build', '--tag', tag, ...args);
  scope.after(async () => void (await docker('rmi', tag)));
  return tag;
}

/** Builds deploy/Dockerfile with the compiled package in `folder`. */
export async function buildPackageImage(scope: Scope, folder: string, ...args: string[]): Promise<string> {
  // In a checkout, `npm pack` would rebuild the running tests.
  const context = temporaryDirectory(scope);
  for (const part of ['package.json', '.dockerignore', 'dist/src', 'dist/lib', 'dist/require']) {
    const source = path.join(folder, part);
    if (existsSync(source)) cpSync(source, path.join(context, part), { recursive: true });
  }
  await outputOf('npm', ['pack', '--ignore-scripts'], context);
  return buildImage(scope, '--file', path.join(ROOT, 'deploy/Dockerfile'), ...args, context);
}

export class ComposeProject {
  readonly name: string = uniqueName();
  readonly directory: string;
  readonly #services: Record<string, object> = {};

  /** Without a file, the project has only the services of `override`. Its network has no route out. */
  constructor(scope: Scope, file: string | undefined, variables: Readonly<Record<string, string>>) {
    scope.after(async () => void (await this.compose('down', '--volumes', '--remove-orphans', '--timeout=0')));
    this.directory = temporaryDirectory(scope);
    if (file === undefined) this.#write('compose.yaml', 'services: {}');
    else cpSync(path.join(ROOT, 'deploy', file), path.join(this.directory, 'compose.yaml'));
    const entries = Object.entries({ ...variables, COMPOSE_PROJECT_NAME: this.name });
    this.#write('.env', entries.map(entry => entry.join('=')).join('\n'));
  }

  /** Adds services, or changes some of their settings. */
  override(services: readonly string[], settings: object): void {
    for (const name of services) this.#services[name] = { ...this.#services[name], ...settings };
    const networks = { default: { internal: true } };
    this.#write('compose.override.yaml', JSON.stringify({ services: this.#services, networks }));
  }

  compose(...args: string[]): Promise<string> {
    return outputOf('docker', ['compose', ...args], this.directory);
  }

  async up(...services: string[]): Promise<void> {
    await this.compose('up', '--detach', ...services);
  }

  exec(service: string, ...command: string[]): Promise<string> {
    return docker('exec', this.containerOf(service), ...command);
  }

  containerOf(service: string): string {
    return `${this.name}-${service}-1`;
  }

  inspect(service: string, template: string): Promise<string> {
    return docker('inspect', '--format', template, this.containerOf(service));
  }

  async addressOf(service: string): Promise<string> {
    const address = await this.inspect(service, '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}');
    assert.match(address, /^[\d.]+$/, `the IP address of ${service}`);
    return address;
  }

  #write(name: string, text: string): void {
    writeFileSync(path.join(this.directory, name), text);
  }
}
