/**
 * Reads `info.yaml`, where go-dqlite stores a node's id, address and role (raft and disk spec section 5.10). go-dqlite
 * writes one field per line, so no YAML library (1.4 MB) is needed.
 */

import { readSmallFile, type Files } from '../../base/host/index.ts';
import { DqliteError } from '../../base/lib/errors.ts';
import type { ServerId } from '../../core/raft/index.ts';
import type { NodeOptions } from '../options.ts';

export const INFO_FILE = 'info.yaml';
/** Matches `key: value` with a single-quoted, double-quoted or plain value, and an optional comment. */
const FIELD_PATTERN =
  /^(\w+):[ \t]+(?:'(?<single>(?:[^']|'')*)'|(?<double>"(?:[^"\\]|\\.)*")|(?<plain>[^\s'"#&*!|>%@`[\]{},](?:\S|[ \t]+[^\s#])*))[ \t]*(?:[ \t]#.*)?$/;
const IGNORED_LINE = /^\s*(?:#.*)?$|^---\s*$/;

/** The fields of `info.yaml` that a node uses. A missing field is undefined. */
export interface InfoYaml {
  readonly id: ServerId | undefined;
}

/** Reads `info.yaml`, if it exists. Rejects with DqliteError CONFIGURATION if the file describes another node. */
export async function readInfoYaml(
  files: Files,
  { directory, ...asked }: Pick<NodeOptions, 'directory' | 'id' | 'address'>,
): Promise<InfoYaml | undefined> {
  const bytes = await readSmallFile(files, files.join(directory, INFO_FILE));
  if (bytes === undefined) return undefined;
  const fields = parseFields(directory, new TextDecoder().decode(bytes));
  const id = fields.get('ID');
  const address = fields.get('Address') ?? asked.address;
  if ((id === undefined || asked.id === undefined || id === String(asked.id)) && address === asked.address) {
    return { id: id !== undefined && /^[1-9]\d*$/.test(id) ? BigInt(id) : undefined };
  }
  const self = asked.id === undefined ? asked.address : `${asked.id} at ${asked.address}`;
  throw new DqliteError(
    'CONFIGURATION',
    `${directory}: ${INFO_FILE} specifies node ${id ?? asked.id} at ${address}, not ${self}`,
    {
      hint: `start the node with that id and address. If the address has changed, correct ${INFO_FILE} and start the node again. Its data is preserved`,
    },
  );
}

function parseFields(directory: string, text: string): Map<string, string> {
  const fields = new Map<string, string>();
  for (const [index, line] of text.split(/\r?\n/).entries()) {
    if (IGNORED_LINE.test(line)) continue;
    const match = FIELD_PATTERN.exec(line);
    const value = match === null ? undefined : parseValue(match);
    if (value === undefined) {
      throw new DqliteError(
        'CONFIGURATION',
        `${directory}: ${INFO_FILE} cannot be read: line ${index + 1} is not a valid field`,
        { hint: "restore the file, or remove it: the node's identity is also stored elsewhere in the directory" },
      );
    }
    fields.set(match![1]!, value);
  }
  return fields;
}

function parseValue({ groups = {} }: RegExpExecArray): string | undefined {
  const { single, double, plain } = groups;
  if (single !== undefined) return single.replaceAll("''", "'");
  if (double === undefined) return plain;
  try {
    return String(JSON.parse(double));
  } catch {
    return undefined; // A YAML escape that JSON does not support. No address needs one.
  }
}
