/** Decides from the options and the environment what `embed` runs. Incomplete settings are an error, and never select a default. */

import path from 'node:path';
import { absolutePath, type Protection } from '../../base/host/index.ts';
import { readEnvAddresses, readEnvOptional, withConfigErrors } from '../../base/lib/environment.ts';
import type { Environment } from '../../base/lib/environment.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import { checkServers } from '../../client/options.ts';
import { archiveOf, normalizeOptions, type NodeOptions } from '../options.ts';
import {
  httpTokenFileOf,
  memberIdentityOf,
  protectionOf,
  storesOf,
  type MemberIdentity,
} from '../startup/environment.ts';
import {
  ignoredVariableWarnings,
  otherServers,
  replicatedFiles,
  type UnusedVariables,
} from '../startup/ignored-variables.ts';
import { DEVELOPMENT_ADDRESS, DEVELOPMENT_DIRECTORY } from './development-record.ts';
import type { EmbedNodeOptions, EmbedOptions } from './options.ts';

const MEMBER_VARIABLES = { address: 'DQLITE_ADDRESS', join: 'DQLITE_JOIN', directory: 'DQLITE_DIRECTORY' } as const;

export type EmbedSettings = { readonly servers: readonly string[]; readonly protection: Protection } & (
  | { readonly mode: 'member' | 'development'; readonly node: NodeOptions; readonly httpTokenFile: string | undefined }
  | { readonly mode: 'client' }
);

function throwConfigurationError(message: string, hint: string): never {
  throw new DqliteError('CONFIGURATION', message, { hint, committed: false });
}

/** Throws DqliteError CONFIGURATION or USAGE. */
export function resolveEmbedSettings(
  { node = {}, client = {}, development = false }: EmbedOptions,
  env: Environment,
): EmbedSettings {
  return withConfigErrors(() => {
    const member = memberIdentityOf(node, env);
    if (Object.values(member).some(value => value !== undefined)) return memberSettings(node, member, env);
    const servers = client.servers ?? readEnvAddresses(env, 'DQLITE_SERVERS');
    if (servers !== undefined) {
      // The tutorial exports that variable for the commands, so a seed script would otherwise write to production.
      if (development && client.servers === undefined) {
        throwConfigurationError(
          `embed() has development: true, but DQLITE_SERVERS names the cluster at ${servers.join(', ')}`,
          'to use that cluster, pass development: false. To use the development node, unset DQLITE_SERVERS, DQLITE_SECRET, ' +
            'DQLITE_SECRET_FILE and DQLITE_ARCHIVE',
        );
      }
      const protection = protectionOf(client, {}) ?? protectionOf(node, env) ?? {};
      return { mode: 'client', servers: checkServers(servers, true), protection };
    }
    if (development) return developmentSettings(node, env);
    throwConfigurationError(
      'embed() has no cluster to use: neither DQLITE_ADDRESS nor DQLITE_SERVERS is set',
      'to embed a node, set DQLITE_ADDRESS, DQLITE_JOIN, DQLITE_DIRECTORY and DQLITE_SECRET_FILE. For separate servers, set ' +
        'DQLITE_SERVERS. On a development machine, pass development: true',
    );
  });
}

/** Returns a warning for each setting that has no effect, but that says where data lives or who may reach it. */
export function embedWarnings(settings: EmbedSettings, { development }: EmbedOptions, env: Environment): string[] {
  const noNode = settings.mode === 'client' && 'this process embeds no node, so configure the servers instead';
  const unused: UnusedVariables = {
    ...{ DQLITE_ARCHIVE: noNode, DQLITE_HTTP: noNode, DQLITE_HTTP_TOKEN_FILE: noNode },
    DQLITE_INSECURE: noNode || 'an embedded node needs a secret, except in development',
    ...otherServers(settings.servers, env),
    ...replicatedFiles(),
  };
  const warnings = ignoredVariableWarnings(unused, env);
  if (development === true && settings.mode !== 'development') {
    const cause = settings.mode === 'client' ? 'client.servers names' : 'this process is a member of the cluster at';
    warnings.push(`development: true is ignored, because ${cause} ${settings.servers.join(', ')}`);
  }
  return warnings;
}

function memberSettings(explicit: EmbedNodeOptions, member: MemberIdentity, env: Environment): EmbedSettings {
  const { address, directory, join } = member;
  if (address === undefined || directory === undefined || join === undefined) {
    const missing = Object.entries(MEMBER_VARIABLES).filter(([name]) => !member[name as keyof MemberIdentity]);
    throwConfigurationError(
      `an embedded node also needs ${missing.map(([name, variable]) => `${variable} (node.${name})`).join(' and ')}`,
      "set the node's address, the addresses of all members and the data directory. To use separate servers, set only DQLITE_SERVERS",
    );
  }
  checkAbsolute('DQLITE_DIRECTORY (node.directory)', directory);
  const protection =
    protectionOf(explicit, env) ??
    throwConfigurationError(
      'an embedded node needs a secret: set DQLITE_SECRET_FILE (node.secretFile)',
      'create the file once with "npx dqlite-node secret", outside the project, and copy it to every machine',
    );
  const [stores, http] = [storesOf(explicit, env), httpOf(explicit, env)];
  const node = normalizeOptions({ ...explicit, ...member, ...protection, ...stores, http } as NodeOptions);
  const archive = archiveOf(node)?.to;
  if (archive?.includes('://') === false) checkAbsolute('node.archive', archive);
  const servers = [...new Set([...node.join!, node.address])];
  return { mode: 'member', node, protection, servers, httpTokenFile: httpTokenFileOf(node, env) };
}

/** A relative path would lie inside the release, which the next deployment replaces. */
function checkAbsolute(name: string, directory: unknown): void {
  if (typeof directory !== 'string' || path.isAbsolute(directory)) return;
  throwConfigurationError(
    `${name} must be an absolute path, not "${directory}"`,
    'choose a directory outside the project and the release, such as /srv/app/data',
  );
}

function httpOf({ http }: EmbedNodeOptions, env: Environment): EmbedNodeOptions['http'] {
  if (http !== undefined && typeof http !== 'object') return http;
  const address = http?.address ?? readEnvOptional(env, 'DQLITE_HTTP');
  return address === undefined ? undefined : { ...http, address };
}

/** The options in the code also serve production, so those that would reach its cluster or its archive are left out. */
function developmentSettings(explicit: EmbedNodeOptions, env: Environment): EmbedSettings {
  const variable = ['DQLITE_SECRET', 'DQLITE_SECRET_FILE', 'DQLITE_ARCHIVE'].find(name => readEnvOptional(env, name));
  if (variable !== undefined) {
    throwConfigurationError(
      `${variable} is set, but neither DQLITE_ADDRESS nor DQLITE_SERVERS is`,
      `complete the settings of the cluster, or remove ${variable} to run a development node`,
    );
  }
  const node = normalizeOptions({
    ...explicit,
    ...{ secret: undefined, secretFile: undefined, tls: undefined, plainTextUntil: undefined },
    ...{ archive: undefined, witness: undefined, bind: undefined },
    address: DEVELOPMENT_ADDRESS,
    directory: absolutePath(DEVELOPMENT_DIRECTORY),
    http: httpOf(explicit, env),
  } as NodeOptions);
  return {
    mode: 'development',
    node,
    protection: {},
    servers: [node.address],
    httpTokenFile: httpTokenFileOf(node, env),
  };
}
