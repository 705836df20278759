/** How a test process reports to the runner: one JSON line per event on stdout, amid the output of the tests. */

export interface TestEvent {
  /** `done` is the last event of a process that was not cut short. */
  readonly type: 'start' | 'end' | 'pass' | 'fail' | 'skip' | 'diagnostic' | 'done';
  /** The name of the test, or the text of a diagnostic. */
  readonly name: string;
  /** The error of a failure, or the reason for a skip. */
  readonly detail?: string;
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
