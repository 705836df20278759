/** A cluster whose nodes are embedded in application instances, which reach each other through a relay. */

import { administer } from '../../src/client/index.ts';
import { freePort } from '../../test/support/ports.ts';
import { untilVoters, type Route } from './cluster.ts';
import { eventually, newFolder } from './servers.ts';

const INSTANCES = 3;

export interface EmbeddedNode {
  readonly id: number;
  readonly address: string;
  readonly bind: string;
  readonly directory: string;
  readonly join: string[];
}

interface EmbeddedCluster<Instance> {
  readonly instances: readonly Instance[];
  readonly servers: string[];
  /** Throws unless the first instance's node leads. */
  checkLeader(): Promise<void>;
}

/** `start` starts the process of an instance. */
export async function startEmbeddedCluster<Instance>(
  directory: string,
  route: Route,
  start: (position: number, node: EmbeddedNode) => Instance,
): Promise<EmbeddedCluster<Instance>> {
  const instances: Instance[] = [];
  const servers: string[] = [];
  for (let position = 0; position < INSTANCES; position++) {
    const [id, port] = [position + 1, await freePort()];
    const address = `127.0.0.1:${await route(port, position > 0)}`;
    const location = { address, bind: `127.0.0.1:${port}`, directory: newFolder(directory, String(id)) };
    instances.push(start(position, { id, ...location, join: servers.slice(0, 1) }));
    servers.push(address);
    await eventually(() => administer({ servers: [address] }).leader());
  }
  await untilVoters(servers[0]!, INSTANCES);
  const checkLeader = async (): Promise<void> => {
    const { id } = await administer({ servers }).leader();
    if (id !== 1n) throw new Error(`the leadership has moved to node ${id}, which changes where the callers sit`);
  };
  return { instances, servers, checkLeader };
}
