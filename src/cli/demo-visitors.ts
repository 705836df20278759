/** Background reads and writes, so that the console has something to show. */

import { DqliteError, type Client } from '../client/index.ts';

const PAUSE_MS = 100;

/** Writes and reads in a loop until the client is closed. */
export async function simulateVisitors(client: Client): Promise<void> {
  const insert = 'INSERT INTO visit (planet, at) SELECT id, datetime() FROM planet ORDER BY random() LIMIT 1';
  const popular = 'SELECT name, count(*) AS visits FROM visit JOIN planet ON planet.id = visit.planet GROUP BY name';
  for (;;) {
    try {
      await client.exec(insert);
      await client.query(popular);
    } catch (error) {
      // Stop once the client is closed. Ignore other errors, which are expected while the cluster has no leader.
      if (error instanceof DqliteError && error.code === 'CLOSED') return;
    }
    await new Promise(resolve => setTimeout(resolve, PAUSE_MS));
  }
}
