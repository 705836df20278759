/** Client permissions, as `Cluster` reports and changes them. */

import { DqliteError } from '../../base/lib/errors.ts';

/**
 * A permission level. `read` allows reading a database. `write` also allows changing rows. `owner` also allows changing
 * the schema, and creating and deleting the database. `admin` gives full access to all databases, membership and
 * permissions.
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
  /** Whether permissions are enforced. If not, every client has full access. */
  readonly isOn: boolean;
  readonly grants: readonly Grant[];
}

/** Parses the response to RIGHTS. Throws DqliteError PROTOCOL. */
export function readRights(json: string): ClusterPermissions {
  try {
    const { isOn, grants } = JSON.parse(json) as ClusterPermissions;
    return {
      isOn,
      grants: grants.map(({ client, name, database, right }) => ({
        ...{ client, right },
        ...(name === '' ? {} : { name }),
        ...(database === '' ? {} : { database }),
      })),
    };
  } catch (error) {
    throw new DqliteError('PROTOCOL', 'the server sent an invalid list of permissions', { cause: error });
  }
}

/** Parses the frozen databases in the response to RIGHTS. Undefined for an older server. Throws DqliteError PROTOCOL. */
export function readFrozen(json: string): string[] | undefined {
  try {
    return (JSON.parse(json) as { frozen?: string[] }).frozen;
  } catch (error) {
    throw new DqliteError('PROTOCOL', 'the server sent an invalid list of frozen databases', { cause: error });
  }
}
