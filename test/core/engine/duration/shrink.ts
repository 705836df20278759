/** Shrinks a failing program by removing requests, statements and delays. */

import { findDifference, type Difference } from './compare.ts';
import { formatRequest, withoutDelays, type Request } from './program.ts';

const MAX_ATTEMPTS = 150;

/** Shrinking must not drift to another failure. */
const symptomOf = ({ field, slow }: Difference): string => (field === 'error' ? slow : field);

export async function shrink(original: Difference): Promise<Difference> {
  let smallest = original;
  let attempts = 0;

  async function tryReplacing(start: number, end: number, ...replacement: Request[]): Promise<void> {
    const { program } = smallest;
    if (end > program.length || attempts++ >= MAX_ATTEMPTS) return;
    const difference = await findDifference([...program.slice(0, start), ...replacement, ...program.slice(end)]);
    if (difference !== undefined && symptomOf(difference) === symptomOf(original)) smallest = difference;
  }

  for (let size = original.program.length >> 1; size > 0; size >>= 1) {
    for (let end = smallest.program.length - 1; end > 0; end -= size) await tryReplacing(Math.max(0, end - size), end);
  }
  for (let index = 0; index < smallest.program.length; index++) {
    const request = smallest.program[index]!;
    const plain = withoutDelays(request);
    if (formatRequest(plain) !== formatRequest(request)) await tryReplacing(index, index + 1, plain);
    for (let position = request.statements.length - 1; position >= 0; position--) {
      const script = smallest.program[index];
      if (script === undefined || script.statements.length === 1) break;
      const statements = script.statements.filter((_, other) => other !== position);
      await tryReplacing(index, index + 1, { ...script, statements });
    }
  }
  return smallest;
}
