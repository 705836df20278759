/** Reads S3 credentials from the files that Amazon, other servers and other tools write. Errors never contain a key. */

import { DqliteError } from '../../lib/errors.ts';
import { parseValueLines, withoutQuotes } from '../../lib/user-text.ts';
import { validateCredentials } from './credentials.ts';
import { readCredentialFile, type CredentialReader } from '../tls/secret-file.ts';
import type { S3Keys } from '../types.ts';

type CredentialField = 'id' | 'secret' | 'session';
type Setting = readonly [name: string, value: string];

/** The setting names of each field, such as `aws_access_key_id`, after conversion to lowercase without separators. */
const FIELD_PATTERNS: readonly (readonly [CredentialField, RegExp])[] = [
  ['id', /^(?:aws|litestream|s3)?accesskey(?:id)?$/],
  ['secret', /^(?:aws|litestream|s3)?secret(?:access)?key$/],
  ['session', /^(?:aws|s3)?sessiontoken$/],
];

const fieldOf = (name: string): CredentialField | undefined =>
  FIELD_PATTERNS.find(([, pattern]) => pattern.test(name.toLowerCase().replaceAll(/[^a-z0-9]/g, '')))?.[0];

/** Reads credentials from a file. `profile` applies only to files with profiles. Throws DqliteError CONFIGURATION. */
export function readKeyFile(
  file: string,
  profile: string | undefined,
  read: CredentialReader = readCredentialFile,
): S3Keys {
  const text = read(file);
  const lines = parseValueLines(text).map(line => line.text);
  const settings = text.trimStart().startsWith('{')
    ? jsonSettings(file, text)
    : (csvSettings(lines) ?? profileLines(file, lines, profile).map(parseSetting));
  const found: Partial<Record<CredentialField, string>> = {};
  for (const [name, value] of settings) {
    const field = fieldOf(name);
    if (field === undefined || value === '') continue;
    if ((found[field] ??= value) === value) continue;
    throw new DqliteError('CONFIGURATION', `${file} has several values for ${name}`, {
      hint: 'keep one set of credentials in the file, or put each set in its own [profile]',
    });
  }
  if (found.id !== undefined && found.secret !== undefined) return validateCredentials(found, file);
  const [id = '', secret = ''] = lines.map(withoutQuotes);
  // Accept the two-line format (key id, then secret) only if the first line does not look like a setting.
  const isBare =
    /^[^\s=,;[{`]+=*$/.test(id) && !id.endsWith(':') && !settings.some(([name]) => fieldOf(name) !== undefined);
  if (isBare && /^\S+$/.test(secret)) {
    return validateCredentials({ id, secret }, file);
  }
  const isIndirect = lines.some(line => /^(?:role_arn|credential_process|sso_\w+)\s*=/.test(line));
  throw new DqliteError('CONFIGURATION', `${file} contains no S3 credentials`, {
    hint: isIndirect
      ? 'roles, SSO and credential_process in a profile are not supported: use web identity, or a file with access keys'
      : 'put the access key on the first line and the secret key on the second, or set aws_access_key_id and aws_secret_access_key in the file',
  });
}

/** Reads a web identity token. Throws DqliteError CONFIGURATION. */
export function readToken(file: string, read: CredentialReader = readCredentialFile): string {
  const token = read(file).trim();
  if (/^[!-~]+$/.test(token)) return token;
  throw new DqliteError('CONFIGURATION', `${file} does not contain a web identity token`, {
    hint: 'the file must contain the token and nothing else',
  });
}

function jsonSettings(file: string, text: string): Setting[] {
  const settings: Setting[] = [];
  try {
    JSON.parse(text, function (this: object, name, value: unknown) {
      if (typeof value !== 'string') return value;
      settings.push([name === 'Token' && isRoleCredentials(this) ? 'SessionToken' : name, value.trim()]);
      return value;
    });
  } catch {
    // Omit the parser's error, because its message could quote a key from the file.
    throw new DqliteError('CONFIGURATION', `${file} is not valid JSON`);
  }
  return settings;
}

/** EC2 and ECS roles call the session token "Token". Away from the access key, that name may belong to another program. */
function isRoleCredentials(object: object): boolean {
  const fields = Object.keys(object).map(fieldOf);
  return fields.includes('id') && !fields.includes('session');
}

/** Parses the CSV file that the AWS console exports, even if a spreadsheet has saved it again. */
function csvSettings(lines: readonly string[]): Setting[] | undefined {
  const rows = lines.map(line => line.split(/[,;\t|]/).map(withoutQuotes));
  const header = rows.findIndex(row => row.filter(name => fieldOf(name) !== undefined).length > 1);
  if (header === -1) return undefined;
  const names = rows[header]!;
  const complete = rows
    .slice(header + 1)
    .filter(row => names.every((name, i) => fieldOf(name) === undefined || row[i]));
  return complete.flatMap(row => names.map((name, i): Setting => [name, row[i] ?? '']));
}

/** Parses one name and value in the syntax of INI, YAML, sh, cmd or PowerShell. */
function parseSetting(line: string): Setting {
  const [, name = '', value = ''] =
    /^(?:(?:export|set|-)\s+|\$env:)?([\w -]+?)\s*[=:]\s*(.*?)(?:\s+;.*)?$/i.exec(withoutQuotes(line)) ?? [];
  return [name, withoutQuotes(value)];
}

/** Returns the lines of a profile. If `profile` is undefined, uses `default`, or else the first profile with an access key. */
function profileLines(file: string, lines: readonly string[], profile: string | undefined): readonly string[] {
  const sections = new Map<string, string[]>();
  let current: string[] = [];
  for (const line of lines) {
    const name = /^\[\s*(?:profile\s+)?(.*?)\s*\]\s*(?:;.*)?$/.exec(line)?.[1];
    if (name === undefined) current.push(line);
    else sections.set(withoutQuotes(name), (current = sections.get(withoutQuotes(name)) ?? []));
  }
  if (sections.size === 0) return lines;
  const hasKey = (section: readonly string[]): boolean => section.some(line => fieldOf(parseSetting(line)[0]) === 'id');
  const section = sections.get(profile ?? 'default');
  if (profile === undefined)
    return (section !== undefined && hasKey(section) ? section : [...sections.values()].find(hasKey)) ?? [];
  if (section !== undefined) return section;
  throw new DqliteError('CONFIGURATION', `${file} has no profile "${profile}"`, {
    hint: `choose one of its profiles: ${[...sections.keys()].join(', ')}`,
  });
}
