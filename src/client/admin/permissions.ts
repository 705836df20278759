/** Client permissions, as `Cluster` reports and changes them. */

import { DqliteError } from '../../base/lib/errors.ts';

/**
 * A permission level. `read` allows reading a database. `write` also allows changing rows. `owner` also allows changing
 * the schema, and creating and deleting the database. `admin` gives full access to all databases, membership and permissions.
 */
export type Permission = 'read' | 'write' | 'owner' | 'admin';

export interface Grant {
  /**
   * The client's identity, which is one of:
   * - `key:` plus the SHA-256 of its public key, as shown in the file from `dqlite-node secret --client --name`
   * - `token:` plus the SHA-256 of an HTTP token
   * - `shared`, for all clients that use the shared key
   * - `everybody`
   */
  readonly client: string;
  /** A display name for the client. If omitted, the existing name is kept. */
  readonly name?: string | undefined;
  /** Undefined means all databases. `admin` always applies to all databases. */
  readonly database?: string | undefined;
  readonly right: Permission;
}

export interface ClusterPermissions {
  /** Whether permissions are enforced for all clients. If not, every client that is not `limited` has full access. */
  readonly isOn: boolean;
  /** The clients that a grant has limited although `isOn` is false. Omitted if there are none. */
  readonly limited?: readonly string[];
  readonly grants: readonly Grant[];
}

/** Parses the response to RIGHTS. Throws DqliteError PROTOCOL. */
export function parsePermissions(json: string): ClusterPermissions {
  return parseJsonReply(json, 'permissions', ({ isOn, limited = [], grants }: ClusterPermissions) => ({
    isOn,
    ...(isOn || limited.length === 0 ? {} : { limited }),
    grants: grants.map(({ client, name, database, right }) => ({
      client,
      right,
      ...(name === '' ? {} : { name }),
      ...(database === '' ? {} : { database }),
    })),
  }));
}

/** Parses the frozen databases in the response to RIGHTS. Throws DqliteError PROTOCOL. */
export function parseFrozenDatabases(json: string): string[] {
  return parseJsonReply(json, 'frozen databases', ({ frozen }: { frozen: string[] }) => frozen);
}

/** Parses `json` and converts the result. Throws DqliteError PROTOCOL, which names `what`, if either step fails. */
export function parseJsonReply<Json, T>(json: string, what: string, convert: (parsed: Json) => T): T {
  try {
    return convert(JSON.parse(json) as Json);
  } catch (cause) {
    throw new DqliteError('PROTOCOL', `the server sent an invalid list of ${what}`, { cause });
  }
}
