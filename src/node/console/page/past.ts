/** Sends requests for past states of a database. The node restores the database from the archive to answer them. */

import { zonedTime } from './moments.ts';
import { IncompleteResponse, ResponseError, streamLines } from './node.ts';
import { number } from './words.ts';

const ISO_TIMES = /\d{4}-\d\d-\d\dT[\d:.]+Z/g;

interface PastLine<Result> {
  readonly result?: Result;
  readonly restored?: number;
  readonly of?: number;
}

/** Runs a request on the archive, and calls `progress` with status messages. Rejects with ResponseError. */
export async function requestHistory<Result>(
  database: string,
  request: object,
  progress: (text: string) => void = () => {},
  signal?: AbortSignal,
): Promise<Result> {
  try {
    for await (const batch of streamLines<PastLine<Result>>(`${encodeURIComponent(database)}/past`, request, signal)) {
      const { result, restored, of } = batch.at(-1)!;
      if (result !== undefined) return result;
      progress(`Reading the archive: entry ${number(restored!)} of ${number(of!)}`);
    }
  } catch (error) {
    // Convert the node's UTC times to local time.
    if (error instanceof ResponseError) error.message = error.message.replaceAll(ISO_TIMES, time => zonedTime(time));
    throw error;
  }
  throw new IncompleteResponse();
}
