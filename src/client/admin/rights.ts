/** What each client of a cluster may do, as `Cluster` shows and changes it. */

import { DqliteError } from '../../lib/errors.ts';

/**
 * `read`: read a database. `write`: also change its rows. `owner`: also change its schema, create and delete it. `admin`:
 * everything with all databases, and change the cluster and the rights.
 */
export type Right = 'read' | 'write' | 'owner' | 'admin';

export interface Grant {
  /**
   * `key:` and the SHA-256 of the client's public key (the file that `dqlite-node secret --client --name` makes states
   * it), `token:` and the SHA-256 of a token for HTTP, `shared` for all clients with the shared key, or `everybody`.
   */
  readonly client: string;
  /** What you call the client. A grant without it keeps the name that the client has. */
  readonly name?: string | undefined;
  /** Undefined: all databases. The right `admin` always is for all. */
  readonly database?: string | undefined;
  readonly right: Right;
}

export interface ClusterRights {
  /** Whether clients may only do what is granted. Otherwise every client may do everything. */
  readonly isOn: boolean;
  readonly grants: readonly Grant[];
}

/** Reads a server's answer to RIGHTS. Throws DqliteError PROTOCOL. */
export function readRights(json: string): ClusterRights {
  try {
    const { isOn, grants } = JSON.parse(json) as ClusterRights;
    return {
      isOn,
      grants: grants.map(({ client, name, database, right }) => ({
        ...{ client, right },
        ...(name === '' ? {} : { name }),
        ...(database === '' ? {} : { database }),
      })),
    };
  } catch (error) {
    throw new DqliteError('PROTOCOL', 'the rights that the server has sent cannot be read', { cause: error });
  }
}
