/** What a call of a synchronous library has returned or thrown, as JSON that can be compared. */

export type Outcome = unknown;

/** The class name and the code of an error. Messages differ between libraries. */
interface Thrown {
  readonly throws: string;
  readonly code?: unknown;
}

function plain(value: unknown): unknown {
  if (value === undefined) return '(undefined)';
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value === 'function') return '(function)';
  if (typeof value === 'number' && !Number.isFinite(value)) return String(value);
  if (Object.is(value, -0)) return '-0'; // JSON would lose the sign
  if (typeof value !== 'object' || value === null) return value;
  if (value instanceof Uint8Array) return `(${value.constructor.name} ${Buffer.from(value).toString('hex')})`;
  if (Array.isArray(value)) return value.map(plain);
  const entries = Object.entries(value).map(([name, inner]) => [name, plain(inner)] as const);
  const marked = Object.getPrototypeOf(value) === null ? [['(no prototype)', true] as const, ...entries] : entries;
  return Object.fromEntries(marked);
}

function thrown(error: unknown): Thrown {
  const { name, code } = error as Error & { readonly code?: unknown };
  return { throws: name, ...(code === undefined ? {} : { code }) };
}

/** Runs a case, which passes each of its steps to `note`. */
export async function outcomeOf(work: (note: (step: () => unknown) => void) => unknown): Promise<Outcome> {
  const notes: unknown[] = [];
  const note = (step: () => unknown): void => {
    try {
      notes.push(plain(step()));
    } catch (error) {
      notes.push(thrown(error));
    }
  };
  try {
    const result = plain(await work(note));
    return notes.length === 0 ? result : notes;
  } catch (error) {
    return notes.length === 0 ? thrown(error) : [...notes, thrown(error)];
  }
}
