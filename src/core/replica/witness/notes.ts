/** The lines of `dqlite-node-id` that concern the witness (raft and disk spec section 5.13). */

import { DqliteError } from '../../../base/lib/errors.ts';
import { voters, type Configuration, type LogIndex, type RaftPeer } from '../../raft/index.ts';

/** The location of a cluster's witness. Members exchange their settings, and the newest setting wins. */
export interface WitnessSetting {
  /** The wall-clock time of the change in milliseconds, raised if necessary to exceed the previous version. */
  readonly version: number;
  /** Where the setting came from. A node's option can replace only a setting that also came from an option. */
  readonly origin: 'option' | 'command';
  /** The directory or S3 URL of the witness; undefined if the witness was turned off. */
  readonly location?: string | undefined;
}

/** Ties one two-voter configuration to one witness store. A binding never changes. */
export interface WitnessBinding {
  readonly index: LogIndex;
  /** The `WitnessSetting.version` under which the binding was made. */
  readonly version: number;
  readonly storeId: string;
  /** The ids of both voters, in the order of the configuration and separated by a comma. */
  readonly voters: string;
  readonly location: string;
}

export interface KeyValueFile {
  note(key: string): string | undefined;
  write(self: RaftPeer, changes: Readonly<Record<string, string | undefined>>): Promise<void>;
}

export const SETTING_KEY = 'witness';
export const BINDING_KEY = 'witness-binding';
/** The key of the line with the index of the configuration that `recover` wrote. */
export const RECOVERED_KEY = 'witness-recovered';
/** The key of the line that records that a restored node has tried to close the original cluster's witness key. */
export const ORIGIN_CLOSED_KEY = 'witness-origin-closed';

const SETTING_LINE = /^(\d{1,15}) (option|command)(?: (\S+))?$/;
const BINDING_LINE = /^(\d{1,15}) (\d{1,15}) ([\da-f]{32}) (\d+,\d+) (\S+)$/;

export function encodeSetting({ version, origin, location }: WitnessSetting): string {
  return location === undefined ? `${version} ${origin}` : `${version} ${origin} ${encodeURI(location)}`;
}

/** Parses a setting line. Throws DqliteError CONFIGURATION if it is invalid. */
export function decodeSetting(line: string | undefined): WitnessSetting | undefined {
  return decodeLine(SETTING_KEY, SETTING_LINE, line, ([version, origin, location]) => ({
    version: Number(version),
    origin: origin as WitnessSetting['origin'],
    location: location && decodeURI(location),
  }));
}

export function encodeBinding({ index, version, storeId, voters, location }: WitnessBinding): string {
  return `${index} ${version} ${storeId} ${voters} ${encodeURI(location)}`;
}

export function decodeBinding(line: string | undefined): WitnessBinding | undefined {
  return decodeLine(BINDING_KEY, BINDING_LINE, line, ([index, version, storeId, voters, location]) => ({
    index: Number(index),
    version: Number(version),
    storeId: storeId!,
    voters: voters!,
    location: decodeURI(location!),
  }));
}

/**
 * Returns the binding in a node's file. Returns undefined if the log ends before the bound configuration: such a node has lost
 * its log, and must not use an old decision when it receives that configuration again.
 */
export function readBinding(file: KeyValueFile, lastIndex: LogIndex): WitnessBinding | undefined {
  const binding = decodeBinding(file.note(BINDING_KEY));
  return binding !== undefined && binding.index <= lastIndex ? binding : undefined;
}

/** Returns the voter ids separated by commas, the form used in bindings and store records. */
export function voterIds(configuration: Configuration): string {
  return voters(configuration)
    .map(({ id }) => id)
    .join();
}

export function isNewer(setting: WitnessSetting, than: WitnessSetting | undefined): boolean {
  if (than === undefined) return true;
  return setting.version === than.version
    ? encodeSetting(setting) > encodeSetting(than)
    : setting.version > than.version;
}

export function nextVersion(previous: { readonly version: number } | undefined, wallMs: number): number {
  return Math.max((previous?.version ?? 0) + 1, Math.floor(wallMs));
}

/** Parses the value of a line. Throws DqliteError CONFIGURATION if it is invalid. */
export function decodeLine<T>(
  key: string,
  pattern: RegExp,
  line: string | undefined,
  build: (fields: string[]) => T,
): T | undefined {
  if (line === undefined) return undefined;
  try {
    const fields = pattern.exec(line);
    if (fields !== null) return build(fields.slice(1));
  } catch (error) {
    if (!(error instanceof URIError)) throw error;
  }
  throw new DqliteError('CONFIGURATION', `invalid line in dqlite-node-id: ${key} ${line}`, {
    hint: 'copy the line from another member',
  });
}
