/** The `node:test` reporter of each test process. */

import path from 'node:path';
import type { TestEvent as NodeEvent } from 'node:test/reporters';
import { inspect } from 'node:util';
import { formatEvent, type TestEvent } from './events.ts';

function translate({ type, data }: NodeEvent): TestEvent | undefined {
  if (type === 'test:dequeue') return { type: 'start', name: data.name };
  if (type === 'test:complete') return { type: 'end', name: data.name };
  if (type === 'test:diagnostic') return { type: 'diagnostic', name: data.message };
  if (type === 'test:fail') {
    const { error } = data.details;
    if ('failureType' in error && error.failureType === 'subtestsFailed') return undefined;
    return { type: 'fail', name: data.name, detail: inspect(error.cause ?? error) };
  }
  if (type !== 'test:pass') return undefined;
  const reason = data.skip ?? data.todo;
  if (reason !== undefined) return { type: 'skip', name: data.name, detail: typeof reason === 'string' ? reason : '' };
  return data.details.type === 'suite' ? undefined : { type: 'pass', name: data.name };
}

/** The totals that `node:test` reports as diagnostics. */
const TOTAL = /^(?:tests|suites|pass|fail|cancelled|skipped|todo|duration_ms) [\d.]+$/;

// oxlint-disable-next-line import/no-default-export -- `--test-reporter` loads the default export
export default async function* reporter(source: AsyncIterable<NodeEvent>): AsyncGenerator<string> {
  let lastStarted: string | undefined;
  for await (const nodeEvent of source) {
    const { type, data } = nodeEvent;
    if (type === 'test:start') lastStarted = data.name;
    // Each file of a batch is a suite that is named by its path.
    if (
      type === 'test:pass' &&
      data.details.type === 'suite' &&
      data.name === lastStarted &&
      path.isAbsolute(data.name)
    ) {
      yield formatEvent({ type: 'fail', name: data.name, detail: 'the file has no tests' });
    }
    const event = translate(nodeEvent);
    if (event === undefined || (event.type === 'diagnostic' && TOTAL.test(event.name))) continue;
    yield formatEvent(event);
  }
  yield formatEvent({ type: 'done', name: '' });
}
