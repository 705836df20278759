/** The application of test/interop/recovery. Reads one `Order` per line of JSON, and prints its outcome. */

import { existsSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { setTimeout } from 'node:timers/promises';

const POLL_MS = 20;
const sleepCell = new Int32Array(new SharedArrayBuffer(4));
/** What one of the functions in libraries.mjs has returned. */
let library;

async function runSteps(id, steps, insert) {
  for (const step of steps) {
    if (step.kind === 'throw') throw new Error('declined');
    if (step.kind === 'insert') await insert(step.text);
    else for (console.log(`paused ${id}`); !existsSync(step.untilFile);) await setTimeout(POLL_MS);
  }
}

function runStepsBlocking(id, steps, insert) {
  for (const step of steps) {
    if (step.kind === 'throw') throw new Error('declined');
    if (step.kind === 'insert') insert(step.text);
    else for (console.log(`paused ${id}`); !existsSync(step.untilFile);) Atomics.wait(sleepCell, 0, 0, POLL_MS);
  }
}

async function execute(id, order) {
  switch (order.kind) {
    case 'open':
      library = (await import(order.module)).default;
      return;
    case 'read':
      return library.read();
    case 'write':
      return library.write(order.texts);
    case 'transaction':
      return library.transaction(insert => (library.isBlocking ? runStepsBlocking : runSteps)(id, order.steps, insert));
    case 'close':
      return library.close();
  }
}

async function respond(line) {
  const { id, order } = JSON.parse(line);
  const error = await execute(id, order).then(
    () => undefined,
    error => `${error.message} ${error.cause?.message ?? ''}`.trim(),
  );
  console.log(`outcome ${id} ${JSON.stringify({ error })}`);
}

createInterface({ input: process.stdin })
  .on('line', line => void respond(line))
  .on('close', () => process.exit());
