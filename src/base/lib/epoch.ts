/** An epoch identifies one start of a supervised application (design rules, "Fencing"). */

export const isApplicationName = (name: unknown): name is string =>
  typeof name === 'string' && /^[\w.-]{1,64}$/.test(name);

export interface Epoch {
  readonly application: string;
  readonly number: number;
}

/** Formats an epoch as `application:number`, the value of DQLITE_EPOCH. */
export const formatEpoch = ({ application, number }: Epoch): string => `${application}:${number}`;

/** Parses the output of `formatEpoch`. Returns undefined if the text is malformed. */
export function parseEpoch(text: string): Epoch | undefined {
  const [, application, digits] = /^(.*):([1-9]\d{0,14})$/.exec(text) ?? [];
  return isApplicationName(application) ? { application, number: Number(digits) } : undefined;
}
