/** The permission commands of `dqlite-node cluster`: resolves client arguments and formats the grants. */

import { createHash, X509Certificate } from 'node:crypto';
import { statSync } from 'node:fs';
import type { Cluster, ClusterPermissions, Permission } from '../client/index.ts';
import { clientIdOfCertificate, readCredentialFile } from '../base/host/index.ts';
import { DqliteError } from '../base/lib/errors.ts';
import { parseValueLines, withoutQuotes } from '../base/lib/user-text.ts';
import type { TextTable } from './shell/cluster-admin.ts';

const PERMISSIONS: readonly string[] = ['read', 'write', 'owner', 'admin'] satisfies Permission[];
const CLIENT_ID_PATTERN = /^(?:(?:key|token):[0-9a-f]{64}|shared|everybody)$/;
const CERTIFICATE_PATTERN = /-----BEGIN CERTIFICATE-----[\s\S]+?-----END CERTIFICATE-----/;
const TOKEN_PATTERN = /^\S{16,}$/;

/** Validates a permission name. Throws DqliteError USAGE. */
export function parsePermission(name: string): Permission {
  if (!PERMISSIONS.includes(name))
    throw new DqliteError('USAGE', `invalid permission "${name}": expected one of ${PERMISSIONS.join(', ')}`);
  return name as Permission;
}

export interface NamedClient {
  readonly client: string;
  readonly name?: string | undefined;
}

/**
 * Resolves a client from its key or name, as `cluster permissions` prints them, or from a file with its key, certificate or
 * HTTP token. Rejects with DqliteError USAGE or CONFIGURATION.
 */
export async function resolveClient(word: string, cluster: Pick<Cluster, 'permissions'>): Promise<NamedClient> {
  if (CLIENT_ID_PATTERN.test(word)) return { client: word };
  const inFile = statSync(word, { throwIfNoEntry: false })?.isDirectory() === false ? readClientFile(word) : undefined;
  const { grants } = await cluster.permissions();
  const named = grants.filter(({ name }) => name === word).map(({ client }) => client);
  const [client, ...others] = new Set(inFile === undefined ? named : [inFile.client, ...named]);
  if (client === undefined) {
    throw new DqliteError('USAGE', `"${word}" is neither a known client nor a file`, {
      hint: 'pass a credentials or certificate file, a key or name from "cluster permissions", "shared" or "everybody"',
    });
  }
  if (others.length > 0) {
    throw new DqliteError('USAGE', `"${word}" matches several clients: ${[client, ...others].join(', ')}`, {
      hint: `pass the key of the intended client${inFile === undefined ? '' : `, or ./${word} for the file`}`,
    });
  }
  return inFile ?? { client };
}

/** Returns the client whose key, certificate or token is in the file. Throws DqliteError CONFIGURATION. */
function readClientFile(word: string): NamedClient {
  const text = readCredentialFile(word);
  // The client's certificate comes first, both in client files from `dqlite-node secret` and in certificate chains.
  const [block] = CERTIFICATE_PATTERN.exec(text) ?? [];
  if (block === undefined)
    return { client: `token:${createHash('sha256').update(parseSingleToken(text, word)).digest('hex')}` };
  const certificate = new X509Certificate(block);
  const { subject, issuer } = certificate;
  if (subject === 'CN=client' && issuer === subject) return { client: 'shared' };
  return { client: clientIdOfCertificate(block), name: /^CN=(.*)$/m.exec(subject)?.[1] };
}

/** Returns the only token in a file. Throws DqliteError CONFIGURATION. */
function parseSingleToken(text: string, file: string): string {
  const [token = '', ...others] = parseValueLines(text).map(line => withoutQuotes(line.text));
  if (token.startsWith('dqlite-secret-')) {
    throw new DqliteError('CONFIGURATION', `${file} is the cluster secret, which always gives full access`);
  }
  if (TOKEN_PATTERN.test(token) && others.length === 0) return token;
  const what =
    others.length > 0
      ? "several tokens: put the client's token in a separate file"
      : 'neither a certificate nor a token';
  throw new DqliteError('CONFIGURATION', `${file} contains ${what}`);
}

export function permissionsTable({ grants }: ClusterPermissions): TextTable {
  return {
    columns: ['client', 'name', 'database', 'right'],
    rows: grants.map(({ client, name = '', database = '(all)', right }) => [client, name, database, right]),
  };
}

export function enforcementText({ isOn, limited, grants }: ClusterPermissions): string {
  if (isOn) return 'Permissions are enforced. The cluster secret always gives full access.';
  if (limited === undefined)
    return 'Permissions are not enforced: all clients have full access. Run "cluster permissions on" to enforce them.';
  const names = new Map(grants.map(({ client, name }) => [client, name]));
  const list = limited.map(client => names.get(client) ?? client).join(', ');
  return `Permissions are enforced only for ${list}. All other clients have full access until you run "cluster permissions on".`;
}
