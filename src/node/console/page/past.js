/** Sends historical queries. The node restores the databases from the archive before it runs them. */

import { zonedClock } from './moments.js';
import { lines } from './node.js';
import { number } from './words.js';

const TIMES = /\d{4}-\d\d-\d\dT[\d:.]+Z/g;

/** Runs a historical request, and calls `progress` with status messages. Rejects with ResponseError. */
export async function askPast(database, question, progress = () => {}, signal) {
  try {
    for await (const batch of lines(`${encodeURIComponent(database)}/past`, question, signal)) {
      const { result, restored, of } = batch.at(-1);
      if (result !== undefined) return result;
      progress(`Reading the archive: entry ${number(restored)} of ${number(of)}`);
    }
  } catch (error) {
    // Convert the node's UTC times to local time.
    error.message = error.message.replaceAll(TIMES, time => zonedClock(time));
    throw error;
  }
  throw new Error('the response from the node was incomplete');
}
