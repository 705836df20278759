/** Runs a program without and with its delays, and finds the first difference. */

import type { Outcome } from './client.ts';
import { applyExemptions } from './exemptions.ts';
import { formatRequest, withoutDelays, type Program, type Request } from './program.ts';
import { Run, type Path } from './run.ts';

interface Mismatch {
  readonly field: keyof Outcome | 'exception';
  readonly fast: string;
  readonly slow: string;
}

export interface Difference extends Mismatch {
  /** The requests up to the one whose outcome differs, with the delays that they had. */
  readonly program: Program;
}

const formatError = ({ error }: Outcome): string => (error === undefined ? 'none' : `${error.code} ${error.message}`);

function isSameResponse(request: Request, fast: Outcome, slow: Outcome): boolean {
  // The values of `data_version` are comparable only within one connection, and `module_list` includes the pragma tables
  // that the connection has used.
  if (request.statements.some(({ sql }) => /data_version|module_list/.test(sql))) return true;
  if (fast.error === undefined) return fast.response === slow.response;
  // Any number of rows may precede an error.
  return fast.response.startsWith(slow.response) || slow.response.startsWith(fast.response);
}

function sendAndCompare(run: Run, request: Request, fast: Outcome): Mismatch | undefined {
  let slow: Outcome;
  try {
    slow = run.send(request);
  } catch (error) {
    return { field: 'exception', fast: 'none', slow: (error as Error).stack ?? String(error) };
  }
  if (formatError(fast) !== formatError(slow))
    return { field: 'error', fast: formatError(fast), slow: formatError(slow) };
  if (!isSameResponse(request, fast, slow)) return { field: 'response', fast: fast.response, slow: slow.response };
  const field = (['status', 'counters'] as const).find(name => fast[name] !== slow[name]);
  return field && { field, fast: fast[field], slow: slow[field] };
}

async function runWithoutDelays(program: Program): Promise<Outcome[]> {
  const run = await Run.open();
  try {
    return program.map(request => run.send(withoutDelays(request)));
  } finally {
    run.close();
  }
}

export async function findDifference(program: Program, paths?: Set<Path>): Promise<Difference | undefined> {
  const expected = await runWithoutDelays(program);
  const delayed = applyExemptions(program, expected);
  const run = await Run.open(paths);
  try {
    for (const [index, request] of delayed.entries()) {
      const mismatch = sendAndCompare(run, request, expected[index]!);
      if (mismatch !== undefined) return { ...mismatch, program: delayed.slice(0, index + 1) };
    }
    return undefined;
  } finally {
    run.close();
  }
}

/** Lists the last `maxRequests` requests, and both outcomes near their first differing character. */
export function formatDifference({ program, field, fast, slow }: Difference, maxRequests: number = Infinity): string {
  let offset = 0;
  while (offset < fast.length && fast[offset] === slow[offset]) offset++;
  const excerpt = (text: string): string => text.slice(Math.max(0, offset - 60), offset + 300).replaceAll('\n', ' | ');
  return [
    ...(program.length > maxRequests ? ['...'] : []),
    ...program.slice(-maxRequests).map(formatRequest),
    `${field} without delays: ${excerpt(fast)}`,
    `${field} with delays:    ${excerpt(slow)}`,
  ].join('\n');
}
