/** How a test process reports to the runner: one JSON line per event on stdout, amid the output of the tests. */

export interface TestEvent {
  /** `done` is the last event of a process that was not cut short. */
  readonly type: 'start' | 'end' | 'pass' | 'fail' | 'skip' | 'defer' | 'diagnostic' | 'done';
  /** The name of the test, the text of a diagnostic, or a key of `Deferred`. */
  readonly name: string;
  /** The error of a failure, the reason for a skip, or the deferred count. */
  readonly detail?: string;
}

/** What a file leaves to `.ci/run --full` (test/support/gate.ts). */
export interface Deferred {
  tests: number;
  repetitions: number;
}

const MARKER = '\x1etest-event:';

export function formatEvent(event: TestEvent): string {
  return `${MARKER}${JSON.stringify(event)}\n`;
}

/** Splits a line of stdout. An event can follow output that has no line break. */
export function parseLine(line: string): { output: string; event?: TestEvent } {
  const position = line.indexOf(MARKER);
  if (position === -1) return { output: `${line}\n` };
  const event = JSON.parse(line.slice(position + MARKER.length)) as TestEvent;
  return { output: line.slice(0, position), event };
}
