/** Sends requests for past states of a database. The node restores the database from the archive to answer them. */

import { zonedTime } from './moments.js';
import { streamLines } from './node.js';
import { number } from './words.js';

const ISO_TIMES = /\d{4}-\d\d-\d\dT[\d:.]+Z/g;

/** Runs a request on the archive, and calls `progress` with status messages. Rejects with ResponseError. */
export async function requestHistory(database, request, progress = () => {}, signal) {
  try {
    for await (const batch of streamLines(`${encodeURIComponent(database)}/past`, request, signal)) {
      const { result, restored, of } = batch.at(-1);
      if (result !== undefined) return result;
      progress(`Reading the archive: entry ${number(restored)} of ${number(of)}`);
    }
  } catch (error) {
    // Convert the node's UTC times to local time.
    error.message = error.message.replaceAll(ISO_TIMES, time => zonedTime(time));
    throw error;
  }
  throw new Error('the response from the node was incomplete');
}
